//! Gets a read index, with the proof that this server still leads (Ongaro's dissertation, section 6.4).
//!
//! openraft keeps one heartbeat in flight to each follower, so a proof of its own would first wait for that reply. A
//! consistent read therefore takes only the index from openraft, and asks the voters itself.

use super::config::{PROOF_TIMEOUT, READ_LEASE};
use super::election::candidacy_of;
use super::errors::ReadError;
use super::handle::{OpenRaft, hint};
use super::leadership::Leadership;
use super::network::LeadershipProbe;
use super::read::ReadProof;
use super::types::Types;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use muster_model::simulation::if_planted;
use muster_runtime::{Runtime, timeout, watch};
use openraft::LinearizerOption;
use openraft::errors::{ForwardReason, LinearizableReadError, RaftError};
use openraft::raft::linearizable_read::ReadLogId;
use std::collections::BTreeSet;
use std::time::Duration;

/// A read index under a lease: a quorum has answered a request that was sent at most `age` ago.
pub(super) async fn by_lease<R: Runtime>(core: &OpenRaft<R>, age: Duration) -> ReadProof {
    Ok(read_entry::<R>(core, Some(age)).await?.index())
}

/// A read index that depends on no clock: a quorum answers requests that are sent after this is first polled.
pub(super) async fn by_quorum<R: Runtime>(
    core: OpenRaft<R>,
    probe: LeadershipProbe<R>,
    mut leadership: watch::Receiver<Leadership>,
) -> ReadProof {
    if_planted!("leased-proof" => return by_lease::<R>(&core, READ_LEASE).await);

    let entry = read_entry::<R>(&core, None).await?;
    let term = entry.committed_leader_id().term;

    let is_over = |now: &Leadership| now.term > term || (now.term == term && !now.is_us());
    let confirming = timeout::<R, _>(PROOF_TIMEOUT, confirm_term(&core, &probe, term));
    tokio::select! {
        biased;
        confirmed = confirming => confirmed.unwrap_or(Err(ReadError::Unsettled))?,
        _ = leadership.wait_for(is_over) => return Err(ReadError::Unsettled),
    }
    Ok(entry.index())
}

/// Succeeds once a quorum has answered that it follows this server in `term`.
async fn confirm_term<R: Runtime>(
    core: &OpenRaft<R>,
    probe: &LeadershipProbe<R>,
    term: u64,
) -> Result<(), ReadError> {
    let state = candidacy_of::<R>(core).await;
    let state = state.map_err(|fatal| ReadError::Stopped(fatal.to_string()))?;
    if !state.is_leader || state.vote.leader_id.term != term {
        return Err(ReadError::Unsettled);
    }

    let own_id = state.vote.leader_id.voted_for;
    let voters = state.voters.everyone();
    let others = state.addresses.into_iter();
    let mut replies: FuturesUnordered<_> = others
        .filter(|(id, _)| *id != own_id && voters.contains(id))
        .map(|(id, addr)| {
            let reply = probe.is_followed_by(id, addr, state.vote);
            reply.map(move |is_following| is_following.then_some(id))
        })
        .collect();

    let mut following = BTreeSet::from([own_id]);
    while !state.voters.has_majority(|id| following.contains(&id)) {
        let reply = replies.next().await.ok_or(ReadError::Unsettled)?;
        following.extend(reply);
    }
    Ok(())
}

/// The entry that a read must wait for, which is of this leader's term. Without `age`, any contact within openraft's
/// own lease will do, which is a minute long and proves nothing.
async fn read_entry<R: Runtime>(
    core: &OpenRaft<R>,
    age: Option<Duration>,
) -> Result<ReadLogId<Types<R>>, ReadError> {
    let option = LinearizerOption::new(age, true).with_wait_timeout(PROOF_TIMEOUT);

    match core.get_read_linearizer(option).await {
        Ok(linearizer) => Ok(linearizer.read_log_id()),
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
            Err(ReadError::Unsettled)
        }
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
            Err(match forward.reason {
                ForwardReason::NotLeader => ReadError::NotLeader {
                    leader: hint(&forward),
                },
                ForwardReason::LeadershipTransfer | ForwardReason::LeaseExpired => {
                    ReadError::Unsettled
                }
            })
        }
        Err(RaftError::Fatal(fatal)) => Err(ReadError::Stopped(fatal.to_string())),
    }
}
