//! Recovery from a lost quorum with `peers.json`, in which the operator lists the surviving servers.
//!
//! Each listed server applies its whole log, committed or not, and stores the result as a snapshot whose configuration
//! is the listed servers. Three rules keep the servers from diverging:
//!
//! - The snapshot's term and index are far beyond the log's. A server with another history gets the leader's snapshot,
//!   and no index issued by the lost servers is reused.
//! - The snapshot of a newer log is ahead in both term and index, so it wins the election.
//! - The first election needs every listed voter, so that one with a newer log cannot arrive late. This is expressed as
//!   a joint configuration, which the leader completes like any unfinished change.
//!
//! A recovery also starts a new *epoch*, which is a range of terms: the survivors' votes move into the next range, so
//! every later entry carries the epoch to the servers that join, in a form that all releases store. Independent
//! recoveries reach the same epoch, so each also has an ID, which [`RaftHistory`] records.
//!
//! The file may be a mistake, and must not cost a running quorum its writes. So the server first asks for a leader
//! (`inquiry`). That can miss one, so the recovery affects no other server until its first election
//! (`replica`).

mod inquiry;
mod list;
mod probe;
#[cfg(test)]
mod tests;

pub use inquiry::PeerTestimony;
pub use probe::LeaderProbe;

use super::errors::OpenError;
use super::integrity::Safeguards;
use super::replica::{OwnRecovery, ReplicaStanding, load_history, store_history};
use super::setup::LogSetup;
use super::snapshot::SnapshotStore;
use super::types::{LogId, Payload, SnapshotMeta, StoredMembership, Types, Vote};
use list::SurvivorList;
use muster_model::{IncidentKind, NodeId, RaftHistory, VoterSets};
use muster_rpc::ClusterMark;
use muster_runtime::checked_file;
use muster_runtime::panics::applying;
use muster_runtime::{Disk, Incidents, Runtime};
use muster_state::State;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;

/// In the Raft directory.
const NAME: &str = "peers.json";
/// Its name once it is set aside.
const IGNORED_NAME: &str = "peers.json.ignored";

/// More elections than the lost servers can have held without the survivors.
const TERMS_SKIPPED: u64 = 1_000;
/// Indexes skipped per term: more than a log of an older term can exceed one of a newer term by.
pub const INDEXES_SKIPPED: u64 = 1_000_000;

/// More elections than a cluster ever holds.
pub(crate) const TERMS_PER_EPOCH: u64 = 1_000_000_000;

/// The server's [`ClusterMark`], in the Raft directory. It is known from here while the log cannot be read.
pub(crate) const CLUSTER_FILE: &str = "cluster";

/// The epoch that `term` belongs to.
pub fn epoch_of(term: u64) -> u64 {
    term / TERMS_PER_EPOCH
}

/// The term of a survivor's vote, from the terms of its recovered snapshot and of its last vote. The snapshot stays in
/// the old epoch, so a repeated recovery reaches the same new one.
fn recovered_term(snapshot: u64, voted: u64) -> u64 {
    (snapshot + TERMS_PER_EPOCH).max(voted + 1)
}

/// The ID of a recovery by several voters, which each of them derives by itself.
fn shared_id(voters: &BTreeSet<NodeId>) -> u32 {
    let names: Vec<_> = voters.iter().map(NodeId::to_string).collect();
    crc32fast::hash(names.join(",").as_bytes())
}

/// The ID of the recovery by several voters that has made these voter sets, if one has.
pub(crate) fn recovery_behind(voters: &VoterSets) -> Option<u32> {
    (voters.sets().len() > 2).then(|| shared_id(&voters.everyone()))
}

/// A state with its snapshot metadata.
type CoveredState<R> = (SnapshotMeta<R>, State);

