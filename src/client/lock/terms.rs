//! The timing of a held lock.

use muster_model::Instant;
use std::time::Duration;

/// The longest grace period between SIGTERM and SIGKILL for the holder's command.
const MAX_GRACE: Duration = Duration::from_secs(5);

/// The default of [`HoldTerms::monitor_retry`].
pub const MONITOR_RETRY: u64 = 3;

/// Delay before retrying after a failure.
pub const RETRY: Duration = Duration::from_secs(1);

/// The timing parameters of a held lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HoldTerms {
    /// The TTL of the session that holds the lock.
    pub ttl: Duration,
    /// How long the lock stays unavailable after the session is invalidated.
    pub lock_delay: Duration,
    /// Consecutive failures to tolerate when checking that the lock is still held.
    pub monitor_retry: u64,
}

impl HoldTerms {
    /// The renewal interval. It leaves time for a retry before the command must be terminated.
    pub fn renewal(&self) -> Duration {
        self.ttl / 3
    }

    /// The grace period between SIGTERM and SIGKILL.
    pub fn grace(&self) -> Duration {
        MAX_GRACE.min(self.ttl / 3)
    }

    /// When to send SIGTERM if the last successful renewal was sent at `asked`, so that the command is dead before
    /// anyone else can get the lock.
    pub fn lapse(&self, asked: Instant) -> Instant {
        asked + (self.ttl - self.grace())
    }

    /// Whether the session may end with its node's health.
    pub fn is_bound_to_node(&self) -> bool {
        self.lock_delay >= self.ttl
    }
}
