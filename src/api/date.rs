//! Formats Unix time, in seconds, as UTC dates.

use chrono::DateTime;
use std::time::{Duration, UNIX_EPOCH};

/// The end of the year 9999: later times are clamped to it, as all three formats have a four-digit year.
const LAST_SECOND: u64 = 253_402_300_799;

/// `2021-01-01 00:00:00`.
pub fn date_and_time(seconds: u64) -> String {
    DateTime::from_timestamp(seconds.min(LAST_SECOND) as i64, 0)
        .unwrap_or_default()
        .naive_utc()
        .to_string()
}

/// `2021-01-01T00:00:00Z` (RFC 3339).
pub fn rfc3339(seconds: u64) -> String {
    date_and_time(seconds).replace(' ', "T") + "Z"
}

/// `Fri, 01 Jan 2021 00:00:00 GMT` (RFC 9110 section 5.6.7).
pub fn http_date(seconds: u64) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds.min(LAST_SECOND)))
}

#[cfg(test)]
mod tests {
    use super::{date_and_time, http_date, rfc3339};

    #[test]
    fn dates_follow_the_calendar() {
        for (seconds, want) in [
            (0, "1970-01-01 00:00:00"),
            (951_782_400, "2000-02-29 00:00:00"),
            (951_868_800, "2000-03-01 00:00:00"),
            (1_609_459_199, "2020-12-31 23:59:59"),
            (4_107_542_400, "2100-03-01 00:00:00"),
        ] {
            assert_eq!(date_and_time(seconds), want);
        }
        assert_eq!(rfc3339(784_111_777), "1994-11-06T08:49:37Z");
        assert_eq!(http_date(784_111_777), "Sun, 06 Nov 1994 08:49:37 GMT");
        assert_eq!(http_date(u64::MAX), "Fri, 31 Dec 9999 23:59:59 GMT");
    }
}
