//! Starts a server's Raft node.

use super::contacts::Contacts;
use super::election::ElectionDriver;
use super::errors::OpenError;
use super::handle::{OpenRaft, Raft, RaftInner};
use super::integrity::{Integrity, PeerClient, ReplicaDriver, Safeguards};
use super::leader_restore;
use super::leadership::Leadership;
use super::log_disk::LogDisk;
use super::network::{
    HistoryPeers, HistorySource, LeadershipProbe, PeerCalls, PeerNetwork, SharedByPeers,
};
use super::observe::Observer;
use super::proposal_batches::ProposalBatcher;
use super::read::Rounds;
use super::read_index::QuorumProver;
use super::recent_proof::RecentProof;
use super::replica::{LogPosition, Replica, ReplicaStanding, load_history};
use super::snapshot::{SnapshotRecovery, SnapshotStore};
use super::state_machine::StateMachine;
use super::types::{LogId, SnapshotMeta, Types};
use super::{config, peers_file, replaced_files, upkeep};
use arc_swap::ArcSwap;
use muster_config::RaftTuning;
use muster_model::NodeId;
use muster_model::simulation::if_planted;
use muster_runtime::Incidents;
use muster_runtime::{Runtime, watch};
use muster_state::State;
use openraft::RaftLogReader;
use openraft::storage::{LogState, RaftLogStorage};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio::sync::Semaphore;

/// The limit on proposals in flight. Further ones are refused as busy.
pub const PROPOSALS: usize = 4096;
/// The limit on waiting blocking queries. Further ones are refused.
pub const WAITERS: usize = 262_144;

/// Called once if Raft stops unexpectedly, after a disk failure or a bug. The server must not continue, so an agent
/// exits.
pub type OnFatal = Arc<dyn Fn(&str) + Send + Sync>;

/// The inputs for starting a Raft node.
pub struct LogSetup<R: Runtime, L, P> {
    /// This server's node ID.
    pub id: NodeId,
    /// Timeouts and compaction settings.
    pub tuning: RaftTuning,
    /// The Raft directory. Snapshots are in `snapshots` below it.
    pub disk: R::Disk,
    /// The log storage.
    pub log: L,
    /// The transport to other servers.
    pub peers: P,
    /// Reports the log's disk space.
    pub space: Arc<dyn LogDisk>,
    /// Called if Raft stops unexpectedly.
    pub on_fatal: OnFatal,
}

impl<R: Runtime> Raft<R> {
    /// Recovers the newest snapshot and the log after it, then rejoins the cluster in its configuration, if any.
    pub async fn open<L, P>(setup: LogSetup<R, L, P>) -> Result<Raft<R>, OpenError>
    where
        L: RaftLogStorage<Types<R>>,
        P: PeerCalls,
    {
        Raft::open_observed(setup, None).await
    }

    /// [`open`](Raft::open), with an observer.
    pub async fn open_observed<L, P>(
        setup: LogSetup<R, L, P>,
        observer: Option<Arc<dyn Observer>>,
    ) -> Result<Raft<R>, OpenError>
    where
        L: RaftLogStorage<Types<R>>,
        P: PeerCalls,
    {
        let safeguards = Safeguards {
            backup: None,
            leader_probe: None,
            observer,
            incidents: Incidents::new::<R>(),
            wal: None,
        };
        Raft::open_guarded(setup, safeguards).await
    }

