//! [`Raft`], the one handle to this server's part of the replicated log.

use super::config;
use super::contacts::Contacts;
use super::election::ElectionTimer;
use super::errors::{LeaderHint, ReadError};
use super::feed::{TopicFeed, TouchedNumbers};
use super::fence::VoteFence;
use super::freshness::LogCurrency;
use super::leadership::{Leadership, RaftRole};
use super::log_disk::{DiskSpace, LogDisk};
use super::meters::RaftMeters;
use super::observe::Observer;
use super::read::{ReadProof, Rounds};
use super::recent_proof::RecentProof;
use super::snapshot::{IncomingSnapshot, SnapshotStore};
use super::state_machine::StateMachine;
use super::types::Types;
use super::view::{PublishedViews, TooManyWaiters, View};
use crate::config::RaftTuning;
use crate::model::simulation::{if_planted, reached};
use crate::model::{Index, NodeId, Topic};
use crate::runtime::{Elapsed, Runtime, watch};
use arc_swap::ArcSwap;
use futures_util::FutureExt;
use openraft::LinearizerOption;
use openraft::errors::{ForwardReason, ForwardToLeader, LinearizableReadError, RaftError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;

/// openraft with our types.
pub(super) type OpenRaft<R> = openraft::Raft<Types<R>, StateMachine<R>>;

/// How current a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Linearizable, on the leader's word while its lease holds (a margin for clocks that differ in rate by up to 5 %
    /// is taken off), on a fresh round to a quorum otherwise. Consul's `default`, which there may be stale for a moment
    /// after a leader was cut off.
    Default,
    /// Linearizable without any clock: always a fresh round to a quorum (ReadIndex; Ongaro's dissertation, section
    /// 6.4).
    Consistent,
}

/// This server's part of the replicated log: proposes, reads, waits, changes the configuration. Cheap to clone.
pub struct Raft<R: Runtime>(pub(super) Arc<RaftInner<R>>);

impl<R: Runtime> Clone for Raft<R> {
    fn clone(&self) -> Raft<R> {
        Raft(self.0.clone())
    }
}

pub(super) struct RaftInner<R: Runtime> {
    pub(super) core: OpenRaft<R>,
    pub(super) id: NodeId,
    pub(super) tuning: RaftTuning,
    /// The same as of the last reload; only what it says of snapshots and of the log behind them counts.
    pub(super) compaction: ArcSwap<RaftTuning>,
    pub(super) published: Arc<PublishedViews>,
    pub(super) proposals: Arc<Semaphore>,
    pub(super) default_reads: Arc<Rounds>,
    pub(super) consistent_reads: Arc<Rounds>,
    pub(super) recent_proof: Arc<RecentProof>,
    pub(super) fence: VoteFence<R>,
    pub(super) space: Arc<dyn LogDisk>,
    /// See [`LogDisk::under_way`].
    pub(super) under_way: Arc<AtomicU64>,
    /// There is no space for the log, and a snapshot would not help or finds none either.
    pub(super) stays_short: AtomicBool,
    pub(super) snapshots: Arc<SnapshotStore<R>>,
    pub(super) incoming: Arc<tokio::sync::Mutex<Option<IncomingSnapshot<R>>>>,
    /// Held while the configuration is being changed, so that nobody takes the second step of a change from whoever
    /// took the first.
    pub(super) changing: Arc<tokio::sync::Mutex<()>>,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) election: tokio::sync::Mutex<ElectionTimer<R>>,
    pub(super) contacts: Arc<Contacts>,
    /// See [`Raft::watch_cut_off`].
    pub(super) cut_off: watch::Sender<bool>,
    pub(super) freshness: LogCurrency,
    /// When a message of the leader last arrived, in nanoseconds of [`Runtime::boot_time`]; 0 is never.
    pub(super) leader_seen: AtomicU64,
    /// Until when this leader need not look again whether it hears a quorum.
    pub(super) has_quorum_until: AtomicU64,
    /// When this leader last offered its place for want of disk space, in nanoseconds of [`Runtime::now`]; 0 is never.
    pub(super) offered: AtomicU64,
    /// Set before openraft is asked to stop.
    pub(super) closing: AtomicBool,
    pub(super) meters: Arc<RaftMeters>,
    pub(super) observer: Option<Arc<dyn Observer>>,
}

impl<R: Runtime> Raft<R> {
    /// This server's id.
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// Takes over when snapshots are made and how much of the log stays behind them. The timing of elections stays.
    pub fn tune_compaction(&self, tuning: &RaftTuning) {
        if self.0.compaction.swap(Arc::new(tuning.clone())).snapshot_interval != tuning.snapshot_interval {
            // The task that makes snapshots sleeps by the old interval.
            self.0.space.grown().notify_one();
        }
    }

    /// The newest applied state on this server, which may lag behind the leader's.
    pub fn view(&self) -> Arc<View> {
        self.0.published.view()
    }

    /// Waits until an entry after `after`, the [`View::index`] the caller has looked at, touches one of `topics`. May
    /// return early; the caller looks at the view again and decides. Waiters of one change wake in the order in which
    /// they began to wait. Dropping the future gives the place up.
    pub async fn changed(&self, topics: Vec<Topic>, after: Index) -> Result<(), TooManyWaiters> {
        self.0.published.changed(topics, after).await
    }

    /// Registers for `topics` now, and gives the next view that touches one. The caller looks at [`Raft::view`] after
    /// this call, or it misses what came before.
    pub fn next_change(&self, topics: Vec<Topic>) -> Result<impl Future<Output = Arc<View>>, TooManyWaiters> {
        self.0.published.next_change(topics)
    }

    /// A feed that reports to `touched`.
    pub fn feed(&self, touched: Arc<TouchedNumbers>) -> TopicFeed {
        TopicFeed::new(self.0.published.clone(), touched)
    }

