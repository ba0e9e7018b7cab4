//! A clock that excludes the time during which this process was stalled.

use muster_model::Instant;
use std::time::Duration;

/// Tick interval while any timer runs, so that a stall is detected.
const BEAT: Duration = Duration::from_secs(1);
/// A tick later than this indicates a stall: the host was frozen, or too busy to serve its clients.
const LATE: Duration = Duration::from_millis(500);
/// After a stall nothing expires for this long, so that queued renewals are read first.
const SETTLING: Duration = Duration::from_secs(1);

/// Whether a tick was expected every [`BEAT`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClockWatch {
    /// Ticks were expected.
    Due,
    /// No timer was running.
    None,
}

/// A clock that pauses while the process is stalled.
#[derive(Debug)]
pub(super) struct RunningClock {
    /// Time of the last tick.
    seen: Instant,
    time: Duration,
    settled: Instant,
}

impl RunningClock {
    pub(super) fn new(now: Instant) -> RunningClock {
        RunningClock {
            seen: now,
            time: Duration::ZERO,
            settled: now,
        }
    }

    /// Advances to `now`. A late tick counts only up to when it was due. While no timer runs, none is due.
    pub(super) fn tick(&mut self, now: Instant, looks: ClockWatch) {
        let passed = now.since(self.seen);
        let late = looks == ClockWatch::Due && passed > BEAT + LATE;
        if late {
            self.settled = now + SETTLING;
        }
        self.time += if late { BEAT } else { passed };
        self.seen = self.seen.max(now);
    }

    /// The clock's reading at the last tick.
    pub(super) fn time(&self) -> Duration {
        self.time
    }

    /// When the clock will read `time`, barring stalls. May be in the past.
    pub(super) fn when(&self, time: Duration) -> Instant {
        (self.seen + time.saturating_sub(self.time)).max(self.settled)
    }

    /// When the next tick is due.
    pub(super) fn next_beat(&self) -> Instant {
        self.seen + BEAT
    }

    /// Whether a stall has just ended.
    pub(super) fn is_settling(&self, now: Instant) -> bool {
        now < self.settled
    }
}
