//! The task that requests pre-votes after the election timeout, and campaigns when a quorum grants them.

use super::Candidacy;
use crate::model::NodeId;
use crate::raft::handle::{Raft, RaftInner};
use crate::raft::leadership::RaftRole;
use crate::raft::network::PeerCalls;
use crate::raft::types::{Types, Vote};
use crate::raft::{config, method, wire};
use crate::runtime::{Runtime, sleep};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::errors::Fatal;
use openraft::raft::{VoteRequest, VoteResponse};
use std::sync::Weak;
use std::time::Duration;

/// How long a pre-vote response counts. Rounds overlap, so this may be much longer than an election timeout.
const PRE_VOTE_TIMEOUT: Duration = Duration::from_secs(6);

/// A voter, the round in which it was asked, and whether it granted the pre-vote.
type PreVote = (NodeId, u64, bool);
type PreVotes = FuturesUnordered<BoxFuture<'static, PreVote>>;

/// Runs until Raft stops. `peers` are the connections for votes and for entries.
pub(in crate::raft) async fn campaign_when_due<R: Runtime, P: PeerCalls>(
    inner: Weak<RaftInner<R>>,
    peers: (P, P),
) -> Option<()> {
    let (mut leadership, mut answers) = (inner.upgrade()?.leadership.clone(), PreVotes::new());
    loop {
        let role = leadership.borrow_and_update().role;
        if role == RaftRole::Leader {
            answers.clear();
            leadership.wait_for(|now| !now.is_us()).await.ok()?;
            inner
                .upgrade()?
                .election
                .lock()
                .await
                .restart(R::boot_time());
            continue;
        }
        let wait = Raft(inner.upgrade().filter(|_| role != RaftRole::Stopped)?)
            .ask_if_due(&peers, &mut answers)
            .await
            .ok()?;
        tokio::select! {
            biased;
            changed = leadership.changed() => changed.ok()?,
            Some(answer) = answers.next() => Raft(inner.upgrade()?).count(answer).await.ok()?,
            () = sleep::<R>(wait) => {}
        }
    }
}

impl<R: Runtime> Raft<R> {
    /// Requests pre-votes if the timeout has expired. Returns how long to sleep.
    async fn ask_if_due<P: PeerCalls>(
        &self,
        (peers, bulk): &(P, P),
        answers: &mut PreVotes,
    ) -> Result<Duration, Fatal<Types<R>>> {
        let left = self.0.election.lock().await.time_left(R::boot_time());
        if !left.is_zero() {
            // Hearing from a leader may shorten a timeout that had backed off.
            return Ok(left.min(config::lease(&self.0.tuning)));
        }
        let own = self.candidacy().await?;
        let is_allowed = own.may_campaign && !own.leads && !self.0.fence.stands();
        let Some(round) =
            self.0
                .election
                .lock()
                .await
                .time_out(R::boot_time(), is_allowed, R::random())
        else {
            return Ok(Duration::ZERO);
        };
        let ask = VoteRequest::<Types<R>>::new(
            Vote::<R>::new(own.vote.leader_id.term + 1, self.0.id),
            own.last_log_id,
        );
        for (id, addr) in own
            .addresses
            .iter()
            .copied()
            .filter(|(id, _)| *id != self.0.id && own.voters.everyone().contains(id))
        {
            // On a long link the first append would otherwise wait three round trips for this connection.
            bulk.connect(id, addr);
            let (peers, ask) = (peers.clone(), ask.clone());
            let answer = async move {
                let reply = peers
                    .call(
                        id,
                        addr,
                        method::PRE_VOTE,
                        wire::request(id, &ask),
                        PRE_VOTE_TIMEOUT,
                    )
                    .await
                    .ok();
                let reply = reply.and_then(|body| wire::open_reply("pre-vote reply", &body).ok());
                (
                    id,
                    round,
                    reply.is_some_and(|reply| counts_as_granted::<R>(&ask, &reply)),
                )
            };
            answers.push(answer.boxed());
        }
        self.campaign_if_granted(&own)
            .await
            .map(|()| Duration::ZERO)
    }

    async fn count(&self, (voter, round, is_granted): PreVote) -> Result<(), Fatal<Types<R>>> {
        if !self.0.election.lock().await.count(round, voter, is_granted) {
            return Ok(());
        }
        self.campaign_if_granted(&self.candidacy().await?).await
    }

    async fn campaign_if_granted(&self, own: &Candidacy<R>) -> Result<(), Fatal<Types<R>>> {
        let mut timer = self.0.election.lock().await;
        // Hearing from a leader ends the round, so campaigning here breaks no promise.
        if !timer.granted().is_some_and(|granted| {
            own.voters
                .has_majority(|id| id == self.0.id || granted.contains(&id))
        }) {
            return Ok(());
        }
        timer.forget_leader();
        let began = R::boot_time();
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

/// A voter that refuses only because it knows a later term counts as a grant. The real election then teaches the
/// candidate that term. Without this, servers with the best logs but low terms could never win.
fn counts_as_granted<R: Runtime>(
    ask: &VoteRequest<Types<R>>,
    reply: &VoteResponse<Types<R>>,
) -> bool {
    reply.vote_granted
        || reply.vote.leader_id.term >= ask.vote.leader_id.term
            && reply.last_log_id <= ask.last_log_id
}
