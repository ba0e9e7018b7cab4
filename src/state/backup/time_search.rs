//! Finds the index that a time stands for, from the timestamps of the commands in the order of the log.
//!
//! With a steady clock, they pass a time once. After a step of the leader's clock they may pass it twice, or jump over
//! it and come back. Such a time has several candidates.

use muster_model::{Index, Timestamp};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// Commands are stamped before they get their index, and by different leaders. A smaller step back is no clock step.
pub(crate) const MAX_DISORDER: Duration = Duration::from_secs(1);
/// Confirmed times that are further apart do not show that the clock has passed the times between them.
const MAX_QUIET_STEP: Duration = Duration::from_mins(15);
const MAX_CANDIDATES: usize = 8;

/// A state that may have been the cluster's at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeCandidate {
    /// Its index.
    pub index: Index,
    /// The leader's time when it began.
    pub from: Timestamp,
    /// The leader's time when it ended, or was last seen.
    pub to: Timestamp,
    /// The index of the command that began it. Raft's own entries change nothing.
    command: Index,
    /// Whether files are missing before `to`.
    pub(super) has_gap: bool,
}

impl fmt::Display for TimeCandidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to) = (self.from.rfc3339(), self.to.rfc3339());
        write!(f, "index {} (from {from} to {to})", self.index)
    }
}

/// What the timestamps say about a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TimeVerdict {
    /// It is before the first of them.
    TooEarly,
    /// This index was the newest. `is_unconfirmed` if only a server's own clock says that it still was.
    Found {
        index: Index,
        is_unconfirmed: bool,
    },
    /// The log breaks off before it, after this index and time.
    Unreachable(Index, Timestamp),
    Ambiguous(Vec<TimeCandidate>),
}

/// The last command so far.
#[derive(Debug, Clone, Copy)]
struct Stamp {
    command: Index,
    time: Timestamp,
}

/// The times at which the last index so far was still the newest.
#[derive(Debug, Default)]
struct QuietTimes {
    /// Those that a leader has confirmed.
    confirmed: BTreeSet<Timestamp>,
    /// The greatest by a server's own clock.
    unconfirmed: Option<Timestamp>,
}

/// Takes the commands of one epoch. All times are in whole milliseconds.
pub(super) struct TimeSearch {
    wanted: Timestamp,
    index: Index,
    first: Option<Timestamp>,
    last: Option<Stamp>,
    /// The latest time so far that is not after the wanted one.
    peak: Option<Stamp>,
    quiet: QuietTimes,
    candidates: Vec<TimeCandidate>,
    /// Whether the clock has gone back to before the wanted time, and has not passed it again.
    is_back: bool,
    /// The answer at the end of an unbroken log, which counts if no command passes the wanted time.
    at_end: Option<TimeVerdict>,
}

impl TimeSearch {
    pub(super) fn new(wanted: Timestamp) -> TimeSearch {
        TimeSearch {
            wanted,
            index: 0,
            first: None,
            last: None,
            peak: None,
            quiet: QuietTimes::default(),
            candidates: Vec::new(),
            is_back: false,
            at_end: None,
        }
    }

    /// The log starts, or resumes after a gap or a restore, with a state that was the newest at `time`.
    pub(super) fn resume(&mut self, index: Index, time: Timestamp) {
        // What a clock that was ahead has confirmed covers no gap.
        let is_later = |it: &Timestamp| it.since(time) > MAX_DISORDER;
        self.quiet.confirmed.retain(|it| !is_later(it));
        self.quiet.unconfirmed.take_if(|it| is_later(it));

        self.note_end();
        self.advance(
            Stamp {
                command: index,
                time,
            },
            true,
        );
    }

    /// The next command. Raft's own entries may lie between it and the last.
    pub(super) fn command(&mut self, index: Index, time: Timestamp) {
        self.note_step_while_quiet();
        self.index = index - 1;
        self.note_step_after_quiet(time);
        self.advance(
            Stamp {
                command: index,
                time,
            },
            false,
        );
    }

    /// A log file ends at `index`, which was the newest at `time`.
    pub(super) fn quiet_until(&mut self, index: Index, time: Timestamp, is_confirmed: bool) {
        self.index = index;

        if is_confirmed {
            self.quiet.confirmed.insert(time);
        } else {
            self.quiet.unconfirmed = Some(time).max(self.quiet.unconfirmed);
        }
    }