    /// Waits until this server has applied the entry that stands at `index` in the log; [`ReadError::Stopped`] if its
    /// log stops before that.
    pub async fn applied(&self, index: Index) -> Result<(), ReadError> {
        let (mut applied, mut leadership) = (self.0.published.applied(), self.watch_leadership());
        tokio::select! {
            biased;
            // Never closed: this handle keeps the sending end.
            _ = applied.wait_for(|applied| *applied >= index) => Ok(()),
            _ = leadership.wait_for(|now| now.role == RaftRole::Stopped) => Err(ReadError::Stopped("it was shut down, or its disk failed".to_owned())),
        }
    }

    /// The view of this server that holds the change at `index`, as soon as there is one.
    pub async fn caught_up(&self, index: Index) -> Result<Arc<View>, ReadError> {
        self.view_when(|view| view.state.last_change() >= index).await
    }

    /// Waits until the indexes of this server's changes have come to `index`. Not to be taken for
    /// [`applied`](Raft::applied): once a state with higher indexes was restored, they are ahead of the log.
    pub async fn reached(&self, index: Index) -> Result<(), ReadError> {
        self.view_when(|view| view.index >= index).await.map(drop)
    }

    /// The first view from now on of which `holds` is true.
    pub async fn view_when(&self, holds: impl Fn(&View) -> bool) -> Result<Arc<View>, ReadError> {
        let mut applied = self.0.published.applied();
        loop {
            let at = *applied.borrow_and_update();
            let view = self.view();
            if holds(&view) {
                return Ok(view);
            }
            self.applied(at.max(view.log) + 1).await?;
        }
    }

    /// A view that holds everything acknowledged before this call, if this server leads.
    ///
    /// Reads share a proof of leadership if it begins after they arrived. Under a valid lease it takes one message to
    /// openraft and back, and default reads use it again for a moment.
    pub async fn read_view(&self, consistency: Consistency) -> Result<Arc<View>, ReadError> {
        if_planted!("unproven-reads" => return Ok(self.view()));
        let index = match consistency {
            Consistency::Default => {
                let recent = self.0.recent_proof.at(R::boot_time());
                reached("reused-proof", recent.is_some());
                match recent {
                    Some(index) => index,
                    None => self.0.default_reads.join(|| self.prove_by_lease().boxed()).await?,
                }
            }
            Consistency::Consistent => {
                let began = R::now();
                let index = self.0.consistent_reads.join(|| prove(self.0.core.clone(), Duration::ZERO).boxed()).await?;
                self.0.meters.consistent_reads.since::<R>(began);
                index
            }
        };
        let view = self.view();
        if view.log >= index {
            return Ok(view);
        }
        self.applied(index).await?;
        Ok(self.view())
    }

    /// [`read_view`](Raft::read_view) with a [`commit_timeout`](Raft::commit_timeout). Most reads need no timer.
    pub async fn read_view_within(&self, time: Duration, consistency: Consistency) -> Result<Result<Arc<View>, ReadError>, Elapsed> {
        let mut view = std::pin::pin!(self.read_view(consistency));
        match view.as_mut().now_or_never() {
            Some(view) => Ok(view),
            None => Box::pin(self.commit_timeout(time, view)).await,
        }
    }

    fn prove_by_lease(&self) -> impl Future<Output = ReadProof> + use<R> {
        let (core, recent, reuse) = (self.0.core.clone(), self.0.recent_proof.clone(), config::proof_reuse());
        let age = config::read_lease(&self.0.tuning) - reuse;
        async move {
            let (ticket, began) = (recent.ticket(), R::boot_time());
            let index = prove(core, age).await?;
            recent.keep(ticket, index, began + reuse);
            Ok(index)
        }
    }

    /// Whether the log's disk has room for more.
    pub fn space(&self) -> DiskSpace {
        self.0.space.space()
    }

    /// Makes a snapshot of what is applied now and shortens the log, without waiting until it is due.
    #[cfg(test)]
    pub(super) async fn compact(&self) {
        use openraft::rt::watch::WatchReceiver as _;
        let before = self.0.core.data_metrics().borrow_watched().snapshot.map_or(0, |id| id.index());
        super::compaction::compact(&self.0, before).await.unwrap();
    }

    /// Stops: nothing is applied, answered or voted for after this returns.
    pub async fn shutdown(&self) {
        self.0.closing.store(true, Ordering::Release);
        if let Err(e) = self.0.core.shutdown().await {
            tracing::warn!(error = %e, "Raft did not shut down cleanly");
        }
        self.0.recent_proof.revoke();
    }
}

/// Asks openraft, which alone knows when a quorum was heard, for the index that a linearizable read must have reached.
async fn prove<R: Runtime>(core: OpenRaft<R>, age: Duration) -> ReadProof {
    match core.get_read_linearizer(LinearizerOption::new(Some(age), true).with_wait_timeout(config::PROOF_TIMEOUT)).await {
        Ok(linearizer) => Ok(linearizer.read_log_id().index()),
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(ReadError::Unsettled),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => Err(match forward.reason {
            ForwardReason::NotLeader => ReadError::NotLeader { leader: hint(&forward) },
            ForwardReason::LeadershipTransfer | ForwardReason::LeaseExpired => ReadError::Unsettled,
        }),
        Err(RaftError::Fatal(fatal)) => Err(ReadError::Stopped(fatal.to_string())),
    }
}

/// Whom openraft names as leader, if it knows the address.
pub(super) fn hint<R: Runtime>(forward: &ForwardToLeader<Types<R>>) -> Option<LeaderHint> {
    let (id, server) = (forward.leader_id?, forward.leader_node.as_ref()?);
    Some(LeaderHint { id, addr: server.addr })
}
