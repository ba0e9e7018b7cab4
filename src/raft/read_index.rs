//! Gets a read index, with the proof that this server still leads (Ongaro's dissertation, section 6.4).
//!
//! A quorum says, after the read has arrived, that it has voted in no later term. Any election needs one of those
//! servers, so no other leader had acknowledged a write by then.
//!
//! The quorum is that of the committed voters. A successor has these or the next set, because a change begins only
//! after the last is applied, and the quorums of two consecutive sets intersect.
//!
//! openraft keeps one heartbeat in flight to each follower, so a proof of its own would first wait for that reply. It
//! is asked only for a lease.

use super::config::{PROOF_TIMEOUT, READ_LEASE};
use super::contacts::Contacts;
use super::errors::ReadError;
use super::handle::{OpenRaft, hint};
use super::leadership::{Leadership, RaftRole};
use super::network::LeadershipProbe;
use super::read::ReadProof;
use super::recent_proof::RecentProof;
use super::types::Vote;
use super::view::{AppliedTerm, PublishedViews};
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use muster_model::simulation::{if_planted, reached};
use muster_model::{Index, NodeId};
use muster_runtime::{Runtime, sleep, timeout, watch};
use openraft::LinearizerOption;
use openraft::errors::{ForwardReason, LinearizableReadError, RaftError};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The other voters are asked after this, plus twice the round trip to the nearest quorum.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(5);

/// Proves reads by a quorum, without a clock and without a message to openraft's core.
pub(super) struct QuorumProver<R: Runtime> {
    pub id: NodeId,
    pub core: OpenRaft<R>,
    pub probe: LeadershipProbe<R>,
    pub leadership: watch::Receiver<Leadership>,
    pub published: Arc<PublishedViews>,
    pub recent_proof: Arc<RecentProof>,
    pub contacts: Arc<Contacts>,
    pub heartbeat_interval: Duration,
}

impl<R: Runtime> QuorumProver<R> {
    /// Whether this server has taken part in a later term.
    pub(super) fn has_left(&self, term: u64) -> bool {
        let applied = self.published.term.load();
        self.recent_proof.voted_term() > term || applied.as_ref().is_some_and(|it| it.number > term)
    }

    /// The term that this server leads, once it has applied all that earlier leaders have committed.
    pub(super) fn led_term(&self) -> Option<Arc<AppliedTerm>> {
        let leadership = *self.leadership.borrow();
        let term = self.published.term.load_full()?;

        let is_current = term.number == leadership.term && !self.has_left(term.number);
        (leadership.is_us() && is_current).then_some(term)
    }

    /// The read index, if this server is a quorum by itself, or with a `follower` that has confirmed its term.
    pub(super) fn without_round(&self, follower: Option<(NodeId, u64)>) -> Option<Index> {
        let term = self.led_term()?;
        let has_confirmed = |id| id == self.id || follower == Some((id, term.number));
        term.voters
            .has_majority(has_confirmed)
            .then_some(term.index)
    }

    /// The read index, once a quorum has answered requests that are sent after this is first polled.
    pub(super) async fn by_round(self: Arc<Self>) -> ReadProof {
        if_planted!("leased-proof" => return by_lease::<R>(&self.core, READ_LEASE).await);

        let mut leadership = self.leadership.clone();
        let began = *leadership.borrow();
        if !began.is_us() {
            return Err(refusal_of(began));
        }

        let proving = async {
            let term = self.await_led_term().await;
            let confirming = timeout::<R, _>(PROOF_TIMEOUT, self.confirm(&term));
            let is_confirmed = confirming.await.unwrap_or(false);
            is_confirmed.then_some(term.index)
        };
        tokio::select! {
            biased;
            index = proving => index.ok_or(ReadError::Unsettled),
            _ = leadership.wait_for(|now| now.term != began.term || !now.is_us()) => Err(ReadError::Unsettled),
        }
    }

    async fn await_led_term(&self) -> Arc<AppliedTerm> {
        if let Some(term) = self.led_term() {
            return term;
        }

        let mut applied = self.published.applied();
        loop {
            if let Some(term) = self.led_term() {
                return term;
            }
            _ = applied.changed().await;
        }
    }

    /// Asks the nearest quorum, and the other voters if that is slow or refuses.
    async fn confirm(&self, term: &AppliedTerm) -> bool {
        let vote = Vote::<R>::new_committed(term.number, self.id);
        let ask = |(_, id): (Duration, NodeId)| {
            let reply = self.probe.is_followed_by(id, term.addresses[&id], vote);
            reply.map(move |is_following| is_following.then_some(id))
        };
        let is_quorum = |ids: &BTreeSet<NodeId>| term.voters.has_majority(|id| ids.contains(&id));

        let mut unasked = self.nearest_first(term).into_iter();
        let mut replies = FuturesUnordered::new();
        let mut asked = BTreeSet::from([self.id]);
        let mut round_trip = Duration::ZERO;
        while !is_quorum(&asked)
            && let Some((delay, id)) = unasked.next()
        {
            replies.push(ask((delay, id)));
            asked.insert(id);
            round_trip = delay;
        }

        let mut hedge = pin!(sleep::<R>(
            MIN_HEDGE_DELAY + 2 * round_trip.min(PROOF_TIMEOUT / 8)
        ));
        let mut following = BTreeSet::from([self.id]);
        while !is_quorum(&following) {
            let confirmed_by = tokio::select! {
                biased;
                reply = replies.next() => match reply {
                    Some(confirmed_by) => confirmed_by,
                    None => return false,
                },
                () = &mut hedge, if unasked.len() > 0 => None,
            };

            match confirmed_by {
                Some(id) => _ = following.insert(id),
                None => {
                    reached("hedged-proof", unasked.len() > 0);
                    replies.extend(unasked.by_ref().map(ask));
                }
            }
        }
        true
    }

    /// The other voters, by how long each is expected to take.
    fn nearest_first(&self, term: &AppliedTerm) -> Vec<(Duration, NodeId)> {
        let now = R::boot_time();
        let contacts = self.contacts.of(term.number, now);
        let delay_of = |id: NodeId| match contacts.followers.get(&id) {
            Some(contact) => {
                let overdue = now
                    .since(contact.at)
                    .saturating_sub(self.heartbeat_interval);
                contact.round_trip + overdue
            }
            None => PROOF_TIMEOUT,
        };

        let others = term
            .voters
            .everyone()
            .into_iter()
            .filter(|id| *id != self.id);
        let mut voters = Vec::from_iter(others.map(|id| (delay_of(id), id)));
        voters.sort_unstable();
        voters
    }
}

fn refusal_of(leadership: Leadership) -> ReadError {
    match leadership.role {
        RaftRole::Stopped => ReadError::Stopped("it was shut down, or its disk failed".to_owned()),
        _ => ReadError::NotLeader {
            leader: leadership.leader,
        },
    }
}

/// A read index under a lease: a quorum has answered a request that was sent at most `age` ago.
pub(super) async fn by_lease<R: Runtime>(core: &OpenRaft<R>, age: Duration) -> ReadProof {
    let option = LinearizerOption::new(Some(age), true).with_wait_timeout(PROOF_TIMEOUT);

    match core.get_read_linearizer(option).await {
        Ok(linearizer) => Ok(linearizer.read_log_id().index()),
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
