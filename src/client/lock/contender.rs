//! The requests of `muster lock` and its guard without their processes, for the simulator.

use super::claim::{LockClaim, SessionWaitEnd, release_abandoned};
use super::roster::ContenderRole;
use super::session::{EndBehavior, LockSession};
use super::terms::{HoldTerms, MONITOR_RETRY};
use crate::remote::{AgentTransport, RemoteAgent};
use muster_runtime::Runtime;
use std::time::Duration;

/// A session that competes for a lock. It is not renewed.
pub struct LockContender<T> {
    claim: LockClaim<T>,
    limit: u64,
}

impl<T: AgentTransport> LockContender<T> {
    /// Creates a session for the lock below `prefix` with `limit` holders.
    pub async fn create(
        transport: T,
        prefix: &str,
        limit: u64,
        ttl: Duration,
        lock_delay: Duration,
    ) -> Result<Self, String> {
        let agent = RemoteAgent::new(transport, Vec::new(), None);
        let terms = HoldTerms {
            ttl,
            lock_delay,
            monitor_retry: MONITOR_RETRY,
        };
        let session = LockSession::create(agent.clone(), prefix, EndBehavior::of(limit), terms)
            .await
            .map_err(|e| e.to_string())?;
        Ok(LockContender {
            claim: LockClaim::new(agent, prefix, limit, "", &session.id),
            limit,
        })
    }

    /// Waits up to `timeout` for the lock, and returns whether it was acquired.
    pub async fn acquire(&self, timeout: Duration) -> bool {
        let is_ours = matches!(
            self.claim
                .acquire(Some(T::Runtime::boot_time() + timeout), drop)
                .await,
            SessionWaitEnd::Ours(_)
        );
        if is_ours {
            let _ = self
                .claim
                .roster
                .enter(ContenderRole::Holder, T::Runtime::wall())
                .await;
        }
        is_ours
    }

    /// Ends the session without a release, as a failed node does.
    pub async fn lose_session(self) -> Result<(), String> {
        self.claim
            .destroy_session()
            .await
            .map_err(|e| e.to_string())
    }

    /// Releases the lock as a guard does after its holder was killed, using only what a guard knows.
    pub async fn abandon(self) -> Result<(), String> {
        let roster = self.claim.roster;
        release_abandoned(roster.agent, &roster.prefix, self.limit, &roster.session)
            .await
            .map_err(|e| e.to_string())
    }
}
