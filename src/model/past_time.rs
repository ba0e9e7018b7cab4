//! A time in the past as an operator gives it. Every spelling that Muster prints is among those that it reads.

use crate::{Timestamp, duration};
use chrono::{DateTime, NaiveDateTime, NaiveTime};
use std::time::Duration;

/// For the errors of flags and parameters.
pub const RULE: &str = "must be a time with its zone, such as 2026-03-02T14:03:00Z or \"2026-03-02 15:03 +0100\", or a duration \
    before now, such as 15m or 2d";

const FORMATS: [&str; 3] = ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M", "%Y%m%d %H%M%S%.f"];
const DAY: Duration = Duration::from_hours(24);

/// A time that was given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PastTime {
    /// An absolute time.
    At(Timestamp),
    /// So long before now.
    Ago(Duration),
}

impl PastTime {
    /// `None` also for a time without a zone, which could be the host's or the cluster's.
    pub fn parse(text: &str, now: Timestamp) -> Option<PastTime> {
        let text = text.trim();
        if let Some(ago) = parse_ago(text) {
            return Some(PastTime::Ago(ago));
        }

        let upper = text.to_ascii_uppercase();
        let (local, offset) = split_zone(&upper)?;
        let local = local.trim().replacen('T', " ", 1);

        // The parser would take `27` for the year 27.
        let has_year = local.bytes().take_while(u8::is_ascii_digit).count() >= 4;
        let parse = |format| NaiveDateTime::parse_from_str(&local, format).ok();
        let Some(time) = FORMATS.into_iter().find_map(parse).filter(|_| has_year) else {
            return last_time_of_day(&local, offset, now).map(PastTime::At);
        };
        Some(PastTime::At(timestamp_of(time, offset)))
    }

    /// The absolute time, counting back from `now` if it is relative.
    pub fn resolve(self, now: Timestamp) -> Timestamp {
        match self {
            PastTime::At(time) => time,
            PastTime::Ago(ago) => before(now, ago),
        }
    }
}

fn before(time: Timestamp, span: Duration) -> Timestamp {
    let nanos = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
    Timestamp::from_unix_nanos(time.as_unix_nanos().saturating_sub(nanos))
}

/// `90m`, `5 min ago` or `3 days`.
fn parse_ago(text: &str) -> Option<Duration> {
    let text = text.strip_suffix("ago").unwrap_or(text).replace(' ', "");
    let short = text
        .replace("min", "m")
        .replace("days", "d")
        .replace("day", "d");
    duration::parse_with_days(&short).ok()
}

/// The text before the zone, and the zone's offset in seconds.
fn split_zone(text: &str) -> Option<(&str, i64)> {
    let named = ["UTC", "GMT", "Z"]
        .into_iter()
        .find_map(|name| text.strip_suffix(name));
    let rest = named.unwrap_or(text).trim_end();

    // An offset follows the time of day, unlike the hyphens of the date.
    let sign = rest
        .rfind(['+', '-'])
        .filter(|at| rest[..*at].contains([':', 'T']));
    let Some(at) = sign else {
        return named.map(|local| (local, 0));
    };

    let digits = rest[at + 1..].replacen(':', "", 1);
    if !matches!(digits.len(), 2 | 4) || !digits.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    let hours: i64 = digits[..2].parse().ok().filter(|it| *it < 24)?;
    let minutes: i64 = format!("0{}", &digits[2..])
        .parse()
        .ok()
        .filter(|it| *it < 60)?;
    let seconds = (hours * 60 + minutes) * 60;

    // Go prints `+0000 UTC`. Any other offset contradicts that name.
    if named.is_some() && seconds != 0 {
        return None;
    }
    let is_behind = rest[at..].starts_with('-');
    Some((&rest[..at], if is_behind { -seconds } else { seconds }))
}

/// The last time up to `now` at which a clock with this offset showed `local`.
fn last_time_of_day(local: &str, offset: i64, now: Timestamp) -> Option<Timestamp> {
    let parse = |format| NaiveTime::parse_from_str(local, format).ok();
    let time = ["%H:%M:%S%.f", "%H:%M"].into_iter().find_map(parse)?;

    let seconds = i64::try_from(now.as_unix_nanos() / 1_000_000_000).ok()?;
    let date = DateTime::from_timestamp(seconds + offset, 0)?.date_naive();
    let today = timestamp_of(date.and_time(time), offset);
    Some(if today > now {
        before(today, DAY)
    } else {
        today
    })
}

/// Clamps as [`Timestamp::parse_rfc3339`] does.
fn timestamp_of(local: NaiveDateTime, offset: i64) -> Timestamp {
    let local = local.and_utc();
    let seconds = u64::try_from(local.timestamp() - offset).unwrap_or(0);
    let nanos = seconds
        .saturating_mul(1_000_000_000)
        .saturating_add(local.timestamp_subsec_nanos().into());
    Timestamp::from_unix_nanos(nanos.min(i64::MAX.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<String> {
        let now = Timestamp::parse_rfc3339("2026-03-02T14:08:00Z").unwrap();
        PastTime::parse(text, now).map(|time| time.resolve(now).rfc3339())
    }

    #[test]
    fn every_spelling_of_one_time_is_read_as_that() {
        for text in [
            "2026-03-02T14:03:00Z",
            "2026-03-02t14:03:00.000z",
            "2026-03-02 14:03:00 UTC",
            "2026-03-02 14:03 UTC",
            "2026-03-02 14:03:00 +0000 UTC",
            "2026-03-02T19:33:00+0530",
            "2026-03-02T19:33:00+05:30",
            "2026-03-02 09:03:00 -05",
            "20260302T140300.000Z",
            "14:03:00 UTC",
            "15:03 +01:00",
            "5m",
            "300 s",
            "5 min ago",
        ] {
            assert_eq!(
                read(text).as_deref(),
                Some("2026-03-02T14:03:00Z"),
                "{text}"
            );
        }
        assert_eq!(read("2 days").as_deref(), Some("2026-02-28T14:08:00Z"));
        assert_eq!(read("1d12h").as_deref(), Some("2026-03-01T02:08:00Z"));
        assert_eq!(read("23:00 UTC").as_deref(), Some("2026-03-01T23:00:00Z"));
    }

    #[test]
    fn a_time_without_a_certain_zone_is_refused() {
        for text in [
            "2026-03-02T14:03:00",
            "2026-03-02",
            "26-03-02 14:03Z",
            "14:03",
            "2026-03-02 14:03:00 CET",
            "2026-03-02 14:03:00 +0100 UTC",
            "2026-03-02 14:03:00 +2500",
            "2026-03-02 14:03:00 +é0",
            "",
        ] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
