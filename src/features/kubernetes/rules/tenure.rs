//! What a replica knows while it holds the lock.
//!
//! It lists only after it has got the lock. So it knows at least as much as any former holder did, and never removes a
//! row that one of those has written from newer objects.

use super::calls::LockEntry;
use super::mirror::ObjectMirror;
use super::objects::KubeResource;
use super::options::SyncOptions;
use super::outbox::SyncOutbox;
use super::read_timeout::FullReadTimeout;
use super::reflector::{Reflected, Reflector};
use super::writer::{RowWriter, WriteBatch};
use super::{KubeResponse, SyncRequestId};
use muster_model::Instant;
use muster_model::simulation::is_planted;
use std::time::Duration;

/// After this the lock is released: another replica may reach the API server, and `doctor` reports it if none does.
const MAX_API_OUTAGE: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct SyncTenure {
    pub lock: LockEntry,
    pub reflectors: [Reflector; 3],
    pub mirror: ObjectMirror,
    pub writer: RowWriter,
    pub read_timeout: FullReadTimeout,
    /// When the next full comparison with the catalog is due.
    pub resync_at: Instant,
    /// When it next makes sure of the lock, unless a write does.
    pub verify_at: Instant,
    /// How many services were refused when it last logged that it had caught up.
    logged_refusals: Option<usize>,
}

impl SyncTenure {
    pub(super) fn new(lock: LockEntry) -> SyncTenure {
        SyncTenure {
            lock,
            reflectors: KubeResource::ALL.map(Reflector::new),
            mirror: ObjectMirror::default(),
            writer: RowWriter::new(),
            read_timeout: FullReadTimeout::new(),
            resync_at: Instant::ZERO,
            verify_at: Instant::ZERO,
            logged_refusals: None,
        }
    }

    /// Whether nobody else has held the lock between the beginning of this tenure and `lock`.
    pub(super) fn lasts_until(&self, lock: &LockEntry) -> bool {
        self.lock.create_index == lock.create_index && self.lock.lock_index == lock.lock_index
    }

    pub(super) fn is_listed(&self) -> bool {
        self.reflectors.iter().all(Reflector::is_listed)
    }

    /// Takes a part of a response. Returns why the tenure must end, if it must.
    pub(super) fn reflect(
        &mut self,
        now: Instant,
        (id, part): (SyncRequestId, KubeResponse),
        cluster: &str,
        options: &SyncOptions,
        outbox: &mut SyncOutbox,
    ) -> Option<&'static str> {
        let reflector = self.reflectors.iter_mut().find(|it| it.slot.awaits(id))?;
        let resource = reflector.resource;

        let changes = match reflector.handle(now, part, cluster, outbox) {
            _ if reflector.outage() > MAX_API_OUTAGE => return Some("the API server fails"),
            Reflected::OtherCluster => return Some("the API server is that of another cluster"),
            Reflected::Nothing => return None,
            Reflected::Listed(objects) => self.mirror.changes_to(resource, objects),
            Reflected::Changed(changes) => changes,
        };

        let update = self.mirror.update(options, resource, changes);
        update.problems.into_iter().for_each(|it| outbox.warn(it));
        self.writer.enqueue(update.ids, &self.mirror);
        None
    }

    /// Nothing is written before all lists are complete, and nothing is removed while a watch is down.
    pub(super) fn next_batch(
        &mut self,
        options: &SyncOptions,
        outbox: &mut SyncOutbox,
    ) -> Option<WriteBatch> {
        let is_hasty = is_planted("removal-before-lists");
        if !self.is_listed() && !is_hasty {
            return None;
        }

        let may_remove = self.reflectors.iter().all(Reflector::is_watching) || is_hasty;
        let batch = self.writer.next_batch(options, &self.mirror, may_remove);

        if batch.is_none() && self.writer.is_settled() {
            self.log_caught_up(outbox);
        }
        batch
    }

    fn log_caught_up(&mut self, outbox: &mut SyncOutbox) {
        let refused = self.writer.refusals();
        if self.logged_refusals.replace(refused) == Some(refused) {
            return;
        }

        let (instances, written) = (self.mirror.ids().len(), self.writer.written);
        if refused == 0 {
            outbox.log(format!(
                "the catalog is up to date: {instances} instances, {written} changes"
            ));
        } else {
            outbox.warn(format!(
                "the catalog is not up to date: it refuses {refused} of the services"
            ));
        }
    }

    pub(super) fn end(mut self, outbox: &mut SyncOutbox) {
        for reflector in &mut self.reflectors {
            reflector.slot.cancel(outbox);
        }
    }
}
