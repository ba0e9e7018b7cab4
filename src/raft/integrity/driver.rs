//! Feeds the [`Replica`] machine, and carries out its actions.

use super::outline::LogPoint;
use crate::handle::OpenRaft;
use crate::replica::{LogPosition, store_history};
use crate::replica::{
    PeerCall, Replica, ReplicaAction, ReplicaEvent, ReplicaRefusal, ReplicaStanding,
};
use crate::types::Types;
use muster_model::{IncidentKind, Machine, RaftHistory};
use muster_runtime::{Incidents, Runtime};
use openraft::alias::WatchReceiverOf;
use openraft::metrics::{RaftDataMetrics, RaftServerMetrics};
use openraft::rt::watch::WatchReceiver as _;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};
use tokio::sync::Notify;

struct PositionMetrics<R: Runtime> {
    server: WatchReceiverOf<Types<R>, RaftServerMetrics<Types<R>>>,
    data: WatchReceiverOf<Types<R>, RaftDataMetrics<Types<R>>>,
}

/// Shared by the Raft handle, the network and the state machine.
pub(crate) struct ReplicaDriver<R: Runtime> {
    machine: Mutex<Replica>,
    disk: R::Disk,
    incidents: Incidents,
    /// The position at startup. openraft's metrics are empty for a moment after it.
    opened_at: LogPosition,
    metrics: OnceLock<PositionMetrics<R>>,
    /// A copy of [`ReplicaStanding::is_quarantined`] that reads can check without a lock.
    is_quarantined: AtomicBool,
    /// The standing that is on disk.
    saved: tokio::sync::Mutex<ReplicaStanding>,
    /// Wakes the task that saves the standing and runs repairs.
    pub(super) changed: Notify,
}

impl<R: Runtime> ReplicaDriver<R> {
    /// `saved` is the standing from which `replica` was made.
    pub(crate) fn new(
        replica: Replica,
        saved: ReplicaStanding,
        opened_at: LogPosition,
        disk: R::Disk,
        incidents: Incidents,
    ) -> ReplicaDriver<R> {
        let driver = ReplicaDriver {
            machine: Mutex::new(replica),
            disk,
            incidents,
            opened_at,
            metrics: OnceLock::new(),
            is_quarantined: AtomicBool::new(false),
            saved: saved.into(),
            changed: Notify::new(),
        };
        driver.step(|_| ());
        driver
    }

    pub(crate) fn follow(&self, core: &OpenRaft<R>) {
        self.metrics.get_or_init(|| PositionMetrics {
            server: core.server_metrics(),
            data: core.data_metrics(),
        });
    }

    /// From openraft's metrics, which lag while it syncs.
    pub(crate) fn position(&self) -> LogPosition {
        let Some(metrics) = self.metrics.get() else {
            return self.opened_at;
        };

        let term = metrics.server.borrow_watched().vote.leader_id.term;
        let last = metrics.data.borrow_watched().last_log;
        LogPosition {
            term: term.max(self.opened_at.term),
            last: last.map(LogPoint::of::<R>).or(self.opened_at.last),
        }
    }

    /// Calls the machine, and executes its actions before anyone else can.
    pub(crate) fn step<T>(&self, call: impl FnOnce(&mut Replica) -> T) -> T {
        let mut machine = self.machine.lock().expect("no panic while held");
        let result = call(&mut machine);

        while let Some(action) = machine.poll_output() {
            match action {
                ReplicaAction::Save => {
                    let is_quarantined = machine.standing().is_quarantined();
                    self.is_quarantined.store(is_quarantined, Ordering::Release);
                    self.changed.notify_one();
                }
                ReplicaAction::OpenIncident(kind, detail) => self.incidents.open(kind, detail),
                ReplicaAction::CloseIncident(kind) => {
                    if self.incidents.close(kind) {
                        tracing::info!(incident = kind.code(), "the incident is resolved");
                    }
                }
            }
        }
        result
    }

    pub(crate) fn feed(&self, event: ReplicaEvent) {
        self.step(|replica| replica.handle(R::now(), event));
    }

    pub(crate) fn standing(&self) -> ReplicaStanding {
        self.step(|replica| replica.standing())
    }

    pub(crate) fn history(&self) -> RaftHistory {
        self.step(|replica| replica.history().clone())
    }

    /// Whether this server must not answer from its state, nor pass it on.
    pub(crate) fn is_quarantined(&self) -> bool {
        self.is_quarantined.load(Ordering::Acquire)
    }

    /// See [`Replica::admit`].
    pub(crate) fn admit(
        &self,
        own: LogPosition,
        call: PeerCall<'_>,
    ) -> Result<Option<RaftHistory>, ReplicaRefusal> {
        self.step(|replica| replica.admit(R::now(), own, call))
    }

    /// See [`Replica::check_leading`].
    pub(crate) fn check_leading(&self) -> Result<(), String> {
        let own = self.position();
        let checked = self.step(|replica| replica.check_leading(own));
        checked.map_err(|refusal| self.refuse_self(&refusal))
    }

    /// See [`Replica::check_campaign`].
    pub(crate) fn check_campaign(&self, own: LogPosition) -> Result<(), String> {
        let checked = self.step(|replica| replica.check_campaign(own));
        checked.map_err(|refusal| self.refuse_self(&refusal))
    }

    fn refuse_self(&self, refusal: &ReplicaRefusal) -> String {
        if let ReplicaRefusal::Superseded { .. } = refusal {
            self.incidents.record(IncidentKind::MissedRecovery, refusal);
        }
        refusal.to_string()
    }

    pub(crate) fn witness(&self, history: RaftHistory) {
        let own = self.position();
        self.feed(ReplicaEvent::Witnessed { history, own });
    }

    /// Notes that another server has refused an RPC of `epoch`, because that history continues to `newest`.
    pub(crate) fn note_superseded(&self, epoch: u64, newest: u64) {
        let own = self.position();
        self.feed(ReplicaEvent::RefusedAsSuperseded { epoch, newest, own });
    }

    /// Makes the current standing durable.
    pub(crate) async fn save_standing(&self) -> io::Result<()> {
        let mut saved = self.saved.lock().await;
        let standing = self.standing();
        if *saved != standing {
            standing.store(&self.disk).await?;
            *saved = standing;
        }
        Ok(())
    }

    /// Makes the current history durable. The caller keeps it from changing meanwhile.
    pub(crate) async fn save_history(&self) -> io::Result<()> {
        store_history(&self.disk, &self.history()).await?;
        self.feed(ReplicaEvent::HistorySaved);
        Ok(())
    }
}
