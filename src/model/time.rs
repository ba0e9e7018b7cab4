//! Two kinds of time, never mixed: monotonic [`Instant`] and wall-clock [`Timestamp`].

use serde::{Deserialize, Serialize};
use std::ops::{Add, AddAssign, Sub};
use std::time::Duration;

/// A point on one node's monotonic clock, in nanoseconds from an arbitrary origin.
///
/// There are two such clocks, `Runtime::now` and
/// `Runtime::boot_time`; their instants are not comparable.
///
/// Not `std::time::Instant`: that one can only be read from the operating system, and a simulated node has a clock of
/// its own whose rate drifts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    /// The clock's start.
    pub const ZERO: Instant = Instant(0);

    /// The point `nanos` nanoseconds after the clock's start.
    pub const fn from_nanos(nanos: u64) -> Instant {
        Instant(nanos)
    }

    /// Nanoseconds since the clock's start.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// How long after `earlier` this is; zero if it is not after.
    pub const fn since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

fn nanos_of(d: Duration) -> u64 {
    u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)
}

/// Saturates at the end of the clock, 584 years on.
impl Add<Duration> for Instant {
    type Output = Instant;
    fn add(self, d: Duration) -> Instant {
        Instant(self.0.saturating_add(nanos_of(d)))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, d: Duration) {
        *self = *self + d;
    }
}

/// Saturates at the clock's start.
impl Sub<Duration> for Instant {
    type Output = Instant;
    fn sub(self, d: Duration) -> Instant {
        Instant(self.0.saturating_sub(nanos_of(d)))
    }
}

/// Wall-clock time, in nanoseconds since 1970-01-01T00:00:00Z. May jump either way; never used to measure.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Timestamp(u64);

impl Timestamp {
    /// Parses RFC 3339. Times before 1970 clamp to the epoch, and those after 2262 to the maximum.
    pub fn parse_rfc3339(text: &str) -> Option<Timestamp> {
        let time = chrono::DateTime::parse_from_rfc3339(text).ok()?;
        Some(Timestamp(if time.timestamp() < 0 {
            0
        } else {
            time.timestamp_nanos_opt()
                .unwrap_or(i64::MAX)
                .unsigned_abs()
        }))
    }

    /// The time as Go writes it in JSON: `2026-12-18T02:06:08.24759Z`.
    pub fn rfc3339(self) -> String {
        let time =
            chrono::DateTime::from_timestamp_nanos(i64::try_from(self.0).unwrap_or(i64::MAX));
        let mut text = time.to_rfc3339_opts(chrono::SecondsFormat::Nanos, true);

        text.truncate(
            text.trim_end_matches(['Z', '0'])
                .trim_end_matches('.')
                .len(),
        );
        text.push('Z');
        text
    }

    /// The time `nanos` nanoseconds after the epoch.
    pub const fn from_unix_nanos(nanos: u64) -> Timestamp {
        Timestamp(nanos)
    }

    /// The time `span` later.
    #[must_use]
    pub fn after(self, span: Duration) -> Timestamp {
        Timestamp(
            self.0
                .saturating_add(span.as_nanos().try_into().unwrap_or(u64::MAX)),
        )
    }

    /// Nanoseconds since the epoch.
    pub const fn as_unix_nanos(self) -> u64 {
        self.0
    }

    /// How long after `earlier` this is; zero if it is not after.
    pub const fn since(self, earlier: Timestamp) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}
