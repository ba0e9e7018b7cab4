//! Carries out a leadership transfer. `election/followers.rs` has its rules.

use super::config;
use super::election::{DrainPhase, ElectionDriver, ElectionEvent, FollowerReports};
use super::errors::TransferError;
use super::handle::Raft;
use super::leadership::Leadership;
use super::setup::PROPOSALS;
use super::types::{Types, Vote};
use super::wire::VoteRequest;
use muster_model::simulation::if_planted;
use muster_model::{Index, NodeId};
use muster_runtime::{Elapsed, Runtime, sleep, timeout};
use openraft::rt::watch::WatchReceiver as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Caps the measured delay, because one sample may have hit a stalled disk.
const MAX_SLOWNESS: Duration = Duration::from_secs(6);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Suspends proposals while it exists. Pauses are counted, because transfers may overlap.
struct ProposalPause<'a>(&'a AtomicU64);

impl ProposalPause<'_> {
    fn begin(pauses: &AtomicU64) -> ProposalPause<'_> {
        pauses.fetch_add(1, Ordering::AcqRel);
        ProposalPause(pauses)
    }
}

impl Drop for ProposalPause<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Tells the election machine of a transfer for as long as it exists.
struct TransferInFlight<'a, R: Runtime>(&'a ElectionDriver<R>);

impl<R: Runtime> TransferInFlight<'_, R> {
    fn begin(election: &ElectionDriver<R>) -> TransferInFlight<'_, R> {
        election.feed(ElectionEvent::TransferBegan);
        TransferInFlight(election)
    }
}

impl<R: Runtime> Drop for TransferInFlight<'_, R> {
    fn drop(&mut self) {
        // A second panic would abort the process before the first is reported.
        if !self.0.has_panicked() {
            self.0.feed(ElectionEvent::TransferEnded);
        }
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
    async fn drain_log(&self, target: Option<NodeId>) -> Option<ProposalPause<'_>> {
        if_planted!("undrained-transfer" => return None);
        self.followers().successor(target)?;

        let backlog = self.last_log_index();
        let is_caught_up = || {
            let followers = self.followers();
            followers.is_replicated(backlog, target) && followers.is_on_quorum_of_others(backlog)
        };
        self.drain_until(DrainPhase::CatchUp, is_caught_up).await;

        let pause = ProposalPause::begin(&self.0.proposal_pauses);
        let is_drained = || {
            // A proposal that is still in openraft's queue has no index yet.
            let is_idle = self.0.proposals.available_permits() == PROPOSALS;
            is_idle
                && self
                    .followers()
                    .is_replicated(self.last_log_index(), target)
        };
        self.drain_until(DrainPhase::WritePause, is_drained).await;
        Some(pause)
    }

    /// Gives up when this leader loses its quorum, or when the entries in flight are overdue.
    async fn drain_until(&self, phase: DrainPhase, is_done: impl Fn() -> bool) {
        let began = R::now();
        let mut bytes = 0;

        while !is_done() && self.leads_quorum() {
            bytes = self.bytes_in_flight().max(bytes);
            if R::now().since(began) >= phase.timeout(self.transfer_timeout(), bytes) {
                return;
            }
            sleep::<R>(DRAIN_POLL_INTERVAL).await;
        }
    }

    fn last_log_index(&self) -> Option<Index> {
        let last = self.0.core.data_metrics().borrow_watched().last_log;
        last.map(|id| id.index())
    }

    /// What this leader knows of its followers now.
    pub(super) fn followers(&self) -> FollowerReports {
        let committed = self
            .0
            .core
            .data_metrics()
            .borrow_watched()
            .cluster_committed;
        FollowerReports {
            leader: self.0.id,
            voters: self.configuration().voter_sets,
            progress: self.peers(),
            committed: committed.map(|id| id.index()),
            lease: config::lease(&self.0.tuning),
            max_silence: self.transfer_timeout(),
        }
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
        let target = self.followers().successor(target);
        let target = target.ok_or(TransferError::NoCandidate)?;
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

        let in_flight = TransferInFlight::begin(&self.0.election);
        let outcome = timeout::<R, _>(time, leadership.wait_for(moved)).await;
        drop(in_flight);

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

    /// Asks for a transfer, because this server has a problem.
    pub(super) fn offer_place(&self, reason: &'static str) {
        if self.leadership().is_us()
            && !self
                .0
                .election
                .feed(ElectionEvent::Unfit(reason))
                .is_empty()
        {
            self.transfer_in_background(reason);
        }
    }

    /// It does not drain the log, which the problem may prevent.
    pub(super) fn transfer_in_background(&self, reason: &'static str) {
        let raft = self.clone();
        drop(R::spawn(async move {
            match raft.hand_over(None).await {
                Ok(to) => tracing::warn!(%to, "transferred leadership because {reason}"),
                Err(error) => {
                    tracing::warn!(%error, "cannot transfer leadership, although {reason}")
                }
            }
        }));
    }
}
