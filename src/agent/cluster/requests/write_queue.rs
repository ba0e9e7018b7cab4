//! Makes writes wait for their [admission](muster_route::admission).
//!
//! Every agent on a write's way does so, not only the leader. Otherwise a flood would fill the connection to the next
//! hop, which carries other clients' writes too. A server has one queue for its own log and one for forwarding: a
//! proposal keeps its room until it is applied or truncated, and must not hold up the writes to another leader.

use crate::wire::Refusal;
use muster_model::Instant;
use muster_raft::PROPOSALS;
use muster_route::admission::{
    AdmittedWrite, QueuePlace, WriteClass, WriteLane, WriteSource, WriteTarget,
};
use muster_runtime::Runtime;
use muster_state::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::oneshot;

const _: () = {
    let [health, control, small, large] = WriteClass::ALL;
    let admitted = health.max_in_flight()
        + control.max_in_flight()
        + small.max_in_flight()
        + large.max_in_flight();
    assert!(
        admitted + 128 <= PROPOSALS,
        "clients leave room for the leader's own proposals"
    );
};

type QueuedWriter = oneshot::Sender<WritePermit>;

/// An agent's lanes, by [`WriteClass`].
pub(super) struct WriteQueue([Arc<SharedLane>; 4]);

struct SharedLane {
    lane: Mutex<WriteLane<QueuedWriter>>,
    now: fn() -> Instant,
    /// Whether the last write that ended got no answer.
    is_stalled: AtomicBool,
}

/// A write's room in its lane's window, until it is dropped.
pub(super) struct WritePermit {
    /// `None` once the room is given back.
    shared: Option<Arc<SharedLane>>,
    write: AdmittedWrite,
    is_committed: AtomicBool,
}

/// Withdraws a write whose caller gives up.
struct QueuedCaller<'a>(&'a SharedLane, QueuePlace);

impl WriteQueue {
    pub(super) fn new<R: Runtime>(target: WriteTarget) -> WriteQueue {
        let ledger = R::ledger();
        WriteQueue(WriteClass::ALL.map(|class| {
            Arc::new(SharedLane {
                lane: Mutex::new(WriteLane::new(class, target, &ledger)),
                now: R::now,
                is_stalled: AtomicBool::new(false),
            })
        }))
    }

    /// Waits until `command` may go on. It fails if the queue is full, and `source` has more than its share of it.
    pub(super) async fn admit(
        &self,
        source: WriteSource,
        command: &Command,
    ) -> Result<WritePermit, Refusal> {
        let (class, bytes) = WriteClass::of(command);
        let shared = &self.0[class as usize];

        let (place, admitted) = {
            let mut lane = shared.lane();
            if let Some(write) = lane.try_admit((shared.now)(), bytes) {
                return Ok(WritePermit::new(shared, write));
            }
            let (waiter, admitted) = oneshot::channel();
            (lane.enqueue(source, bytes, waiter), admitted)
        };
        let _queued = QueuedCaller(shared, place);

        // A small write may have become the first, and fit where the former first does not.
        shared.admit_queued();
        admitted.await.map_err(|_| {
            Refusal::Overloaded(
                "too many writes: an agent's queue is full, or takes its share of the memory limit; retry later, with \
                 fewer at a time".to_owned()
            )
        })
    }
}

impl SharedLane {
    fn lane(&self) -> MutexGuard<'_, WriteLane<QueuedWriter>> {
        self.lane.lock().expect("no panic while held")
    }

    fn admit_queued(self: &Arc<Self>) {
        let now = (self.now)();
        let mut lane = self.lane();

        while let Some((waiter, write)) = lane.admit_next(now) {
            // Dropping the permit of a caller that is gone would lock the lane again.
            if let Err(mut unused) = waiter.send(WritePermit::new(self, write)) {
                unused.shared = None;
                lane.release(now, write, false);
            }
        }
    }
}

impl WritePermit {
    fn new(shared: &Arc<SharedLane>, write: AdmittedWrite) -> WritePermit {
        WritePermit {
            shared: Some(shared.clone()),
            write,
            is_committed: AtomicBool::new(false),
        }
    }

    /// See [`AdmittedWrite::needs_probe`].
    pub(super) fn needs_probe(&self) -> bool {
        self.write.needs_probe()
    }

    pub(super) fn end_probe(&mut self) {
        if let Some(shared) = &self.shared {
            shared.lane().end_probe((shared.now)(), &mut self.write);
            shared.admit_queued();
        }
    }

    pub(super) fn note_commit(&self) {
        self.is_committed.store(true, Ordering::Relaxed);
    }

    /// Records whether the next hop has failed to answer this write.
    pub(super) fn note_stall(&self, is_stalled: bool) {
        if let Some(shared) = &self.shared {
            shared.is_stalled.store(is_stalled, Ordering::Relaxed);
        }
    }

    /// Whether the write before this one got no answer.
    pub(super) fn follows_stall(&self) -> bool {
        let shared = self.shared.as_ref();
        shared.is_some_and(|it| it.is_stalled.load(Ordering::Relaxed))
    }
}

impl Drop for WritePermit {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.take() {
            let is_committed = *self.is_committed.get_mut();
            shared
                .lane()
                .release((shared.now)(), self.write, is_committed);
            shared.admit_queued();
        }
    }
}

impl Drop for QueuedCaller<'_> {
    fn drop(&mut self) {
        let waiter = self.0.lane().withdraw(self.1);
        drop(waiter);
    }
}
