//! `peers.json`: an operator's word on which servers are left, for a cluster that has lost its majority.
//!
//! Each listed server applies its whole log, committed or not, and keeps the result as a snapshot with the listed
//! servers for its configuration. Three things keep the servers from drifting apart afterwards:
//!
//! - The snapshot ends far behind the log, in term and index. Whoever has another history is sent the leader's snapshot
//!   in place of it, and no index that the lost servers gave out is given out again.
//! - Of two snapshots, that of the newer log is ahead in both, so the election picks it.
//! - The first election needs every listed voter: one with a newer log must not arrive when another leads already. The
//!   configuration says so as a joint one, which the leader ends like any half-made change.

mod list;
#[cfg(test)]
mod tests;

use super::errors::OpenError;
use super::snapshot::SnapshotStore;
use super::types::{LogId, Payload, SnapshotMeta, StoredMembership, Types, Vote};
use crate::model::NodeId;
use crate::runtime::{Disk, Runtime};
use crate::state::State;
use list::SurvivorList;
use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use std::io;

/// The file, in the folder of the log.
const NAME: &str = "peers.json";

/// More elections than the lost servers have held without the survivors.
const TERMS_SKIPPED: u64 = 1_000;
/// Indexes skipped for each term of the log: more than a log of an older term can be longer than one of a newer term.
const INDEXES_SKIPPED: u64 = 1_000_000;

/// A state and what it covers.
type CoveredState<R> = (SnapshotMeta<R>, State);

/// Obeys the file if there is one, and removes it then. Returns the newest snapshot, which was `newest`.
///
/// A file that is refused changes nothing. After a crash on the way the next start comes to the same result.
pub(super) async fn obey<R: Runtime, L: RaftLogStorage<Types<R>>>(
    id: NodeId,
    log: &mut L,
    snapshots: &SnapshotStore<R>,
    newest: Option<CoveredState<R>>,
) -> Result<Option<CoveredState<R>>, OpenError> {
    let failed = |source| OpenError::Disk { what: format!("recovering with raft/{NAME}"), source };
    let disk = snapshots.disk();
    if !disk.list("").map_err(failed)?.iter().any(|name| name == NAME) {
        return Ok(newest);
    }
    let listed = SurvivorList::parse(&disk.read(NAME).map_err(failed)?).map_err(OpenError::PeersFile)?;
    let newest = if listed.is_voter(id).map_err(OpenError::PeersFile)? {
        let (meta, state) = replay::<R, L>(log, newest).await.map_err(failed)?;
        let (end, meta) = recovered::<R>(&meta, &listed).map_err(OpenError::PeersFile)?;
        keep(id, log, snapshots, end, (meta.clone(), state.clone())).await.map_err(failed)?;
        tracing::warn!(servers = %listed, "recovered with raft/{NAME}: a leader is elected once all its voters run");
        Some((meta, state))
    } else {
        tracing::info!("raft/{NAME} gives this server no vote: it waits for the state of the new leader");
        newest
    };
    disk.remove(NAME).map_err(failed)?;
    disk.sync_dir("").await.map_err(failed)?;
    Ok(newest)
}

/// The state at the end of the log.
async fn replay<R: Runtime, L: RaftLogStorage<Types<R>>>(log: &mut L, newest: Option<CoveredState<R>>) -> io::Result<CoveredState<R>> {
    let nothing = || (SnapshotMeta::<R> { last_log_id: None, last_membership: StoredMembership::<R>::default() }, State::default());
    let (mut meta, mut state) = newest.unwrap_or_else(nothing);
    let after = |id: Option<LogId<R>>| id.map_or(0, |id| id.index() + 1);
    let end = after(log.get_log_state().await?.last_log_id);
    let mut reader = log.get_log_reader().await;
    while after(meta.last_log_id) < end {
        let next = after(meta.last_log_id);
        let entries = reader.limited_get_log_entries(next, end).await?;
        if entries.first().is_none_or(|entry| entry.log_id.index() != next) {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, format!("entry {next} is not in the log")));
        }
        for entry in entries {
            meta.last_log_id = Some(entry.log_id);
            match entry.payload {
                Payload::<R>::Blank => {}
                Payload::<R>::Normal(stamped) => _ = state.apply(entry.log_id.index(), &stamped),
                Payload::<R>::Membership(membership) => meta.last_membership = StoredMembership::<R>::new(meta.last_log_id, membership),
            }
        }
    }
    Ok((meta, state))
}

/// Where the snapshot of a log that ends as `meta` says is to end, and all that it covers.
fn recovered<R: Runtime>(meta: &SnapshotMeta<R>, listed: &SurvivorList) -> Result<(LogId<R>, SnapshotMeta<R>), String> {
    let last = meta.last_log_id.ok_or("this server has no data to recover; remove the file, and it joins as a new server")?;
    let before = meta.last_membership.membership();
    let membership = listed.membership(before)?;
    // Only a recovery makes more than two sets. One that is repeated before any election must not get ahead of others.
    let is_repeated = before.get_joint_config().len() > 2 && *meta.last_membership.log_id() == Some(last);
    let term = last.committed_leader_id().term;
    let end = match is_repeated {
        true => last,
        false => LogId::<R>::new_term_index(term + TERMS_SKIPPED, last.index() + (term + 1) * INDEXES_SKIPPED),
    };
    Ok((end, SnapshotMeta::<R> { last_log_id: Some(end), last_membership: StoredMembership::<R>::new(Some(end), membership) }))
}

/// Makes the recovered state durable, and lets the log begin behind it.
async fn keep<R: Runtime, L: RaftLogStorage<Types<R>>>(
    id: NodeId,
    log: &mut L,
    snapshots: &SnapshotStore<R>,
    end: LogId<R>,
    (meta, state): CoveredState<R>,
) -> io::Result<()> {
    // The vote is first: nothing that a server holds may be of a later term.
    let voted = log.get_log_reader().await.read_vote().await?.map_or(0, |vote| vote.leader_id.term);
    log.save_vote(&Vote::<R>::new(end.committed_leader_id().term.max(voted + 1), id)).await?;
    snapshots.save(meta, state).await?;
    let purged = log.get_log_state().await?.last_purged_log_id;
    if purged != Some(end) {
        log.truncate_after(purged).await?;
        log.purge(end).await?;
    }
    Ok(())
}
