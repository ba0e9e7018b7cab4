//! Schedules the first run of a new check: immediately, unless many are registered at once, as at startup.

use muster_model::Instant;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// The gap between first runs: 200 checks registered together have all run within a second.
pub const FIRST_RUN_GAP: Duration = Duration::from_millis(5);

/// The maximum delay of a first run, also capped by the check's interval.
pub const FIRST_RUN: Duration = Duration::from_secs(60);

/// Runs are batched into this many slots per interval, because warm CPU caches make each run cheaper.
const MOMENTS: u64 = 20;

/// More slots are used if a batch would exceed this many checks.
const TOGETHER: u64 = 16;

/// The maximum gap between slots.
const APART: Duration = Duration::from_secs(1);

/// The gap between slots for this interval and number of checks.
fn apart(interval: Duration, checks: usize) -> Duration {
    let moments = MOMENTS.max(checks as u64 / TOGETHER);
    (interval / u32::try_from(moments).unwrap_or(u32::MAX)).clamp(Duration::from_nanos(1), APART)
}

/// The last slot at or before `at`.
pub(super) fn shared_moment(at: Instant, interval: Duration, checks: usize) -> Instant {
    let apart = apart(interval, checks).as_nanos() as u64;
    Instant::from_nanos(at.as_nanos() - at.as_nanos() % apart)
}

/// The queue of first runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct FirstRuns {
    /// The earliest time for the next first run.
    free: Instant,
}

/// When a check is run first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FirstRun {
    pub due: Instant,
    /// How long after it the second run is due; the others follow at the check's interval.
    pub second: Duration,
}

impl FirstRun {
    /// Aligns the second run to a shared slot.
    pub fn shared(self, interval: Duration, checks: usize) -> FirstRun {
        let second = self.second.max(apart(interval, checks));
        let second = shared_moment(self.due + second, interval, checks);
        FirstRun {
            second: second.since(self.due),
            ..self
        }
    }
}

impl FirstRun {
    /// A random time. A check registered with a status other than critical is not urgent, and its service may still be
    /// starting.
    pub fn within(now: Instant, interval: Duration, rng: &mut ChaCha8Rng) -> FirstRun {
        let longest = interval.min(FIRST_RUN);
        FirstRun {
            due: now + longest.mul_f64(rng.random_range(0.0..1.0)),
            second: interval,
        }
    }
}

impl FirstRuns {
    /// Queues a new check.
    pub fn place(&mut self, now: Instant, interval: Duration, rng: &mut ChaCha8Rng) -> FirstRun {
        let due = self.free.max(now);
        if due.since(now) > interval.min(FIRST_RUN) {
            // The queue is too long to wait in.
            return FirstRun::within(now, interval, rng);
        }
        self.free = due + FIRST_RUN_GAP;
        // Checks registered together would stay in lockstep, so randomize the second run.
        let second = if due == now {
            interval
        } else {
            interval.mul_f64(rng.random_range(0.0..1.0))
        };
        FirstRun { due, second }
    }
}
