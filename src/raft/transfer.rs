//! Leadership transfer.
//!
//! Once openraft has announced a transfer, the successor waits only an election timeout for the entries that it lacks.
//! A large one takes longer on a narrow link, so the transfer would fail and the next leader would discard that write.
//! A planned transfer therefore drains the log first, in two phases:
//!
//! 1. It waits for the present entries and accepts new proposals, so that no write spends its hold timeout meanwhile.
//!    They must also reach a quorum without this server, which usually stops next. Otherwise nothing would commit until
//!    the successor had sent them again.
//! 2. It refuses proposals and waits for those that came since, so that it also ends under constant load.

use super::config;
use super::errors::TransferError;
use super::handle::Raft;
use super::leadership::Leadership;
use super::setup::PROPOSALS;
use super::types::{Types, Vote};
use super::wire::VoteRequest;
use muster_model::simulation::if_planted;
use muster_model::{Index, Instant, NodeId};
use muster_rpc::transfer_time;
use muster_runtime::{Elapsed, Runtime, sleep, timeout};

use openraft::rt::watch::WatchReceiver as _;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The minimum interval between automatic transfers, because the successor may have the same problem.
pub(super) const OFFER_PAUSE: Duration = Duration::from_secs(10);
/// Caps the measured delay, because one sample may have hit a stalled disk.
const MAX_SLOWNESS: Duration = Duration::from_secs(6);

/// The limit of a drain's first phase.
const MAX_CATCH_UP: Duration = Duration::from_secs(7);
/// The limit of its second phase: enough for the largest value at 1 Mbit/s, and below the default `rpc_hold_timeout`.
const MAX_WRITE_PAUSE: Duration = Duration::from_secs(5);
/// The longest that a transfer waits for the writes in flight.
pub const MAX_LOG_DRAIN: Duration = MAX_CATCH_UP.saturating_add(MAX_WRITE_PAUSE);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Suspends proposals or campaigns while it exists. Pauses are counted, because transfers may overlap.
struct TransferPause<'a>(&'a AtomicU64);

impl TransferPause<'_> {
    fn begin(pauses: &AtomicU64) -> TransferPause<'_> {
        pauses.fetch_add(1, Ordering::AcqRel);
        TransferPause(pauses)
    }
}

impl Drop for TransferPause<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl<R: Runtime> Raft<R> {
    /// Transfers leadership to `target`, or to the most up-to-date voter. Returns the new leader.
    ///
    /// This server first waits for the writes in flight, and refuses proposals from then on. openraft ends a failed
    /// transfer only by its election timer, which is off. So after twice the longest election timeout (more with slow
    /// links or disks) this server steps down, and all voters hold an election, even if the caller has given up.
    pub async fn transfer_leadership(
        &self,
        target: Option<NodeId>,
    ) -> Result<NodeId, TransferError> {
        let raft = self.clone();
        let handing_over = R::spawn(async move {
            let _pause = raft.drain_log(target).await;
            raft.hand_over(target).await
        });
        handing_over
            .await
            .unwrap_or_else(|e| Err(TransferError::Stopped(e.to_string())))
    }

    /// Waits until the log is committed and the successor has all of it. It stays so while the result lives.
    async fn drain_log(&self, target: Option<NodeId>) -> Option<TransferPause<'_>> {
        if_planted!("undrained-transfer" => return None);
        self.successor(target)?;

        let backlog = self.last_log_index();
        let is_caught_up =
            || self.is_replicated(backlog, target) && self.is_on_quorum_of_others(backlog);
        self.drain_until(MAX_CATCH_UP, is_caught_up).await;

