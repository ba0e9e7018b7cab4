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
use super::wire::{self, AppendReply, VoteReply, VoteRequest};
use muster_model::{NodeId, VoterSets};
use muster_runtime::{Runtime, timeout};
use openraft::ServerState;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::AppendEntriesRequest;
use openraft::rt::watch::WatchReceiver as _;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a heartbeat's reply waits for openraft, whose core task may be waiting for the disk.
const MAX_HEARTBEAT_DELAY: Duration = Duration::from_millis(40);

/// The part of openraft's state that an election needs.
struct Candidacy<R: Runtime> {
    vote: Vote<R>,
    last_log_id: Option<LogId<R>>,
    is_leader: bool,
    may_campaign: bool,
    voters: VoterSets,
    addresses: Vec<(NodeId, SocketAddr)>,
}

impl<R: Runtime> Raft<R> {
    /// Promises the leader of `vote` not to vote for another, unless it is deposed. Returns the
    /// timer's epoch.
    pub(super) async fn promise(&self, vote: &Vote<R>) -> Option<u64> {
        assert!(vote.committed, "only a leader gets a promise");
        if *vote < self.current_vote() {
            return None;
        }

        let mut timer = self.0.election.lock().await;
        let now = R::boot_time();
        let epoch = timer.renew_promise(now, vote);

        // Zero means that no leader was ever seen.
        let seen_at = now.as_nanos().max(1);
        self.0.leader_seen.store(seen_at, Ordering::Relaxed);

        Some(epoch)
    }

    /// Passes an append to openraft. A heartbeat does not wait for the disk if everything that its
    /// reply confirms is already durable.
    pub(super) async fn follow_append(
        &self,
        append: AppendEntriesRequest<Types<R>>,
    ) -> Result<AppendReply<R>, RaftError<Types<R>>> {
        let vote = append.vote;
        let last = wire::last_of::<R>(&append);
        let is_heartbeat = append.entries.is_empty();
        let leader_commit = append.leader_commit;
        let committed = leader_commit.map(|id| id.index());

        let promised = self.promise(&vote).await;
        let mut pending = pin!(self.0.core.append_entries(append));
        let Some(epoch) = promised else {
            // The sender is deposed, which openraft tells it.
            return Ok(pending.await?.into());
        };

        let response = if !is_heartbeat {
            pending.await?
        } else if let Ok(response) = timeout::<R, _>(MAX_HEARTBEAT_DELAY, &mut pending).await {
            response?
        } else if self.has_confirmed(epoch, &vote, last).await {
            return Ok(AppendReply::Success);
        } else {
            pending.await?
        };

        let reply = AppendReply::from(response);
        if reply == AppendReply::Success {
            let held = self.0.election.lock().await.confirm(epoch, last);
            assert!(held >= last, "an accepted append is held");

            let now = R::boot_time();
            let held_index = held.map_or(0, |id| id.index());
            let freshness = &self.0.freshness;
            let counted = freshness.counted(now, held_index, self.view().log);
            freshness.note(now, vote.leader_id.term, counted, committed);

            self.0.integrity.note_held(&vote, held, leader_commit);
        }

        Ok(reply)
    }

    /// Whether openraft has already accepted the entries up to `last` from the leader of `vote`, and
    /// still follows that leader.
    async fn has_confirmed(&self, epoch: u64, vote: &Vote<R>, last: Option<LogId<R>>) -> bool {
        let is_confirmed = self.0.election.lock().await.has_confirmed(epoch, last);

        // The epoch is not enough: the target of a leadership transfer campaigns inside openraft,
        // without the lock.
        is_confirmed && self.current_vote() == *vote
    }

    /// Handles a vote request.
    pub(super) async fn cast_vote(
        &self,
        request: VoteRequest<R>,
    ) -> Result<VoteReply<R>, RaftError<Types<R>>> {
        assert!(!request.vote.committed, "a candidate has not won yet");

        let mut timer = self.0.election.lock().await;
        let has_leader = timer.has_promised(R::boot_time()) || self.hears_quorum();
        if has_leader && !request.leadership_transfer {
            return Ok(VoteReply {
                vote: self.current_vote(),
                vote_granted: false,
                last_log_id: self.0.core.data_metrics().borrow_watched().last_log,
            });
        }

        timer.forget_leader();
        let began = R::boot_time();
        let current = self.inspect_core(|state| *state.vote_ref()).await?;
        let reply = VoteReply::from(self.0.core.vote(request.into_openraft(current)).await?);
        assert!(
            request.leadership_transfer || !timer.has_promised(began),
            "openraft saw a vote within the promise"
        );

        if reply.vote_granted {
            timer.voted(began, R::boot_time(), R::random());
        }

        Ok(reply)
    }

    /// Handles a pre-vote request. It changes neither term nor vote.
    pub(super) async fn cast_pre_vote(
        &self,
        request: VoteRequest<R>,
    ) -> Result<VoteReply<R>, Fatal<Types<R>>> {
        let own = self.candidacy().await?;
        let mut reply = VoteReply {
            vote: own.vote,
            vote_granted: false,
            last_log_id: own.last_log_id,
        };

        let is_up_to_date = request.last_log_id >= own.last_log_id && request.vote >= own.vote;
        if own.is_leader || !is_up_to_date {
            return Ok(reply);
        }

        let candidate = request.vote.leader_id.voted_for;
        let outranks_candidate = request.last_log_id == own.last_log_id && self.0.id < candidate;

        let mut timer = self.0.election.lock().await;
        reply.vote_granted = timer.grants_pre_vote(R::boot_time(), outranks_candidate);

        Ok(reply)
    }

    /// The vote in openraft's metrics.
    fn current_vote(&self) -> Vote<R> {
        self.0.core.server_metrics().borrow_watched().vote
    }

    /// Reads openraft's core state, because its metrics lag while it syncs a vote.
    async fn candidacy(&self) -> Result<Candidacy<R>, Fatal<Types<R>>> {
        let own_id = self.0.id;

        self.inspect_core(move |state| {
            let effective = state.membership_state.effective();
            let committed = state.membership_state.committed();

            // A server whose removal is uncommitted may be the only one that can commit it.
            let mut voter_ids = effective.voter_ids().chain(committed.voter_ids());
            let may_campaign = voter_ids.any(|id| id == own_id);

            Candidacy {
                vote: *state.vote_ref(),
                last_log_id: state.log_ids.last().copied(),
                is_leader: state.server_state == ServerState::Leader,
                may_campaign,
                voters: VoterSets::new(effective.get_joint_config().clone()),
                addresses: effective
                    .nodes()
                    .map(|(id, server)| (*id, server.addr))
                    .collect(),
            }
        })
        .await
    }
}
