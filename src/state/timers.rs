//! Timers of sessions, key TTLs and lock-delays. The state stores only durations. The leader measures elapsed time on a
//! monotonic clock and commits a [`super::Command::Expire`].

use imbl::OrdMap;
use muster_model::{Index, Key, SessionId, Table, Topic, Touched};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Identifies a timer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Timer {
    /// A session's TTL.
    Session(SessionId),
    /// A key's TTL.
    Key(Key),
    /// The lock-delay of an invalidated session.
    LockDelay(SessionId),
}

/// A timer's duration and version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The TTL or lock-delay.
    pub length: Duration,
    /// Index of the command that set the timer. It changes on a reset, which voids a pending expiration.
    pub since: Index,
}

/// A timer that the leader saw expire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// The timer that ran out.
    pub timer: Timer,
    /// The timer's [`since`] when it was measured. A timer that was reset later does not expire.
    pub since: Index,
}

/// All timers. Derived from their rows and the last restore index, so snapshots omit them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Timers {
    rows: OrdMap<Timer, Span>,
    /// [`super::State::restored_at`]. Older timers restarted at that index.
    restored_at: Index,
}

impl Timers {
    /// All timers, in order. Versions share structure, so two can be diffed without a full scan. A restore resets all
    /// timers without changing this map; see [`since`].
    pub fn rows(&self) -> &OrdMap<Timer, Span> {
        &self.rows
    }

    pub(super) fn set(
        &mut self,
        timer: Timer,
        length: Duration,
        since: Index,
        touched: &mut Touched,
    ) {
        self.restore(timer, length, since);
        touched.add(Topic::Table(Table::Timers));
    }

    pub(super) fn restore(&mut self, timer: Timer, length: Duration, since: Index) {
        self.rows.insert(timer, Span { length, since });
    }

    pub(super) fn clear(&mut self, timer: &Timer, touched: &mut Touched) {
        if self.rows.remove(timer).is_some() {
            touched.add(Topic::Table(Table::Timers));
        }
    }

    /// Resets all timers after the restore at `index`, which voids pending expirations.
    pub(super) fn reset_at(&mut self, index: Index) {
        self.restored_at = index;
    }

    /// Whether the timer in `expiry` still exists and has not been reset.
    pub(super) fn stands(&self, expiry: &Expiry) -> bool {
        self.rows
            .get(&expiry.timer)
            .is_some_and(|span| since(*span, self.restored_at) == expiry.since)
    }
}

/// Index at which a timer was last set. For a restored timer that is `restored_at`.
pub fn since(span: Span, restored_at: Index) -> Index {
    span.since.max(restored_at)
}
