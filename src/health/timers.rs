//! An ordered queue of check timers.

use muster_model::Instant;
use std::collections::BTreeSet;

/// A check's number in the state machine. Numbers increase and are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CheckNumber(pub u64);

/// The kind of a timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TimerKind {
    /// The next run of the leaf with this number.
    Run(usize),
    /// A TTL may have expired.
    Expiry,
    /// A service may have been critical for too long.
    GiveUp,
}

impl TimerKind {
    fn reason(self) -> &'static str {
        match self {
            TimerKind::Run(_) => "run",
            TimerKind::Expiry => "ttl",
            TimerKind::GiveUp => "give up",
        }
    }
}

/// All pending timers.
#[derive(Debug, Default)]
pub(super) struct CheckTimers {
    set: BTreeSet<(Instant, CheckNumber, TimerKind)>,
}

impl CheckTimers {
    pub fn add(&mut self, at: Instant, of: CheckNumber, part: TimerKind) {
        let fresh = self.set.insert((at, of, part));
        assert!(fresh, "{part:?} of {of:?} is due once");
    }

    pub fn remove(&mut self, at: Instant, of: CheckNumber, part: TimerKind) {
        let there = self.set.remove(&(at, of, part));
        assert!(there, "{part:?} of {of:?} is due at {at:?}");
    }

    /// Removes the first timer that is due by `now`.
    pub fn pop(&mut self, now: Instant) -> Option<(CheckNumber, TimerKind)> {
        if self.first()?.0 > now {
            return None;
        }
        self.set.pop_first().map(|(_, of, part)| (of, part))
    }

    /// The first timer's deadline and description.
    pub fn first(&self) -> Option<(Instant, &'static str)> {
        self.set.first().map(|(at, _, part)| (*at, part.reason()))
    }

    pub fn iter(&self) -> impl Iterator<Item = &(Instant, CheckNumber, TimerKind)> {
        self.set.iter()
    }
}
