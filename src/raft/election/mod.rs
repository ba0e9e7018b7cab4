//! Leader election: when this server campaigns, and when it may vote.
//!
//! openraft uses one timer for a follower's promise not to vote, the election timeout and the vote RPC timeout. A value
//! that fails over within a second cannot wait for a distant voter or a slow disk. So openraft's timers are set very
//! long (`config`), and the promise, the timeout and pre-vote (Ongaro's dissertation, section 9.6) are implemented
//! here. Terms, votes and log comparison stay in openraft.
//!
//! The leader's lease rests on the promise, so ordering matters. [`ElectionTimer`] is under a lock. An append renews
//! the promise under that lock before openraft sees it. A vote or campaign checks the promise under the lock, and holds
//! it until openraft has seen the vote. So openraft never sees a vote within the promise that follows an append.

mod campaign;
mod timer;

pub(super) use campaign::campaign_when_due;
pub(super) use timer::ElectionTimer;

use super::handle::Raft;
use super::types::{LogId, Types, Vote};
use super::wire;
use crate::model::{NodeId, VoterSets};
use crate::runtime::{Runtime, timeout};
use openraft::ServerState;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest, VoteResponse};
use openraft::rt::watch::WatchReceiver as _;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a heartbeat's reply waits for openraft, which first syncs all earlier entries.
const MAX_HEARTBEAT_DELAY: Duration = Duration::from_millis(40);

/// The part of openraft's state that an election needs.
struct Candidacy<R: Runtime> {
    vote: Vote<R>,
    last_log_id: Option<LogId<R>>,
    leads: bool,
    may_campaign: bool,
    voters: VoterSets,
    addresses: Vec<(NodeId, std::net::SocketAddr)>,
}

impl<R: Runtime> Raft<R> {
    /// Promises the leader of `vote` not to vote for another, unless it is deposed. Returns the timer's epoch.
    pub(super) async fn promise(&self, vote: &Vote<R>) -> Option<u64> {
        if *vote < self.0.core.server_metrics().borrow_watched().vote {
            return None;
        }
        let mut timer = self.0.election.lock().await;
        let now = R::boot_time();
        self.0
            .leader_seen
            .store(now.as_nanos().max(1), Ordering::Relaxed);
        Some(timer.heard(now, vote))
    }

    /// Passes an append to openraft. A heartbeat does not wait for the disk if everything that its reply confirms is
    /// already durable.
    pub(super) async fn follow_append(
        &self,
        append: AppendEntriesRequest<Types<R>>,
    ) -> Result<AppendEntriesResponse<Types<R>>, RaftError<Types<R>>> {
        let (vote, last, is_heartbeat) = (
            append.vote,
            wire::last_of::<R>(&append),
            append.entries.is_empty(),
        );
        let committed = append.leader_commit.map(|id| id.index());
        let epoch = self.promise(&vote).await;
        let mut reply = pin!(self.0.core.append_entries(append));
        let reply = match epoch.filter(|_| is_heartbeat) {
            None => reply.await,
            Some(epoch) => match timeout::<R, _>(MAX_HEARTBEAT_DELAY, &mut reply).await {
                Ok(reply) => reply,
                Err(_) if self.has_confirmed(epoch, &vote, last).await => {
                    return Ok(AppendEntriesResponse::Success);
                }
                Err(_) => reply.await,
            },
        }?;
        if let (AppendEntriesResponse::Success, Some(epoch)) = (&reply, epoch) {
            let held = self.0.election.lock().await.confirm(epoch, last);
            self.0
                .freshness
                .note(R::boot_time(), held.map_or(0, |id| id.index()), committed);
        }
        Ok(reply)
    }

    async fn has_confirmed(&self, epoch: u64, vote: &Vote<R>, last: Option<LogId<R>>) -> bool {
        // The target of a leadership transfer campaigns inside openraft, without the lock.
        self.0.election.lock().await.has_confirmed(epoch, last)
            && self.0.core.server_metrics().borrow_watched().vote == *vote
    }

    /// Handles a vote request.
    pub(super) async fn cast_vote(
        &self,
        ask: VoteRequest<Types<R>>,
    ) -> Result<VoteResponse<Types<R>>, RaftError<Types<R>>> {
        let mut timer = self.0.election.lock().await;
        if !ask.leadership_transfer && (timer.has_promised(R::boot_time()) || self.hears_quorum()) {
            let vote = self.0.core.server_metrics().borrow_watched().vote;
            return Ok(VoteResponse::new(
                vote,
                self.0.core.data_metrics().borrow_watched().last_log,
                false,
            ));
        }
        timer.forget_leader();
        let began = R::boot_time();
        // The flag only disables openraft's own lease check, which is far longer than the promise checked above.
        let reply = self
            .0
            .core
            .vote(VoteRequest {
                leadership_transfer: true,
                ..ask
            })
            .await?;
        if reply.vote_granted {
            timer.voted(began, R::boot_time(), R::random());
        }
        Ok(reply)
    }

    /// Handles a pre-vote request.
    pub(super) async fn cast_pre_vote(
        &self,
        ask: VoteRequest<Types<R>>,
    ) -> Result<VoteResponse<Types<R>>, Fatal<Types<R>>> {
        let own = self.candidacy().await?;
        let is_eligible = !own.leads && ask.last_log_id >= own.last_log_id && ask.vote >= own.vote;
        let outranks_asker =
            ask.last_log_id == own.last_log_id && self.0.id < ask.vote.leader_id.voted_for;
        let is_granted = is_eligible
            && self
                .0
                .election
                .lock()
                .await
                .grants_pre_vote(R::boot_time(), outranks_asker);
        Ok(VoteResponse::new(own.vote, own.last_log_id, is_granted))
    }

    /// Reads openraft's core state, because its metrics lag while it syncs a vote.
    async fn candidacy(&self) -> Result<Candidacy<R>, Fatal<Types<R>>> {
        let id = self.0.id;
        self.inspect_core(move |state| {
            let (effective, committed) = (
                state.membership_state.effective(),
                state.membership_state.committed(),
            );
            Candidacy {
                vote: *state.vote_ref(),
                last_log_id: state.log_ids.last().copied(),
                leads: state.server_state == ServerState::Leader,
                // A server whose removal is uncommitted may be the only one that can commit it.
                may_campaign: effective
                    .voter_ids()
                    .chain(committed.voter_ids())
                    .any(|voter| voter == id),
                voters: VoterSets::new(effective.membership().get_joint_config().clone()),
                addresses: effective
                    .membership()
                    .nodes()
                    .map(|(id, server)| (*id, server.addr))
                    .collect(),
            }
        })
        .await
    }
}
