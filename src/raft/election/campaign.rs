//! The task that runs the election timer, requests pre-votes, and has openraft campaign.

use super::driver::Candidacy;
use super::machine::{ElectionAction, ElectionEvent};
use crate::handle::{Raft, RaftInner};
use crate::integrity::LogPoint;
use crate::leadership::RaftRole;
use crate::network::PeerCalls;
use crate::peers_file::recovery_behind;
use crate::replica::{LogPosition, ReplicaEvent};
use crate::types::{Types, Vote};
use crate::wire::{self, VoteReply, VoteRequest};
use crate::{config, method};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use muster_model::simulation::if_planted;
use muster_model::{Machine, NodeId};
use muster_runtime::{Runtime, sleep};
use openraft::errors::Fatal;
use std::net::SocketAddr;
use std::sync::Weak;
use std::time::Duration;

/// How long a pre-vote response counts. Rounds overlap, so this may be much longer than an election
/// timeout.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_secs(6);

/// The pre-vote requests in flight.
type PreVotes = FuturesUnordered<BoxFuture<'static, ElectionEvent>>;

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
            raft()?
                .0
                .election
                .feed_in_turn(ElectionEvent::Deposed)
                .await;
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
        let election = &self.0.election;
        let time_left = election.in_turn(|machine| {
            let now = R::boot_time();
            machine.handle_timeout(now);
            while machine.poll_output().is_some() {}
            machine.poll_timeout().map(|due| due.at.since(now))
        });
        if let Some(time_left) = time_left.await {
            // Hearing from a leader may shorten a timeout that had backed off.
            return Ok(time_left.min(config::lease(&self.0.tuning)));
        }

        let own = self.candidacy().await?;
        let position = LogPosition::of::<R>(&own.vote, own.last_log_id);
        let replica = &self.0.replica;
        let recovery = recovery_behind(&own.voters);
        let may_campaign = own.is_voter
            && !own.is_leader
            && replica.check_campaign(position).is_ok()
            && replica.step(|it| it.check_voters(recovery)).is_ok();

        let actions = {
            let _turn = election.turn.lock().await;
            election.feed(ElectionEvent::Candidacy {
                may_campaign,
                random: R::random(),
            })
        };
        for action in actions {
            match action {
                ElectionAction::RequestPreVotes { round } => {
                    self.request_pre_votes(&own, round, (urgent, bulk), in_flight);
                }
                ElectionAction::CheckVoters => self.campaign_if_granted(&own).await?,
                other => unreachable!("{other:?} after an election timeout"),
            }
        }
        Ok(Duration::ZERO)
    }

    fn request_pre_votes<P: PeerCalls>(
        &self,
        own: &Candidacy<R>,
        round: u64,
        (urgent, bulk): (&P, &P),
        in_flight: &mut PreVotes,
    ) {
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
    }

    async fn count(&self, pre_vote: ElectionEvent) -> Result<(), Fatal<Types<R>>> {
        if self.0.election.feed_in_turn(pre_vote).await != [ElectionAction::CheckVoters] {
            return Ok(());
        }

        let own = self.candidacy().await?;
        self.campaign_if_granted(&own).await
    }

    async fn campaign_if_granted(&self, own: &Candidacy<R>) -> Result<(), Fatal<Types<R>>> {
        let election = &self.0.election;
        let _turn = election.turn.lock().await;
        if election.feed(ElectionEvent::Voters(own.voters.clone())) != [ElectionAction::Campaign] {
            return Ok(());
        }

        let position = LogPosition::of::<R>(&own.vote, own.last_log_id);
        self.0.replica.feed(ReplicaEvent::PreVotesWon {
            committed: own.committed.map(LogPoint::of::<R>),
            own: position,
        });
        if self.0.replica.check_campaign(position).is_err() {
            return Ok(());
        }

        let began = R::boot_time();
        self.0
            .contacts
            .campaigns(own.vote.leader_id.term + 1, began);
        self.0.core.trigger().elect(false).await?;

        // openraft answers only after it has synced its own vote.
        self.inspect_core(|_| ()).await?;
        let random = R::random();
        election.feed(ElectionEvent::Voted { began, random });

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
) -> ElectionEvent {
    let body = wire::request(voter, &request);
    let response = peers
        .call(voter, addr, method::PRE_VOTE, body, PRE_VOTE_TIMEOUT)
        .await;

    let reply = response
        .ok()
        .and_then(|body| wire::open_reply("pre-vote reply", &body).ok());
    let is_granted = reply.is_some_and(|reply| counts_as_granted(&request, &reply));

    ElectionEvent::PreVote {
        voter,
        round,
        is_granted,
    }
}

/// A voter that refuses only because it knows a later term counts as a grant. The real election then
/// teaches the candidate that term. Without this, servers with the best logs but low terms could
/// never win.
fn counts_as_granted<R: Runtime>(request: &VoteRequest<R>, reply: &VoteReply<R>) -> bool {
    // Only servers that have applied a recovery's file elect its first leader.
    let candidate = LogPosition::of::<R>(&request.vote, request.last_log_id);
    let voter = LogPosition::of::<R>(&reply.vote, reply.last_log_id);
    if candidate.is_between_epochs() && !voter.is_between_epochs() {
        return false;
    }

    let knows_later_term = reply.vote.leader_id.term >= request.vote.leader_id.term;
    let accepts_log = reply.last_log_id <= request.last_log_id;

    if_planted!("uncounted-later-term" => return reply.vote_granted);
    reply.vote_granted || (knows_later_term && accepts_log)
}
