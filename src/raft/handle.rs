//! [`Raft`], the handle to this server's Raft node.

use super::contacts::Contacts;
use super::election::ElectionDriver;
use super::errors::{LeaderHint, ReadError};
use super::feed::{TopicFeed, TouchedNumbers};
use super::freshness::LogCurrency;
use super::integrity::{Integrity, ReplicaDriver};
use super::leadership::{Leadership, RaftRole};
use super::log_disk::{DiskSpace, LogDisk};
use super::meters::RaftMeters;
use super::observe::Observer;
use super::proposal_batches::ProposalBatcher;
use super::read::Rounds;
use super::read_index::QuorumProver;
use super::recent_proof::RecentProof;
use super::snapshot::{IncomingSnapshot, SnapshotStore};
use super::state_machine::StateMachine;
use super::types::Types;
use super::view::{PublishedViews, TooManyWaiters, View};
use arc_swap::ArcSwap;
use muster_config::RaftTuning;
use muster_model::{Index, Instant, NodeId, Topic};
use muster_runtime::{Runtime, watch};
use openraft::errors::ForwardToLeader;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::Semaphore;

/// openraft with our types.
pub(super) type OpenRaft<R> = openraft::Raft<Types<R>, StateMachine<R>>;

/// See [`PeerCalls::chunk_acknowledged`](super::PeerCalls::chunk_acknowledged).
type ChunkAcknowledged = dyn Fn(NodeId, SocketAddr) -> Option<Instant> + Send + Sync;

/// The consistency of a linearizable read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Consistency {
    /// Like `Consistent`. With `performance.read_lease` it is a lease read while the leader's lease holds, with a
    /// margin for 5 % clock drift.
    Default,
    /// Always ReadIndex, which depends on no clock (Ongaro's dissertation, section 6.4).
    Consistent,
    /// The same, for reads at a follower that has voted in no later term since they arrived.
    ConfirmedBy {
        /// The follower.
        follower: NodeId,
        /// The term of its leader.
        term: u64,
    },
}

/// This server's Raft node: proposals, reads, watches and membership changes. Cheap to clone.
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
    /// The settings of the last reload. Only those for compaction and repair are read from here.
    pub(super) compaction: ArcSwap<RaftTuning>,
    pub(super) published: Arc<PublishedViews>,
    pub(super) proposals: Arc<Semaphore>,
    pub(super) batcher: ProposalBatcher<R>,
    /// How many leadership transfers are holding back new proposals.
    pub(super) proposal_pauses: AtomicU64,
    pub(super) lease_rounds: Arc<Rounds>,
    pub(super) quorum_rounds: Arc<Rounds>,
    pub(super) prover: Arc<QuorumProver<R>>,
    pub(super) recent_proof: Arc<RecentProof>,
    pub(super) space: Arc<dyn LogDisk>,
    /// See [`LogDisk::under_way`].
    pub(super) under_way: Arc<AtomicU64>,
    /// The disk is full, and a snapshot would not help or does not fit either.
    pub(super) stays_short: AtomicBool,
    pub(super) snapshots: Arc<SnapshotStore<R>>,
    pub(super) incoming: Arc<tokio::sync::Mutex<Option<IncomingSnapshot<R>>>>,
    /// Held during a membership change, so that no other caller takes its second step.
    pub(super) changing: Arc<tokio::sync::Mutex<()>>,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) election: ElectionDriver<R>,
    pub(super) replica: Arc<ReplicaDriver<R>>,
    pub(super) contacts: Arc<Contacts>,
    pub(super) chunk_acknowledged: Box<ChunkAcknowledged>,
    /// See [`Raft::watch_cut_off`].
    pub(super) cut_off: watch::Sender<bool>,
    /// See [`Raft::is_lagging`].
    pub(super) lagging: watch::Sender<bool>,
    pub(super) freshness: LogCurrency,
    /// See [`Raft::set_failed_servers`].
    pub(super) failed_servers: ArcSwap<BTreeSet<NodeId>>,
    /// The arrival of the leader's last message, in nanoseconds of [`Runtime::boot_time`]; 0 is never.
    pub(super) leader_seen: AtomicU64,
    /// Until when this leader's quorum check is cached.
    pub(super) has_quorum_until: AtomicU64,
    /// Set before openraft is asked to stop.
    pub(super) closing: AtomicBool,
    pub(super) meters: Arc<RaftMeters>,
    pub(super) integrity: Arc<Integrity<R>>,
    pub(super) observer: Option<Arc<dyn Observer>>,
    pub(super) backup: Option<Arc<super::BackupFeed>>,
}