    pub(super) fn finish(mut self) -> TimeVerdict {
        // Only a clock that was behind for a while has shown a time before the first.
        if let Some((first, last)) = self.first.zip(self.last)
            && first.since(self.wanted) > MAX_DISORDER
            && self.end_time(last) >= first
        {
            return TimeVerdict::TooEarly;
        }

        self.note_end();
        if self.is_back
            && let Some(last) = self.last
        {
            self.add(last, self.end_time(last), true);
        }

        match (&self.candidates[..], self.at_end) {
            ([], at_end) => at_end.unwrap_or(TimeVerdict::TooEarly),
            ([only], Some(at_end)) if only.has_gap => at_end,
            ([only], _) => TimeVerdict::Found {
                index: only.index,
                is_unconfirmed: false,
            },
            _ => TimeVerdict::Ambiguous(self.candidates),
        }
    }

    fn advance(&mut self, next: Stamp, has_gap: bool) {
        if let Some(last) = self.last {
            self.compare(last, next.time, has_gap);
        }

        if next.time <= self.wanted && self.peak.is_none_or(|peak| peak.time <= next.time) {
            self.peak = Some(next);
        }
        self.first.get_or_insert(next.time);
        self.last = Some(next);
        self.index = next.command;
        self.quiet = QuietTimes::default();
    }

    /// The state that began with `last` has ended at `time`.
    fn compare(&mut self, last: Stamp, time: Timestamp, has_gap: bool) {
        let is_passing = last.time <= self.wanted && self.wanted < time;
        let Some(passed) = self.candidates.last().map(|it| it.to) else {
            if is_passing {
                self.pass_first(last, time, has_gap);
            }
            return;
        };

        if self.is_back && is_passing {
            self.is_back = false;
            self.add(last, time, has_gap);
        } else if !self.is_back && passed.since(time) > MAX_DISORDER {
            // The clock has come back into the span that it had jumped over, or to before it.
            self.is_back = time <= self.wanted;
            if !self.is_back {
                self.add(last, time, has_gap);
            }
        }
    }

    fn pass_first(&mut self, last: Stamp, time: Timestamp, has_gap: bool) {
        // A clock that was behind for a while jumps over the wanted time when it is corrected.
        if let Some(peak) = self.peak
            && peak.time.since(last.time) > MAX_DISORDER
        {
            self.candidates.push(TimeCandidate {
                index: peak.command,
                from: peak.time,
                to: peak.time,
                command: peak.command,
                has_gap: false,
            });
        }
        self.add(last, time, has_gap);
    }

    fn add(&mut self, last: Stamp, to: Timestamp, has_gap: bool) {
        self.candidates.retain(|it| it.command != last.command);
        self.candidates.truncate(MAX_CANDIDATES - 1);
        self.candidates.push(TimeCandidate {
            index: self.index,
            from: last.time,
            to,
            command: last.command,
            has_gap,
        });
    }

    /// A confirmed time chooses no index, but it shows a clock that has gone back since the last command.
    fn note_step_while_quiet(&mut self) {
        let (Some(last), Some(&time)) = (self.last, self.quiet.confirmed.first()) else {
            return;
        };
        if last.time.since(time) > MAX_DISORDER {
            self.compare(last, time, false);
            self.last = Some(Stamp { time, ..last });
        }
    }

    /// Notes a clock that passed the wanted time in a quiet period, and is before it again at the command of `time`.
    fn note_step_after_quiet(&mut self, time: Timestamp) {
        let Some(last) = self.last else { return };
        let end = self.end_time(last);
        if time > self.wanted || end.since(time) <= MAX_DISORDER {
            return;
        }

        let confirmed = &self.quiet.confirmed;
        let before = confirmed.range(..=self.wanted).next_back();
        let before = last.time.max(before.copied().unwrap_or_default());
        let after = confirmed.iter().find(|it| **it > self.wanted);
        if after.is_some_and(|it| it.since(before) <= MAX_QUIET_STEP) {
            self.compare(last, end, false);
        }
    }

    fn end_time(&self, last: Stamp) -> Timestamp {
        let confirmed = self.quiet.confirmed.last().copied();
        confirmed.unwrap_or_default().max(last.time)
    }

