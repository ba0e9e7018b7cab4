//! Keeps leadership away from quarantined servers.
//!
//! A quarantine ends by a comparison, and a leader makes its first one seconds after its election. If it passed
//! leadership on before that, and its successor did the same, no quarantine would ever end. So a leader asks who is
//! quarantined before it transfers, and stays if no other server could do better.

use super::comparison::POLL_INTERVAL;
use super::messages::IntegrityRequest;
use crate::election::pause_after_transfer;
use crate::handle::{Raft, RaftInner};
use futures_util::future::join_all;
use muster_model::NodeId;
use muster_runtime::{Runtime, sleep, timeout};
use std::sync::Weak;
use std::time::Duration;

/// Runs beside the repair, because a server may be elected during a long download.
pub(super) async fn transfer_while_diverged<R: Runtime>(inner: Weak<RaftInner<R>>) -> Option<()> {
    let integrity = inner.upgrade()?.integrity.clone();
    let mut leadership = inner.upgrade()?.leadership.clone();

    loop {
        if integrity.replica.standing().diverged.is_none() {
            integrity.divergence_found.notified().await;
            continue;
        }
        if !leadership.borrow_and_update().is_us() {
            leadership.changed().await.ok()?;
            continue;
        }

        let pause = Raft(inner.upgrade()?).transfer_to_healthy_voter().await;
        sleep::<R>(pause).await;
    }
}

impl<R: Runtime> Raft<R> {
    /// On the leader: learns which followers are quarantined, without waiting for a comparison.
    pub(crate) async fn poll_quarantines(&self) {
        let followers = self.peers().into_keys();
        join_all(followers.map(|id| self.poll_quarantine(id))).await;
    }

    /// Whether `follower` is quarantined. `None` if it does not answer.
    async fn poll_quarantine(&self, follower: NodeId) -> Option<bool> {
        let request = self.ask::<bool>(follower, IntegrityRequest::IsQuarantined);
        let reply = timeout::<R, _>(self.transfer_timeout(), request).await;
        let is_quarantined = reply.ok()?.ok()?;

        if is_quarantined {
            self.0.integrity.notes().quarantined.insert(follower);
        }
        Some(is_quarantined)
    }

    /// Returns how long to wait before another attempt.
    async fn transfer_to_healthy_voter(&self) -> Duration {
        let Some(successor) = self.healthy_successor().await else {
            return POLL_INTERVAL;
        };
        if !self.is_quarantined() || !self.leadership().is_us() {
            return Duration::ZERO;
        }

        let outcome = self.transfer_leadership(Some(successor)).await;
        if let Err(error) = &outcome {
            tracing::warn!(%error, "cannot give up leadership, although this server's state differs");
        }
        pause_after_transfer(successor, outcome.ok())
    }

    async fn healthy_successor(&self) -> Option<NodeId> {
        let mut candidates = self.configuration().voter_sets.newest();
        candidates.remove(&self.0.id);

        loop {
            let candidate = self.followers().fittest_of(&candidates)?;
            if self.poll_quarantine(candidate).await == Some(false) {
                return Some(candidate);
            }
            candidates.remove(&candidate);
        }
    }
}
