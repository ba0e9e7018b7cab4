//! The hold timeout (`rpc_hold_timeout`): a request waits for a leader, so that clients do not notice a short election.

use muster_model::{Backoff, Instant};
use std::time::Duration;

/// The backoff after the first failed attempt. It doubles with each further one.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
/// The most that a failover adds to a held request beyond the election itself.
pub(crate) const MAX_BACKOFF: Duration = Duration::from_millis(160);

/// By then a dial or a silent connection has timed out, and a leaderless server has returned the request. An attempt
/// that takes longer was *parked*: it waited for a change or a transfer, and not for a leader.
pub(crate) const MAX_FAILING_ATTEMPT: Duration = Duration::from_secs(3);

/// Which failed attempts restart the hold timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldRestart {
    /// None does.
    Never,
    /// The first parked one. A client agent's server may fail after a long wait for the leader, or in a large response.
    OnceIfParked,
    /// Each parked one that fails before this time.
    IfParkedUntil(Instant),
    /// For a blocking query whose wait ends at this time: the first one, which has waited for a change however briefly,
    /// and each parked one.
    WhileBlocking(Instant),
}

/// The backoff before the next attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoutePause {
    backoff: Backoff,
    max: Duration,
    /// Whether a change of this datacenter's leader ends the pause early.
    pub ends_with_election: bool,
}

impl RoutePause {
    /// The pause's length. `random` is any 64 random bits.
    pub fn with_jitter(mut self, random: u64) -> Duration {
        self.backoff.next_delay(random).min(self.max)
    }
}

/// The hold timeout and the backoff of one request.
#[derive(Debug, Clone)]
pub(crate) struct Hold {
    timeout: Duration,
    deadline: Instant,
    backoff: Backoff,
    has_restarted: bool,
}

impl Hold {
    pub(crate) fn new(now: Instant, timeout: Duration) -> Hold {
        Hold {
            timeout,
            deadline: now + timeout,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            has_restarted: false,
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Applies `rule` to an attempt that was `sent` and has failed `now`.
    pub(crate) fn note_failure(&mut self, now: Instant, sent: Instant, rule: HoldRestart) {
        let was_parked = now.since(sent) > MAX_FAILING_ATTEMPT;
        let restarts = match rule {
            HoldRestart::Never => false,
            HoldRestart::OnceIfParked => was_parked && !self.has_restarted,
            HoldRestart::IfParkedUntil(end) => was_parked && now < end,
            HoldRestart::WhileBlocking(end) => sent < end && (was_parked || !self.has_restarted),
        };

        if restarts {
            self.restart(now);
        }
    }

    pub(crate) fn restart_once(&mut self, now: Instant) {
        if !self.has_restarted {
            self.restart(now);
        }
    }

    fn restart(&mut self, now: Instant) {
        *self = Hold::new(now, self.timeout);
        self.has_restarted = true;
    }

    /// The next pause. `None` if there is no time for another attempt.
    pub(crate) fn next_pause(
        &mut self,
        now: Instant,
        ends_with_election: bool,
    ) -> Option<RoutePause> {
        let max = self.deadline.since(now);
        if max.is_zero() {
            return None;
        }

        let backoff = self.backoff;
        self.backoff.next_delay(0);
        Some(RoutePause {
            backoff,
            max,
            ends_with_election,
        })
    }
}