    /// Answers for the wanted time, should no later command pass it without a gap.
    fn note_end(&mut self) {
        self.note_step_while_quiet();
        let Some(last) = self.last.filter(|it| it.time <= self.wanted) else {
            return;
        };
        if !self.candidates.is_empty() {
            return;
        }

        let confirmed = self.end_time(last);
        let claimed = self.quiet.unconfirmed.unwrap_or_default().max(confirmed);
        self.at_end = Some(if self.wanted <= claimed {
            TimeVerdict::Found {
                index: self.index,
                is_unconfirmed: self.wanted > confirmed,
            }
        } else {
            TimeVerdict::Unreachable(self.index, claimed)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp::from_unix_nanos(second * 1_000_000_000)
    }

    /// The candidates for `wanted`, in a log that starts at index 0 and second 100, and has commands at `stamps`.
    fn search(stamps: &[u64], confirmed: u64, wanted: u64) -> Vec<Index> {
        let mut search = TimeSearch::new(at(wanted));
        search.resume(0, at(100));
        for (index, stamp) in (1..).zip(stamps) {
            search.command(index, at(*stamp));
        }
        search.quiet_until(stamps.len() as Index, at(confirmed), true);

        match search.finish() {
            TimeVerdict::Found { index, .. } => vec![index],
            TimeVerdict::Ambiguous(all) => all.iter().map(|it| it.index).collect(),
            TimeVerdict::TooEarly | TimeVerdict::Unreachable(..) => Vec::new(),
        }
    }

    #[test]
    fn a_steady_clock_gives_one_index_up_to_the_confirmed_time() {
        let found = [99, 100, 110, 119, 150, 151].map(|time| search(&[110, 120], 150, time));
        assert_eq!(found, [&[][..], &[0], &[1], &[1], &[2], &[]]);
    }

    #[test]
    fn a_little_disorder_is_no_step() {
        assert_eq!(search(&[110, 111, 110, 112], 150, 110), [1]);
    }

    #[test]
    fn a_time_that_the_clock_showed_twice_has_two_candidates() {
        let stamps = [110, 120, 130, 105, 115, 125, 140];
        assert_eq!(search(&stamps, 150, 117), [1, 5]);
        assert_eq!(search(&stamps, 150, 145), [7]);
    }

    #[test]
    fn a_time_that_the_clock_jumped_over_has_the_candidates_on_both_sides() {
        let ahead = [110, 3_700, 3_702, 130, 140];
        assert_eq!(search(&ahead, 150, 105), [0]);
        assert_eq!(search(&ahead, 150, 120), [1, 3]);
        assert_eq!(search(&ahead, 150, 135), [1, 4]);
        assert_eq!(search(&ahead, 150, 900), [1, 5]);

        let behind = [110, 10, 12, 130, 140];
        assert_eq!(search(&behind, 150, 120), [1, 3]);
        assert_eq!(search(&behind, 150, 135), [4]);
    }

    #[test]
    fn a_correction_in_a_quiet_period_is_seen() {
        assert_eq!(search(&[110, 3_700], 150, 140), [1, 2]);
    }

    #[test]
    fn a_time_before_the_first_is_too_early_although_the_clock_was_behind() {
        assert_eq!(search(&[110, 10, 12, 130], 150, 50), [0; 0]);
        assert_eq!(search(&[110, 10, 12, 130], 150, 11), [0; 0]);
    }

    /// Command 1 at second 110, and then a quiet period.
    fn after_quiet(confirmed: &[u64], wanted: u64) -> TimeSearch {
        let mut search = TimeSearch::new(at(wanted));
        search.resume(0, at(100));
        search.command(1, at(110));
        for time in confirmed {
            search.quiet_until(1, at(*time), true);
        }
        search
    }

    #[test]
    fn a_clock_that_is_set_back_after_a_quiet_period_gives_two_candidates() {
        let verdict = |confirmed| {
            let mut search = after_quiet(confirmed, 135);
            search.command(2, at(125));
            search.quiet_until(2, at(150), true);
            search.finish()
        };

        let TimeVerdict::Ambiguous(all) = verdict(&[120, 130, 140]) else {
            panic!("not ambiguous");
        };
        assert_eq!(Vec::from_iter(all.iter().map(|it| it.index)), [1, 2]);
        assert!(matches!(
            verdict(&[120, 3_700]),
            TimeVerdict::Found { index: 2, .. }
        ));
    }

    #[test]
    fn a_confirmed_time_from_the_future_covers_no_gap() {
        let mut search = after_quiet(&[120, 3_700], 135);
        search.resume(5, at(150));
        assert_eq!(search.finish(), TimeVerdict::Unreachable(1, at(120)));
    }

    #[test]
    fn a_servers_own_clock_covers_a_quiet_end_and_chooses_no_index() {
        let verdict = |wanted| {
            let mut search = TimeSearch::new(at(wanted));
            search.resume(0, at(100));
            search.quiet_until(0, at(3_700), false);
            search.command(1, at(110));
            search.quiet_until(1, at(130), false);
            search.finish()
        };
        let found = |index, is_unconfirmed| TimeVerdict::Found {
            index,
            is_unconfirmed,
        };

        assert_eq!(verdict(105), found(0, false));
        assert_eq!(verdict(120), found(1, true));
        assert_eq!(verdict(131), TimeVerdict::Unreachable(1, at(130)));
    }
}