    /// [`open`](Raft::open), as an agent does it.
    pub async fn open_guarded<L, P>(
        mut setup: LogSetup<R, L, P>,
        safeguards: Safeguards<R>,
    ) -> Result<Raft<R>, OpenError>
    where
        L: RaftLogStorage<Types<R>>,
        P: PeerCalls,
    {
        let (snapshots, newest) = recover(&mut setup, &safeguards).await?;
        let replica = open_replica(&mut setup, &snapshots, &safeguards.incidents)
            .await
            .map_err(disk_failed("reading raft/standing"))?;
        let replaced = replaced_files::read_manifest(&setup.disk)
            .map_err(disk_failed("reading raft/replaced"))?;
        let bulk = HistoryPeers::new(setup.peers, HistorySource::Replica(replica.clone()));

        let observer = safeguards.observer.clone();
        let backup = safeguards.backup.clone();
        let integrity = Arc::new(Integrity::new(
            safeguards,
            PeerClient::new(bulk.clone()),
            setup.disk.clone(),
            replica.clone(),
            replaced,
        ));

        let mut restored = None;
        if_planted!("leader-restore" => {
            let snapshot = newest.as_ref().and_then(|(meta, _)| meta.last_log_id);
            let snapshot_index = snapshot.map_or(0, |id| id.index());
            restored = leader_restore::lose_tail(setup.id, &mut setup.log, snapshot_index).await;
        });

        let snapshots = Arc::new(snapshots);
        let (machine, published) = StateMachine::restore(snapshots.clone(), newest, WAITERS);
        let machine = machine
            .observed_by(observer.clone())
            .verified_by(integrity.clone())
            .backed_up_by(backup.clone());
        let meters = machine.meters();
        setup.space.follow_format(published.active_format());
        let refused = |e: &dyn std::fmt::Display| OpenError::Refused(e.to_string());
        let openraft = config::openraft_config().map_err(|e| refused(&e))?;
        let (recent_proof, contacts) = (
            Arc::new(RecentProof::default()),
            Arc::new(Contacts::default()),
        );
        let (leading, leadership) = watch::channel(Leadership::UNKNOWN);
        let urgent = bulk.urgent();
        let shared = Arc::new(SharedByPeers {
            bulk: bulk.clone(),
            urgent: urgent.clone(),
            disk: setup.disk,
            recent_proof: recent_proof.clone(),
            contacts: contacts.clone(),
            leadership: leadership.clone(),
            metrics: Default::default(),
            heartbeat_interval: setup.tuning.heartbeat(),
            shared_entries: Default::default(),
            integrity: integrity.clone(),
            format: published.active_format(),
        });
        let network = PeerNetwork(shared.clone());
        let core = OpenRaft::<R>::new(setup.id, Arc::new(openraft), network, setup.log, machine)
            .await
            .map_err(|e| refused(&e))?;
        shared.metrics.get_or_init(|| core.data_metrics());
        replica.follow(&core);
        if_planted!("leader-restore" => leader_restore::resume(&core, restored).await);

        let prover = QuorumProver {
            id: setup.id,
            core: core.clone(),
            probe: LeadershipProbe::new(shared),
            leadership: leadership.clone(),
            published: published.clone(),
            recent_proof: recent_proof.clone(),
            contacts: contacts.clone(),
            heartbeat_interval: setup.tuning.heartbeat(),
        };
        let transport = bulk.clone();
        let raft = Raft(Arc::new(RaftInner {
            chunk_acknowledged: Box::new(move |id, addr| transport.chunk_acknowledged(id, addr)),
            batcher: ProposalBatcher::start(core.clone()),
            prover: Arc::new(prover),
            core,
            id: setup.id,
            compaction: ArcSwap::from_pointee(setup.tuning.clone()),
            election: ElectionDriver::new(setup.id, setup.tuning.clone()),
            replica,
            tuning: setup.tuning,
            published,
            proposals: Arc::new(Semaphore::new(PROPOSALS)),
            proposal_pauses: AtomicU64::new(0),
            lease_rounds: Arc::default(),
            quorum_rounds: Arc::new(Rounds::overlapping()),
            recent_proof,
            under_way: setup.space.under_way(),
            stays_short: AtomicBool::new(false),
            space: setup.space,
            snapshots,
            incoming: Arc::default(),
            changing: Arc::default(),
            leadership,
            contacts,
            cut_off: watch::channel(true).0,
            lagging: watch::channel(true).0,
            freshness: Default::default(),
            failed_servers: Default::default(),
            leader_seen: AtomicU64::new(0),
            has_quorum_until: AtomicU64::new(0),
            closing: AtomicBool::new(false),
            meters,
            integrity,
            observer,
            backup,
        }));
        upkeep::start(&raft, (urgent, bulk), leading, setup.on_fatal)
            .await
            .map_err(|e| refused(&e))?;
        Ok(raft)
    }
}

