//! Measures for how long all servers have run the new release.
//!
//! The replicated state cannot hold that time, because nothing new may be written to it before the
//! upgrade is finalized. So every server measures it, and a new leader goes by its own count. Only
//! the time counts that a server has seen pass on its monotonic clock: neither a jump of the wall
//! clock nor a day with all servers stopped ends the way back.

use muster_model::Instant;
use muster_model::simulation::announced_format;
use std::time::Duration;

/// A longer gap between two observations was a freeze, in which anything may have happened.
const MAX_STEP: Duration = Duration::from_secs(5);

/// The time for which all servers have read the newest format level.
#[derive(Debug, Default)]
pub struct UpgradeTimer {
    elapsed: Duration,
    /// The last observation, if all servers were upgraded then.
    observed_at: Option<Instant>,
}

impl UpgradeTimer {
    /// Resumes from the output of [`UpgradeTimer::save`], at the start of `life`.
    ///
    /// Every release counts its starts as lives. If one is missing, an older release may have run
    /// on this data directory in between, and the time starts again.
    pub fn resume(saved: &[u8], life: u64) -> UpgradeTimer {
        let expected = format!("{} {} ", announced_format(), life.wrapping_sub(1));

        let text = str::from_utf8(saved).unwrap_or_default();
        let millis = text
            .strip_prefix(&expected)
            .and_then(|millis| millis.trim_end().parse().ok());

        UpgradeTimer {
            elapsed: Duration::from_millis(millis.unwrap_or(0)),
            observed_at: None,
        }
    }

    /// The level, the life and the milliseconds, as a line of text.
    pub fn save(&self, life: u64) -> String {
        format!(
            "{} {life} {}\n",
            announced_format(),
            self.elapsed.as_millis()
        )
    }

    /// Records whether all servers are upgraded now.
    pub fn observe(&mut self, now: Instant, are_all_upgraded: bool) {
        if !are_all_upgraded {
            *self = UpgradeTimer::default();
            return;
        }

        if let Some(before) = self.observed_at {
            self.elapsed += now.since(before).min(MAX_STEP);
        }
        self.observed_at = Some(now);
    }

    /// The time that has counted so far.
    pub fn elapsed(&self) -> Duration {
        self.elapsed
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, MAX_STEP, UpgradeTimer};

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    fn after_three_seconds() -> UpgradeTimer {
        let mut timer = UpgradeTimer::default();
        timer.observe(at(100), true);
        timer.observe(at(103), true);
        timer
    }

    #[test]
    fn an_older_server_restarts_the_time() {
        let mut timer = after_three_seconds();
        assert_eq!(timer.elapsed().as_secs(), 3);

        timer.observe(at(104), false);
        timer.observe(at(105), true);
        timer.observe(at(106), true);
        assert_eq!(timer.elapsed().as_secs(), 1);
    }

    #[test]
    fn a_freeze_counts_as_one_step() {
        let mut timer = after_three_seconds();
        timer.observe(at(100_000), true);

        assert_eq!(timer.elapsed(), Duration::from_secs(3) + MAX_STEP);
    }

    #[test]
    fn the_time_survives_a_restart_unless_another_start_came_between() {
        let saved = after_three_seconds().save(7);
        let resumed = |saved: &[u8], life| UpgradeTimer::resume(saved, life).elapsed().as_secs();

        assert_eq!(resumed(saved.as_bytes(), 8), 3);
        for life in [0, 7, 9] {
            assert_eq!(resumed(saved.as_bytes(), life), 0);
        }
        for damaged in [&b""[..], b"\xff", b"5 7 ", b"5 7 -1", b"4 7 3000"] {
            assert_eq!(resumed(damaged, 8), 0);
        }
    }
}