/// Applies the file, if there is one, and deletes it. Takes and returns the newest snapshot.
///
/// An invalid file changes nothing, and one for a cluster with a leader is only renamed. After a crash midway, the next
/// start repeats all steps.
pub(super) async fn obey<R: Runtime, L: RaftLogStorage<Types<R>>, P>(
    setup: &mut LogSetup<R, L, P>,
    safeguards: &Safeguards<R>,
    snapshots: &SnapshotStore<R>,
    newest: Option<CoveredState<R>>,
) -> Result<Option<CoveredState<R>>, OpenError> {
    let disk = snapshots.disk();
    let names = disk.list("").map_err(failed)?;
    if !names.iter().any(|name| name == NAME) {
        return Ok(newest);
    }

    let listed =
        SurvivorList::parse(&disk.read(NAME).map_err(failed)?).map_err(OpenError::PeersFile)?;
    if !listed.is_voter(setup.id).map_err(OpenError::PeersFile)? {
        tracing::info!(
            "raft/{NAME} gives this server no vote: it waits for the state of the new leader"
        );
        remove(disk).await.map_err(failed)?;
        return Ok(newest);
    }

    let (before, state) = replay::<R, L>(&mut setup.log, newest.clone())
        .await
        .map_err(failed)?;

    // A file that is out of date, and names servers that have left, must not keep a server from a running cluster.
    let former = before.last_membership.membership();
    if let Some(probe) = &safeguards.leader_probe
        && former.nodes().next().is_some()
    {
        let ids = former.nodes().map(|(id, _)| *id).collect();
        let peers = listed.peer_addresses(setup.id, former);

        tracing::info!("found raft/{NAME}: asking the other servers whether they have a leader");
        if let Some(leader) = probe::find_leader::<R>(probe, &setup.tuning, ids, peers).await {
            set_aside(disk, leader, &safeguards.incidents)
                .await
                .map_err(failed)?;
            return Ok(newest);
        }
    }

    let (end, meta) = recovered::<R>(&before, &listed).map_err(OpenError::PeersFile)?;

    // A sole voter shares its ID with nobody, and may recover again from an older copy of its disk.
    let recovery = match listed.voters().len() {
        1 => R::random() as u32,
        _ => shared_id(listed.voters()),
    };
    keep(
        (setup.id, recovery),
        &mut setup.log,
        snapshots,
        end,
        (meta.clone(), state.clone()),
    )
    .await
    .map_err(failed)?;
    // The operator has chosen what this server holds, whatever it lacks.
    ReplicaStanding::default()
        .store(disk)
        .await
        .map_err(failed)?;
    tracing::warn!(servers = %listed, "recovered with raft/{NAME}: a leader is elected once all its voters have applied it");

    remove(disk).await.map_err(failed)?;
    Ok(Some((meta, state)))
}

fn failed(source: io::Error) -> OpenError {
    OpenError::Disk {
        what: format!("recovering with raft/{NAME}"),
        source,
    }
}

async fn remove(disk: &impl Disk) -> io::Result<()> {
    disk.remove(NAME)?;
    disk.sync_dir("").await
}

/// Left in place, the file would take effect at some later start, such as after a power loss of all servers.
async fn set_aside(disk: &impl Disk, leader: SocketAddr, incidents: &Incidents) -> io::Result<()> {
    disk.rename(NAME, IGNORED_NAME)?;
    disk.sync_dir("").await?;

    let detail = format!("a quorum follows {leader}, and the file is now raft/{IGNORED_NAME}");
    incidents.record(IncidentKind::RecoveryRefused, detail);
    Ok(())
}

/// The recovery that the server `id` has applied, at this start or before, unless a leader has added to it.
pub(super) fn own_recovery<R: Runtime>(
    id: NodeId,
    vote: &Vote<R>,
    last: Option<LogId<R>>,
    snapshot: &SnapshotMeta<R>,
    history: &RaftHistory,
) -> Option<OwnRecovery> {
    let stored = &snapshot.last_membership;
    let voters: BTreeSet<_> = stored.membership().voter_ids().collect();
    let end = snapshot.last_log_id?;

    let ends_with_recovery = *stored.log_id() == Some(end) && last <= Some(end);
    let has_new_vote = epoch_of(vote.leader_id.term) > epoch_of(end.committed_leader_id().term);
    if !ends_with_recovery || !has_new_vote || !voters.contains(&id) {
        return None;
    }

    // Either may since have begun to follow another recovery.
    if awaits_voters::<R>(snapshot) {
        let is_own = history
            .last_recovery()
            .is_none_or(|it| it == shared_id(&voters));
        is_own.then_some(OwnRecovery::Pending)
    } else {
        let is_own = voters.len() == 1 && vote.leader_id.voted_for == id;
        is_own.then_some(OwnRecovery::Sole)
    }
}

/// Whether `meta` ends with a recovery by several voters. No other configuration has more than two voter sets.
fn awaits_voters<R: Runtime>(meta: &SnapshotMeta<R>) -> bool {
    let stored = &meta.last_membership;
    stored.membership().get_joint_config().len() > 2 && *stored.log_id() == meta.last_log_id
}