        let pause = TransferPause::begin(&self.0.proposal_pauses);
        let is_drained = || {
            // A proposal that is still in openraft's queue has no index yet.
            let is_idle = self.0.proposals.available_permits() == PROPOSALS;
            is_idle && self.is_replicated(self.last_log_index(), target)
        };
        self.drain_until(MAX_WRITE_PAUSE, is_drained).await;
        Some(pause)
    }

    /// Gives up when this leader loses its quorum, or when the entries in flight are overdue.
    async fn drain_until(&self, max: Duration, is_done: impl Fn() -> bool) {
        let began = R::now();
        let mut bytes = 0;

        while !is_done() && self.leads_quorum() {
            bytes = self.bytes_in_flight().max(bytes);
            let allowed = self.transfer_timeout() + transfer_time(bytes);
            if R::now().since(began) >= allowed.min(max) {
                return;
            }
            sleep::<R>(DRAIN_POLL_INTERVAL).await;
        }
    }

    fn last_log_index(&self) -> Option<Index> {
        let last = self.0.core.data_metrics().borrow_watched().last_log;
        last.map(|id| id.index())
    }

    /// Whether `index` is committed, and the successor has it or is silent.
    fn is_replicated(&self, index: Option<Index>, target: Option<NodeId>) -> bool {
        let committed = self
            .0
            .core
            .data_metrics()
            .borrow_watched()
            .cluster_committed;
        if committed.map(|id| id.index()) < index {
            return false;
        }

        self.successor(target)
            .is_none_or(|id| !self.catching_up_to(index).contains(&id))
    }

    /// Whether a quorum of the other voters has `index`, or all of them that can get it.
    fn is_on_quorum_of_others(&self, index: Option<Index>) -> bool {
        let voters = self.configuration().voter_sets;
        let peers = self.peers();

        voters.has_majority(|id| peers.get(&id).is_some_and(|peer| peer.matched >= index))
            || voters.everyone().is_disjoint(&self.catching_up_to(index))
    }

    /// The followers that lack `index`, except the silent ones. Waiting for those would not help.
    fn catching_up_to(&self, index: Option<Index>) -> BTreeSet<NodeId> {
        let max_silence = self.transfer_timeout();
        let mut peers = self.peers();
        peers.retain(|_, peer| {
            peer.matched < index && peer.last_contact.is_some_and(|it| it <= max_silence)
        });
        peers.into_keys().collect()
    }

    pub(super) fn transfer_timeout(&self) -> Duration {
        config::lease(&self.0.tuning) * 2 + self.slowness()
    }

    async fn hand_over(&self, target: Option<NodeId>) -> Result<NodeId, TransferError> {
        let before = self.leadership();
        if !before.is_us() {
            return Err(TransferError::NotLeader {
                leader: before.leader,
            });
        }
        let target = self.successor(target).ok_or(TransferError::NoCandidate)?;
        let stopped = |e: &dyn std::fmt::Display| TransferError::Stopped(e.to_string());
        let time = self.transfer_timeout();
        self.0
            .core
            .trigger()
            .transfer_leader(target)
            .await
            .map_err(|e| stopped(&e))?;
        let moved = |now: &Leadership| now.term > before.term && now.leader.is_some();
        let mut leadership = self.watch_leadership();

        // On a long link the successor dials for longer than an election timeout. This server is already connected
        // to every voter, and would win its leadership back.
        let abstention = TransferPause::begin(&self.0.campaign_pauses);
        let outcome = timeout::<R, _>(time, leadership.wait_for(moved)).await;
        drop(abstention);

        match outcome {
            Ok(Ok(Leadership {
                leader: Some(leader),
                ..
            })) if leader.id == target => Ok(target),
            Ok(Ok(Leadership {
                leader: Some(leader),
                ..
            })) if leader.id != self.0.id => Ok(leader.id),
            Ok(Ok(_)) => Err(TransferError::TimedOut { target }),
            Ok(Err(_)) => Err(TransferError::Stopped(
                "it stopped while handing over".to_owned(),
            )),
            Err(Elapsed) => {
                tracing::warn!(term = before.term, %target, "leadership transfer timed out; stepping down");
                self.step_down(before, target)
                    .await
                    .map_err(|e| stopped(&e))?;
                Err(TransferError::TimedOut { target })
            }
        }
    }

    /// How much longer than on a LAN an election round or a commit may take, by this leader's measurements.
    pub(super) fn slowness(&self) -> Duration {
        let contacts = self.0.contacts.of(self.leadership().term, R::boot_time());
        let round_trip = contacts
            .followers
            .values()
            .map(|contact| contact.round_trip)
            .max()
            .unwrap_or_default();
        (round_trip * 4)
            .max(contacts.election_took * 3)
            .min(MAX_SLOWNESS)
    }

    /// Steps down from the term `before`.
    ///
    /// openraft has no API for that, so this server grants `target` its vote in the next term, as it would on request.
    /// Since `target` did not ask, nobody counts the vote, and that term has no leader or `target` as its leader.
    pub(super) async fn step_down(
        &self,
        before: Leadership,
        target: NodeId,
    ) -> Result<(), openraft::errors::RaftError<Types<R>>> {
        assert_ne!(target, self.0.id, "a vote for itself would not depose it");

        let now = self.leadership();
        if !now.is_us() || now.term != before.term {
            return Ok(());
        }
        let last_log_id = self.0.core.data_metrics().borrow_watched().last_log;
        let current = Vote::<R>::new_committed(before.term, self.0.id);
        let vote = Vote::<R>::new(before.term + 1, target);
        let request = VoteRequest::<R>::new(vote, last_log_id);

        self.0.recent_proof.revoke();
        self.0.core.vote(request.into_openraft(current)).await?;
        Ok(())
    }

    /// `wanted` if it is another voter. By default, the most up-to-date voter.
    pub(super) fn successor(&self, wanted: Option<NodeId>) -> Option<NodeId> {
        // Skips a voter that is being demoted, which would have to transfer again.
        let mut others = self.configuration().voter_sets.newest();
        others.remove(&self.0.id);
        if let Some(wanted) = wanted {
            return others.contains(&wanted).then_some(wanted);
        }
        self.fittest_of(&others)
    }

    /// The follower among `candidates` that could lead soonest.
    pub(super) fn fittest_of(&self, candidates: &BTreeSet<NodeId>) -> Option<NodeId> {
        let peers = self.peers();
        let max_silence = config::lease(&self.0.tuning);
        let fitness = |id: &NodeId| {
            let peer = peers.get(id)?;
            let is_heard = peer.last_contact.is_some_and(|it| it < max_silence);
            Some((!peer.is_impaired, peer.matched, is_heard))
        };
        // On a tie, the first.
        candidates.iter().copied().rev().max_by_key(fitness)
    }

    /// Whether this server has begun an automatic transfer within `time`.
    pub(super) fn has_offered_within(&self, time: Duration) -> bool {
        let last = self.0.offered.load(Ordering::Relaxed);
        last != 0 && R::now().since(Instant::from_nanos(last)) < time
    }

    /// Transfers leadership in the background, because this server has a problem. That may keep its log from draining.
    pub(super) fn offer_place(&self, reason: &'static str) {
        let now = R::now();
        let last = self.0.offered.load(Ordering::Relaxed);
        if self.has_offered_within(OFFER_PAUSE) || !self.leadership().is_us() {
            return;
        }
        if self
            .0
            .offered
            .compare_exchange(last, now.as_nanos(), Ordering::Relaxed, Ordering::Relaxed)
            .is_ok()
        {
            let raft = self.clone();
            drop(R::spawn(async move {
                match raft.hand_over(None).await {
                    Ok(to) => {
                        tracing::warn!(%to, "transferred leadership because {reason}")
                    }
                    Err(e) => {
                        tracing::warn!(error = %e, "cannot transfer leadership, although {reason}")
                    }
                }
            }));
        }
    }
}
