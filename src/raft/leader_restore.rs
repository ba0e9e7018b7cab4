//! The planted fault `leader-restore`: a restarted leader continues in its old term, without the tail of its log.
//!
//! openraft makes a server leader only while its log has no entry of that term. So the lost tail is all of them.

use super::handle::OpenRaft;
use super::types::{Types, Vote};
use super::wire::VoteRequest;
use muster_model::NodeId;
use muster_runtime::Runtime;
use openraft::storage::{RaftLogReader, RaftLogStorage};

/// Drops the entries of the term that server `id` led, and returns the request that makes it leader again.
pub(super) async fn lose_tail<R: Runtime>(
    id: NodeId,
    log: &mut impl RaftLogStorage<Types<R>>,
    snapshot_index: u64,
) -> Option<VoteRequest<R>> {
    let mut reader = log.get_log_reader().await;
    let vote = reader.read_vote().await.ok()??;
    let term = vote.leader_id.term;
    if vote != Vote::<R>::new_committed(term, id) {
        return None;
    }

    let entries = reader.try_get_log_entries(snapshot_index..).await.ok()?;
    let mut ids = entries.iter().map(|entry| entry.log_id);
    let kept = ids.rfind(|id| id.committed_leader_id().term < term)?;

    log.truncate_after(Some(kept)).await.ok()?;
    Some(VoteRequest::new(vote, Some(kept)))
}

/// Makes this server leader without an election.
pub(super) async fn resume<R: Runtime>(core: &OpenRaft<R>, request: Option<VoteRequest<R>>) {
    if let Some(request) = request {
        _ = core.vote(request.into_openraft(request.vote)).await;
    }
}