async fn voted_term<R: Runtime, L: RaftLogStorage<Types<R>>>(log: &mut L) -> io::Result<u64> {
    let vote = log.get_log_reader().await.read_vote().await?;
    Ok(vote.map_or(0, |vote| vote.leader_id.term))
}

/// The state at the end of the log.
async fn replay<R: Runtime, L: RaftLogStorage<Types<R>>>(
    log: &mut L,
    newest: Option<CoveredState<R>>,
) -> io::Result<CoveredState<R>> {
    let nothing = || {
        (
            SnapshotMeta::<R> {
                last_log_id: None,
                last_membership: StoredMembership::<R>::default(),
            },
            State::default(),
        )
    };
    let (mut meta, mut state) = newest.unwrap_or_else(nothing);
    let after = |id: Option<LogId<R>>| id.map_or(0, |id| id.index() + 1);
    let end = after(log.get_log_state().await?.last_log_id);
    let mut reader = log.get_log_reader().await;
    while after(meta.last_log_id) < end {
        let next = after(meta.last_log_id);
        let entries = reader.limited_get_log_entries(next, end).await?;
        if entries
            .first()
            .is_none_or(|entry| entry.log_id.index() != next)
        {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("entry {next} is not in the log"),
            ));
        }
        for entry in entries {
            meta.last_log_id = Some(entry.log_id);
            match entry.payload {
                Payload::<R>::Blank => {}
                Payload::<R>::Normal(stamped) => {
                    let index = entry.log_id.index();
                    applying(index, || state.apply(index, &stamped));
                }
                Payload::<R>::Membership(membership) => {
                    meta.last_membership = StoredMembership::<R>::new(meta.last_log_id, membership)
                }
            }
        }
    }
    Ok((meta, state))
}

/// The last log ID of the recovered snapshot for a log that ends at `meta`, and its metadata.
fn recovered<R: Runtime>(
    meta: &SnapshotMeta<R>,
    listed: &SurvivorList,
) -> Result<(LogId<R>, SnapshotMeta<R>), String> {
    let last = meta.last_log_id.ok_or(
        "this server has no data to recover; remove the file, and it joins as a new server",
    )?;
    let before = meta.last_membership.membership();
    let membership = listed.membership(before)?;
    // A recovery that is repeated before any election must not jump ahead of the other servers.
    let is_repeated = awaits_voters::<R>(meta);
    let term = last.committed_leader_id().term;
    let end = match is_repeated {
        true => last,
        false => LogId::<R>::new_term_index(
            term + TERMS_SKIPPED,
            last.index() + (term % TERMS_PER_EPOCH + 1) * INDEXES_SKIPPED,
        ),
    };
    Ok((
        end,
        SnapshotMeta::<R> {
            last_log_id: Some(end),
            last_membership: StoredMembership::<R>::new(Some(end), membership),
        },
    ))
}

/// Persists the recovered state, and restarts the log after it.
async fn keep<R: Runtime, L: RaftLogStorage<Types<R>>>(
    (id, recovery): (NodeId, u32),
    log: &mut L,
    snapshots: &SnapshotStore<R>,
    end: LogId<R>,
    (meta, state): CoveredState<R>,
) -> io::Result<()> {
    let voted = voted_term::<R, L>(log).await?;
    let term = recovered_term(end.committed_leader_id().term, voted);
    let former = load_history(snapshots.disk(), epoch_of(end.committed_leader_id().term));
    let history = former.at(epoch_of(term) - 1).recovered(recovery);
    store_history(snapshots.disk(), &history).await?;

    // The vote comes before the snapshot: a server must hold nothing from a later term than its vote.
    log.save_vote(&Vote::<R>::new(term, id)).await?;

    // The new epoch fences whoever hears of it, so it waits for the election. A sole voter has just won that.
    let epoch = if awaits_voters::<R>(&meta) {
        epoch_of(end.committed_leader_id().term)
    } else {
        epoch_of(term)
    };
    let cluster = ClusterMark {
        id: state.cluster(),
        epoch,
    };
    snapshots.save(meta, state).await?;
    checked_file::write(snapshots.disk(), CLUSTER_FILE, &cluster).await?;

    let purged = log.get_log_state().await?.last_purged_log_id;
    if purged != Some(end) {
        log.truncate_after(purged).await?;
        log.purge(end).await?;
    }
    Ok(())
}