/// What the files say about this server's faults and history.
async fn open_replica<R: Runtime, L: RaftLogStorage<Types<R>>, P>(
    setup: &mut LogSetup<R, L, P>,
    snapshots: &SnapshotStore<R>,
    incidents: &Incidents,
) -> io::Result<Arc<ReplicaDriver<R>>> {
    let vote = setup.log.get_log_reader().await.read_vote().await?;
    let last = setup.log.get_log_state().await?.last_log_id;
    let own = vote.map_or_else(LogPosition::default, |it| LogPosition::of::<R>(&it, last));

    let standing = ReplicaStanding::load(&setup.disk, own.term)?;
    let history = load_history(&setup.disk, peers_file::epoch_of(own.term));
    let recovery = vote.zip(snapshots.current()).and_then(|(vote, (meta, _))| {
        peers_file::own_recovery::<R>(setup.id, &vote, last, &meta, &history)
    });

    let replica = Replica::new(standing, history, recovery, own);
    let driver = ReplicaDriver::new(
        replica,
        standing,
        own,
        setup.disk.clone(),
        incidents.clone(),
    );
    Ok(Arc::new(driver))
}

fn disk_failed(what: &str) -> impl FnOnce(io::Error) -> OpenError {
    let what = what.to_owned();
    move |source| OpenError::Disk { what, source }
}

/// Reads the newest snapshot, and reconciles the log with it and with `peers.json`.
async fn recover<R, L, P>(
    setup: &mut LogSetup<R, L, P>,
    safeguards: &Safeguards<R>,
) -> Result<(SnapshotStore<R>, Option<(SnapshotMeta<R>, State)>), OpenError>
where
    R: Runtime,
    L: RaftLogStorage<Types<R>>,
{
    let (snapshots, recovery) = SnapshotStore::<R>::open(setup.disk.clone())
        .await
        .map_err(disk_failed("reading the snapshots"))?;
    let log = setup
        .log
        .get_log_state()
        .await
        .map_err(disk_failed("reading the log"))?;
    let purged = log.last_purged_log_id.map_or(0, |id| id.index());
    recovery.report(&safeguards.incidents);
    reaches(purged, &recovery)?;
    let mut snapshot = recovery
        .newest
        .as_ref()
        .and_then(|(meta, _)| meta.last_log_id);
    if_planted!("replaced-log" => snapshot = None);
    if let Some(snapshot) = snapshot {
        drop_replaced_entries::<R, L>(&mut setup.log, snapshot)
            .await
            .map_err(disk_failed("bringing the log in line with the snapshot"))?;
    }
    let newest = peers_file::obey(setup, safeguards, &snapshots, recovery.newest).await?;
    Ok((snapshots, newest))
}

/// Drops a log that conflicts with the newest snapshot.
///
/// A follower that receives a snapshot first truncates its conflicting entries, then installs it. The snapshot is
/// durable at once, the truncation only at the log's next fsync. After a power loss in between, the old entries are
/// back and openraft treats them as corruption. Example: uncommitted entries 101 to 180 of term 1, under a snapshot
/// that ends at entry 150 of term 2. A snapshot is committed, so a log that lacks its last entry holds nothing of
/// value, and restarts after the snapshot.
async fn drop_replaced_entries<R, L>(log: &mut L, snapshot: LogId<R>) -> io::Result<()>
where
    R: Runtime,
    L: RaftLogStorage<Types<R>>,
{
    let LogState {
        last_purged_log_id: purged,
        last_log_id: last,
    } = log.get_log_state().await?;
    if purged.is_some_and(|purged| purged.index() >= snapshot.index()) {
        return Ok(());
    }
    let found = log
        .get_log_reader()
        .await
        .try_get_log_entries(snapshot.index()..=snapshot.index())
        .await?;
    if found.first().is_some_and(|entry| entry.log_id == snapshot) {
        return Ok(());
    }
    if let Some(last) = last.filter(|last| Some(*last) != purged) {
        tracing::warn!(%last, %snapshot, "dropping a log that the newest snapshot has replaced");
    }
    log.truncate_after(purged).await?;
    log.purge(snapshot).await
}

/// Checks that there is no gap between snapshot and log.
fn reaches<R: Runtime>(purged: u64, recovery: &SnapshotRecovery<R>) -> Result<(), OpenError> {
    let snapshot = recovery
        .newest
        .as_ref()
        .and_then(|(meta, _)| meta.last_log_id.as_ref())
        .map_or(0, |id| id.index());
    if snapshot >= purged {
        return Ok(());
    }
    let named: Vec<String> = recovery
        .broken
        .iter()
        .map(|(name, damage)| format!("{name}: {damage}"))
        .collect();
    let broken = if named.is_empty() {
        "there is no other".to_owned()
    } else {
        named.join("; ")
    };
    Err(OpenError::SnapshotMissing {
        dir: "snapshots".to_owned(),
        purged,
        snapshot,
        broken,
    })
}