impl<R: Runtime> Raft<R> {
    /// This server's node ID, which is also its Raft ID.
    pub fn id(&self) -> NodeId {
        self.0.id
    }

    /// Applies reloaded compaction settings. Election timing does not change.
    pub fn tune_compaction(&self, tuning: &RaftTuning) {
        if self
            .0
            .compaction
            .swap(Arc::new(tuning.clone()))
            .snapshot_interval
            != tuning.snapshot_interval
        {
            // Wakes the compaction task, which sleeps for the old interval.
            self.0.space.grown().notify_one();
        }
    }

    /// Names the servers that gossip knows to be down. A leader does not count on their votes for its successor.
    pub fn set_failed_servers(&self, servers: BTreeSet<NodeId>) {
        self.0.failed_servers.store(Arc::new(servers));
    }

    /// The newest applied state on this server, which may lag behind the leader's.
    pub fn view(&self) -> Arc<View> {
        self.0.published.view()
    }

    /// Waits until an entry after `after` touches one of `topics`. `after` is the [`View::index`] that the caller has
    /// evaluated. It may return early, so the caller must check again. Waiters wake in FIFO order. Cancel safe.
    pub async fn changed(&self, topics: Vec<Topic>, after: Index) -> Result<(), TooManyWaiters> {
        let _counted = self.0.meters.own_waits.clone();
        self.0.published.changed(topics, after).await
    }

    /// Registers for `topics` now, and yields the next view that touches one. Read [`Raft::view`] after this call, or
    /// an earlier change is missed.
    pub fn next_change(
        &self,
        topics: Vec<Topic>,
    ) -> Result<impl Future<Output = Arc<View>>, TooManyWaiters> {
        self.0.published.next_change(topics)
    }

    /// A feed that reports to `touched`.
    pub fn feed(&self, touched: Arc<TouchedNumbers>) -> TopicFeed {
        TopicFeed::new(self.0.published.clone(), touched)
    }

    /// Waits until this server has applied the entry at log position `index`. Fails with [`ReadError::Stopped`] if Raft
    /// stops first.
    pub async fn applied(&self, index: Index) -> Result<(), ReadError> {
        let (mut applied, mut leadership) = (self.0.published.applied(), self.watch_leadership());
        tokio::select! {
            biased;
            // Never closed, because this handle owns the sender.
            _ = applied.wait_for(|applied| *applied >= index) => Ok(()),
            _ = leadership.wait_for(|now| now.role == RaftRole::Stopped) => Err(ReadError::Stopped("it was shut down, or its disk failed".to_owned())),
        }
    }

    /// Waits for a view that includes the change at `index`.
    pub async fn caught_up(&self, index: Index) -> Result<Arc<View>, ReadError> {
        self.view_when(|view| view.state.last_change() >= index)
            .await
    }

    /// Waits until the state's index reaches `index`. Unlike in [`applied`](Raft::applied) this is not a log position:
    /// after restoring a snapshot with higher indexes, the state's are ahead of the log's.
    pub async fn reached(&self, index: Index) -> Result<(), ReadError> {
        self.view_when(|view| view.index >= index).await.map(drop)
    }

    /// Waits for a view for which `holds` is true.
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

    /// Whether the disk has space for more entries.
    pub fn space(&self) -> DiskSpace {
        self.0.space.space()
    }

    /// The applied entries, if this server has a continuous backup.
    pub fn backup_feed(&self) -> Option<&Arc<super::BackupFeed>> {
        self.0.backup.as_ref()
    }

    /// Takes a snapshot and compacts the log now.
    #[cfg(test)]
    pub(super) async fn compact(&self) {
        use openraft::rt::watch::WatchReceiver as _;
        let before = self
            .0
            .core
            .data_metrics()
            .borrow_watched()
            .snapshot
            .map_or(0, |id| id.index());
        super::compaction::compact(&self.0, before).await.unwrap();
    }

    /// Stops Raft. After this returns, nothing is applied, answered or voted for.
    pub async fn shutdown(&self) {
        self.0.closing.store(true, Ordering::Release);
        if let Err(e) = self.0.core.shutdown().await {
            tracing::warn!(error = %e, "Raft did not shut down cleanly");
        }
        self.0.recent_proof.revoke();
    }
}

/// The leader that openraft names, if its address is known.
pub(super) fn hint<R: Runtime>(forward: &ForwardToLeader<Types<R>>) -> Option<LeaderHint> {
    let (id, server) = (forward.leader_id?, forward.leader_node.as_ref()?);
    Some(LeaderHint {
        id,
        addr: server.addr,
    })
}
