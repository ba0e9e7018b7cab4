//! Leadership transfer.

use super::config;
use super::errors::TransferError;
use super::handle::Raft;
use super::leadership::Leadership;
use super::types::{Types, Vote};
use super::wire::VoteRequest;
use crate::model::{Instant, NodeId};
use crate::runtime::{Elapsed, Runtime, timeout};

use openraft::rt::watch::WatchReceiver as _;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The minimum interval between automatic transfers, because the successor may have the same problem.
const OFFER_PAUSE: Duration = Duration::from_secs(10);
/// Caps the measured delay, because one sample may have hit a stalled disk.
const MAX_SLOWNESS: Duration = Duration::from_secs(6);

impl<R: Runtime> Raft<R> {
    /// Transfers leadership to `target`, or to the most up-to-date voter. Returns the new leader.
    ///
    /// This server refuses proposals from then on. openraft never cancels a failed transfer, so after twice the longest
    /// election timeout (more with slow links or disks) this server steps down, and all voters hold an election. That
    /// happens even if the caller has given up.
    pub async fn transfer_leadership(
        &self,
        target: Option<NodeId>,
    ) -> Result<NodeId, TransferError> {
        let raft = self.clone();
        let handing_over = R::spawn(async move { raft.hand_over(target).await });
        handing_over
            .await
            .unwrap_or_else(|e| Err(TransferError::Stopped(e.to_string())))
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
        let time = config::lease(&self.0.tuning) * 2 + self.slowness();
        self.0
            .core
            .trigger()
            .transfer_leader(target)
            .await
            .map_err(|e| stopped(&e))?;
        let moved = |now: &Leadership| now.term > before.term && now.leader.is_some();
        let mut leadership = self.watch_leadership();
        match timeout::<R, _>(time, leadership.wait_for(moved)).await {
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
        let vote = Vote::<R>::new(before.term + 1, target);
        let request = VoteRequest::<R>::new(vote, last_log_id);

        self.0.recent_proof.revoke();
        self.0.core.vote(request.into_openraft()).await?;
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

        let peers = self.peers();
        let fitness = |id: &NodeId| peers.get(id).map(|peer| (!peer.is_impaired, peer.matched));
        // On a tie, the first.
        others.into_iter().rev().max_by_key(fitness)
    }

    /// Transfers leadership in the background, because this server has a problem.
    pub(super) fn offer_place(&self, reason: &'static str) {
        let now = R::now();
        let last = self.0.offered.load(Ordering::Relaxed);
        let too_soon = last != 0 && now.since(Instant::from_nanos(last)) < OFFER_PAUSE;
        if too_soon || !self.leadership().is_us() {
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
                match raft.transfer_leadership(None).await {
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
