//! The warnings and errors that an agent has logged lately, for `explain` and `doctor`.
//!
//! No finding exists for most causes of failure, but the log names them. A single warning is normal, for example at
//! startup, so only errors and repeated warnings count.

use muster_api::monitor::{Level, LogLine};
use muster_api::vitals::LoggedProblem;
use muster_model::Timestamp;
use std::collections::BTreeMap;
use std::time::Duration;

/// A longer pause ends a series of lines.
const MAX_PAUSE: Duration = Duration::from_secs(120);
/// A warning counts from so many lines on, if they are spread over [`MIN_SPAN`].
const MIN_REPEATS: u64 = 3;
const MIN_SPAN: Duration = Duration::from_secs(2);
const MAX_TEXT_BYTES: usize = 400;

/// The last series of lines from each place in the source code, which bounds it.
#[derive(Default)]
pub(super) struct RecentWarnings(BTreeMap<&'static str, LineSeries>);

struct LineSeries {
    is_error: bool,
    first: Timestamp,
    problem: LoggedProblem,
}

impl RecentWarnings {
    pub(super) fn record(&mut self, callsite: &'static str, line: &LogLine) {
        let mut text = line.message.clone();
        for (name, value) in &line.fields {
            text += &format!(" {name}={value}");
        }
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));

        let earlier = self.0.get(callsite);
        let earlier = earlier.filter(|it| line.time.since(it.problem.last) < MAX_PAUSE);
        let series = LineSeries {
            is_error: line.level == Level::Error,
            first: earlier.map_or(line.time, |it| it.first),
            problem: LoggedProblem {
                count: earlier.map_or(0, |it| it.problem.count) + 1,
                last: line.time,
                text,
            },
        };
        self.0.insert(callsite, series);
    }

    /// The newest first.
    pub(super) fn problems(&self, now: Timestamp) -> Vec<LoggedProblem> {
        let counts = |series: &&LineSeries| {
            let LoggedProblem { count, last, .. } = series.problem;
            let is_repeated = count >= MIN_REPEATS && last.since(series.first) >= MIN_SPAN;
            now.since(last) < MAX_PAUSE && (series.is_error || is_repeated)
        };

        let all = self.0.values().filter(counts);
        let mut problems = Vec::from_iter(all.map(|series| series.problem.clone()));
        problems.sort_by_key(|problem| std::cmp::Reverse(problem.last));
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_unix_nanos(seconds * 1_000_000_000)
    }

    /// The count that is reported at second `now`, for lines of one callsite at `seconds`.
    fn reported(level: Level, seconds: &[u64], now: u64) -> Option<u64> {
        let mut warnings = RecentWarnings::default();
        for second in seconds {
            let line = LogLine {
                time: at(*second),
                level,
                module: "agent".to_owned(),
                message: "failed".to_owned(),
                fields: Vec::new(),
            };
            warnings.record("here", &line);
        }
        warnings.problems(at(now)).first().map(|it| it.count)
    }

    #[test]
    fn errors_and_lasting_warnings_count_until_they_pause() {
        assert_eq!(reported(Level::Error, &[0], 119), Some(1));
        assert_eq!(reported(Level::Error, &[0], 120), None);
        assert_eq!(reported(Level::Warn, &[0, 10, 20], 21), Some(3));
        assert_eq!(reported(Level::Warn, &[0, 10], 21), None);
        assert_eq!(reported(Level::Warn, &[0, 0, 1, 1], 2), None);
        assert_eq!(reported(Level::Warn, &[0, 10, 200], 201), None);
    }
}
