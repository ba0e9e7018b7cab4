//! The task that requests pre-votes after the election timeout, and campaigns when a quorum grants
//! them.

use super::Candidacy;
use crate::handle::{Raft, RaftInner};
use crate::leadership::RaftRole;
use crate::network::PeerCalls;
use crate::peers_file::EpochPosition;
use crate::types::{Types, Vote};
use crate::wire::{self, VoteReply, VoteRequest};
use crate::{config, method};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use muster_model::NodeId;
use muster_runtime::{Runtime, sleep};
use openraft::errors::Fatal;
use std::net::SocketAddr;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a pre-vote response counts. Rounds overlap, so this may be much longer than an election
/// timeout.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_secs(6);

/// The outcome of one pre-vote request.
struct PreVote {
    voter: NodeId,
    round: u64,
    is_granted: bool,
}

/// The pre-vote requests in flight.
type PreVotes = FuturesUnordered<BoxFuture<'static, PreVote>>;

/// Runs until Raft stops. `bulk` carries entries, and `urgent` votes.
pub(crate) async fn campaign_when_due<R: Runtime, P: PeerCalls>(
    inner: Weak<RaftInner<R>>,
    bulk: P,
    urgent: P,
) -> Option<()> {
    // The task holds Raft only while it works, so that its waits do not keep Raft alive.
    let raft = || inner.upgrade().map(Raft);

    let mut leadership = raft()?.0.leadership.clone();
    let mut in_flight = PreVotes::new();

    loop {
        let role = leadership.borrow_and_update().role;
        if role == RaftRole::Stopped {
            return None;
        }

        if role == RaftRole::Leader {
            in_flight.clear();
            leadership.wait_for(|now| !now.is_us()).await.ok()?;
            raft()?.0.election.lock().await.restart(R::boot_time());
            continue;
        }

        let wait = raft()?
            .request_pre_votes_if_due(&urgent, &bulk, &mut in_flight)
            .await
            .ok()?;

        tokio::select! {
            biased;
            changed = leadership.changed() => changed.ok()?,
            Some(pre_vote) = in_flight.next() => raft()?.count(pre_vote).await.ok()?,
            () = sleep::<R>(wait) => {}
        }
    }
}

impl<R: Runtime> Raft<R> {
    /// Requests pre-votes if the election timeout has expired. Returns how long to sleep.
    async fn request_pre_votes_if_due<P: PeerCalls>(
        &self,
        urgent: &P,
        bulk: &P,
        in_flight: &mut PreVotes,
    ) -> Result<Duration, Fatal<Types<R>>> {
        let time_left = self.0.election.lock().await.time_left(R::boot_time());
        if !time_left.is_zero() {
            // Hearing from a leader may shorten a timeout that had backed off.
            return Ok(time_left.min(config::lease(&self.0.tuning)));
        }

        let own = self.candidacy().await?;
        let may_campaign = own.may_campaign
            && !own.is_leader
            && !self.0.fence.stands()
            && self.0.campaign_pauses.load(Ordering::Acquire) == 0
            && self.0.integrity.may_campaign();

        let mut timer = self.0.election.lock().await;
        let Some(round) = timer.time_out(R::boot_time(), may_campaign, R::random()) else {
            return Ok(Duration::ZERO);
        };
        drop(timer);

        let next_vote = Vote::<R>::new(own.vote.leader_id.term + 1, self.0.id);
        let request = VoteRequest::<R>::new(next_vote, own.last_log_id);
        let voters = own.voters.everyone();

        for &(voter, addr) in &own.addresses {
            if voter == self.0.id || !voters.contains(&voter) {
                continue;
            }

            // On a long link the first append would otherwise wait three round trips for this
            // connection.
            bulk.connect(voter, addr);
            in_flight.push(request_pre_vote(urgent.clone(), voter, addr, round, request).boxed());
        }

        // A sole voter is its own quorum.
        self.campaign_if_granted(&own).await?;
        Ok(Duration::ZERO)
    }

    async fn count(&self, pre_vote: PreVote) -> Result<(), Fatal<Types<R>>> {
        let PreVote {
            voter,
            round,
            is_granted,
        } = pre_vote;
        assert_ne!(voter, self.0.id, "a candidate does not ask itself");

        let counts = self.0.election.lock().await.count(round, voter, is_granted);
        if !counts {
            return Ok(());
        }

        let own = self.candidacy().await?;
        self.campaign_if_granted(&own).await
    }

    async fn campaign_if_granted(&self, own: &Candidacy<R>) -> Result<(), Fatal<Types<R>>> {
        let mut timer = self.0.election.lock().await;
        let Some(granted) = timer.granted() else {
            return Ok(());
        };
        if !own
            .voters
            .has_majority(|id| id == self.0.id || granted.contains(&id))
        {
            return Ok(());
        }

        // Hearing from a leader ends the round, so an open round means that the promise is over. A
        // sole voter skips the timeout, because no other server relies on its promise.
        let began = R::boot_time();
        let is_sole_voter = own.voters.has_majority(|id| id == self.0.id);
        assert!(
            is_sole_voter || !timer.has_promised(began),
            "a campaign within the promise"
        );

        timer.forget_leader();
        self.0
            .contacts
            .campaigns(own.vote.leader_id.term + 1, began);
        self.0.core.trigger().elect(false).await?;

        // openraft answers only after it has synced its own vote.
        self.inspect_core(|_| ()).await?;
        timer.voted(began, R::boot_time(), R::random());

        Ok(())
    }
}

/// Asks one voter. A failed RPC counts as a refusal.
async fn request_pre_vote<R: Runtime, P: PeerCalls>(
    peers: P,
    voter: NodeId,
    addr: SocketAddr,
    round: u64,
    request: VoteRequest<R>,
) -> PreVote {
    let body = wire::request(voter, &request);
    let response = peers
        .call(voter, addr, method::PRE_VOTE, body, PRE_VOTE_TIMEOUT)
        .await;

    let reply = response
        .ok()
        .and_then(|body| wire::open_reply("pre-vote reply", &body).ok());
    let is_granted = reply.is_some_and(|reply| counts_as_granted(&request, &reply));

    PreVote {
        voter,
        round,
        is_granted,
    }
}

/// A voter that refuses only because it knows a later term counts as a grant. The real election then
/// teaches the candidate that term. Without this, servers with the best logs but low terms could
/// never win.
fn counts_as_granted<R: Runtime>(request: &VoteRequest<R>, reply: &VoteReply<R>) -> bool {
    let candidate = EpochPosition::of::<R>(&request.vote, request.last_log_id);
    if !candidate.may_count(EpochPosition::of::<R>(&reply.vote, reply.last_log_id)) {
        return false;
    }

    let knows_later_term = reply.vote.leader_id.term >= request.vote.leader_id.term;
    let accepts_log = reply.last_log_id <= request.last_log_id;

    reply.vote_granted || (knows_later_term && accepts_log)
}
