//! Handing leadership over.

use super::config;
use super::errors::TransferError;
use super::handle::Raft;
use super::leadership::Leadership;
use super::types::{Types, Vote};
use crate::model::{Instant, NodeId};
use crate::runtime::{Elapsed, Runtime, timeout};
use openraft::raft::VoteRequest;
use openraft::rt::watch::WatchReceiver as _;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A leader without disk space offers its place at most this often: its successor may have none either.
const OFFER_PAUSE: Duration = Duration::from_secs(10);
/// One measurement may have met a stalled disk.
const MAX_SLOWNESS: Duration = Duration::from_secs(6);

impl<R: Runtime> Raft<R> {
    /// Hands leadership to `target`, or to the voter that holds the most of the log. Returns who leads then.
    ///
    /// From the offer on this server takes no proposals. openraft never takes back an offer that came to nothing, so
    /// after twice the longest election timeout, or more where links or disks are slow, this server gives its
    /// leadership up and the voters elect, this one among them. It does so even if the caller has given up by then.
    pub async fn transfer_leadership(&self, target: Option<NodeId>) -> Result<NodeId, TransferError> {
        let raft = self.clone();
        let handing_over = R::spawn(async move { raft.hand_over(target).await });
        handing_over.await.unwrap_or_else(|e| Err(TransferError::Stopped(e.to_string())))
    }

    async fn hand_over(&self, target: Option<NodeId>) -> Result<NodeId, TransferError> {
        let before = self.leadership();
        if !before.is_us() {
            return Err(TransferError::NotLeader { leader: before.leader });
        }
        let target = self.successor(target).ok_or(TransferError::NoCandidate)?;
        let stopped = |e: &dyn std::fmt::Display| TransferError::Stopped(e.to_string());
        let time = config::lease(&self.0.tuning) * 2 + self.slowness();
        self.0.core.trigger().transfer_leader(target).await.map_err(|e| stopped(&e))?;
        let moved = |now: &Leadership| now.term > before.term && now.leader.is_some();
        let mut leadership = self.watch_leadership();
        match timeout::<R, _>(time, leadership.wait_for(moved)).await {
            Ok(Ok(Leadership { leader: Some(leader), .. })) if leader.id == target => Ok(target),
            Ok(Ok(Leadership { leader: Some(leader), .. })) if leader.id != self.0.id => Ok(leader.id),
            Ok(Ok(_)) => Err(TransferError::TimedOut { target }),
            Ok(Err(_)) => Err(TransferError::Stopped("it stopped while handing over".to_owned())),
            Err(Elapsed) => {
                tracing::warn!(term = before.term, %target, "leadership transfer timed out; abandoning it");
                self.step_down(before, target).await.map_err(|e| stopped(&e))?;
                Err(TransferError::TimedOut { target })
            }
        }
    }

    /// What a round of votes or a commit may take beyond what it does on a LAN, as far as this leader has measured.
    pub(super) fn slowness(&self) -> Duration {
        let contacts = self.0.contacts.of(self.leadership().term, R::boot_time());
        let round_trip = contacts.followers.values().map(|contact| contact.round_trip).max().unwrap_or_default();
        (round_trip * 4).max(contacts.election_took * 3).min(MAX_SLOWNESS)
    }

    /// Leaves the leadership of the term `before`.
    ///
    /// openraft has no call for that, so it does what `target` could have made it do: it gives `target` its vote in the
    /// next term. Had `target` asked, the vote would be its due; as it has not, nobody counts it, and the term stays
    /// empty or goes to `target`.
    pub(super) async fn step_down(&self, before: Leadership, target: NodeId) -> Result<(), openraft::errors::RaftError<Types<R>>> {
        let now = self.leadership();
        if !now.is_us() || now.term != before.term {
            return Ok(());
        }
        let last_log_id = self.0.core.data_metrics().borrow_watched().last_log;
        let vote = Vote::<R>::new(before.term + 1, target);
        let ask = VoteRequest::<Types<R>> { vote, last_log_id, leadership_transfer: true };
        self.0.recent_proof.revoke();
        self.0.core.vote(ask).await.map(|_| ())
    }

    /// `wanted` if it is another voter; without a wish the one that holds the most of the log.
    pub(super) fn successor(&self, wanted: Option<NodeId>) -> Option<NodeId> {
        // Not one whose vote is being taken away: it would have to hand over again.
        let mut others = self.configuration().voter_sets.newest();
        others.remove(&self.0.id);
        if let Some(wanted) = wanted {
            return others.contains(&wanted).then_some(wanted);
        }
        let metrics = self.0.core.data_metrics();
        let metrics = metrics.borrow_watched();
        let matched = |id: &NodeId| metrics.replication.as_ref().and_then(|all| all.get(id)?.as_ref().map(|at| at.index()));
        // The first of those that hold as much.
        others.into_iter().rev().max_by_key(matched)
    }

    /// Offers leadership to another server, in the background, because this one has no room for proposals.
    pub(super) fn offer_place(&self) {
        let now = R::now();
        let last = self.0.offered.load(Ordering::Relaxed);
        let too_soon = last != 0 && now.since(Instant::from_nanos(last)) < OFFER_PAUSE;
        if too_soon || !self.leadership().is_us() {
            return;
        }
        if self.0.offered.compare_exchange(last, now.as_nanos(), Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            let raft = self.clone();
            drop(R::spawn(async move {
                match raft.transfer_leadership(None).await {
                    Ok(to) => tracing::warn!(%to, "transferred leadership because the disk is full"),
                    Err(e) => tracing::warn!(error = %e, "no space left for the log, and no server to transfer leadership to"),
                }
            }));
        }
    }
}
