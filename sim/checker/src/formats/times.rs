//! The times of Jepsen's entries.
//!
//! The order of the entries defines real time. An operation therefore carries *ticks*, which rise with every entry, and
//! equal the file's times as long as those rise too. Where they differ, reports show the file's, and the history is
//! checked in both orders.

use super::Recording;
use crate::history::{Clock, History, Nanos, Operation};
use crate::lanes::moment;

/// Where an entry is in its file, and its time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub line: usize,
    pub time: Nanos,
}

/// An entry of a client whose time is before that of the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Contradiction {
    pub previous: Stamp,
    pub entry: Stamp,
    /// How many the file has. This is the first.
    pub count: usize,
}

/// How the times of a file differ from those of its operations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FileTimes {
    /// The invocation and the response of each operation. Empty if its ticks say the same.
    stamps: Vec<[Stamp; 2]>,
    pub contradiction: Option<Contradiction>,
    /// How much was added to every time, to make room for initial values.
    pub delay: Nanos,
}

impl FileTimes {
    /// Gives the operations of `history` the order of the file's times. Equal times keep the order of their lines.
    pub(crate) fn reorder(&self, history: &mut History) {
        let mut events = Vec::with_capacity(2 * self.stamps.len());
        for (at, (operation, [call, response])) in
            history.operations.iter().zip(&self.stamps).enumerate()
        {
            events.push((call.time, operation.invoked, at));

            // No clock can put a response before its own request.
            let time = response.time.max(call.time);
            events.extend(operation.returned().map(|tick| (time, tick, at)));
        }
        events.sort_unstable();

        let mut is_invoked = vec![false; self.stamps.len()];
        for (rank, (_, _, at)) in (1..).zip(events) {
            let operation = &mut history.operations[at];
            if !std::mem::replace(&mut is_invoked[at], true) {
                operation.invoked = rank;
            } else if let Some(returned) = operation.returned_mut() {
                *returned = rank;
            }
        }
    }
}

impl Recording {
    /// When an operation was invoked and when it returned, as the file has it.
    pub(crate) fn file_times(&self, at: usize) -> (Nanos, Option<Nanos>) {
        let operation = &self.history.operations[at];
        let times = &self.source.times;

        match times.stamps.get(at) {
            Some([call, response]) if self.clock == Clock::Time => {
                (call.time, operation.returned().map(|_| response.time))
            }
            _ => {
                let undelayed = |time: Nanos| time.saturating_sub(times.delay);
                (
                    undelayed(operation.invoked),
                    operation.returned().map(undelayed),
                )
            }
        }
    }

    /// Whether the times of an operation differ from the file's.
    pub(crate) fn is_displaced(&self, at: usize) -> bool {
        let operation = &self.history.operations[at];
        self.file_times(at) != (operation.invoked, operation.returned())
    }

    /// The file's times of an operation in words, and its lines if they give the order.
    pub(crate) fn interval_of(&self, at: usize) -> String {
        let (invoked, returned) = self.file_times(at);
        let until = returned.map(|time| format!(" {}", moment(time, self.clock)));
        let lines = match self.source.times.stamps.get(at) {
            Some([call, response]) if returned.is_some() => {
                format!(" (line {} .. line {})", call.line, response.line)
            }
            Some([call, _]) => format!(" (line {})", call.line),
            None => String::new(),
        };

        let from = moment(invoked, self.clock);
        format!("{from} ..{}{lines}", until.unwrap_or_default())
    }
}

/// The stamps of all entries, while a file is read. Its clock is known only at the end, so until then a recording has
/// positions in this list instead of times.
#[derive(Default)]
pub(super) struct Timeline {
    stamps: Vec<Stamp>,
    lacks_times: bool,
    last_of_client: Stamp,
    contradiction: Option<Contradiction>,
}

impl Timeline {
    /// Adds an entry of the nemesis, whose time no verdict depends on. Returns its position.
    pub(super) fn add(&mut self, line: usize, time: Option<Nanos>) -> u64 {
        self.lacks_times |= time.is_none();

        // Without a time of its own, an entry stays behind the previous one.
        let time = time.unwrap_or(self.last_of_client.time);
        self.stamps.push(Stamp { line, time });
        self.stamps.len() as u64 - 1
    }

    /// Adds an entry of a client. Returns its position.
    pub(super) fn add_of_client(&mut self, line: usize, time: Option<Nanos>) -> u64 {
        let position = self.add(line, time);
        let Some(time) = time else { return position };

        let entry = Stamp { line, time };
        let previous = std::mem::replace(&mut self.last_of_client, entry);
        if time < previous.time {
            let first = Contradiction {
                previous,
                entry,
                count: 0,
            };
            self.contradiction.get_or_insert(first).count += 1;
        }
        position
    }

    /// Replaces the positions in a recording by times.
    pub(super) fn apply(self, recording: &mut Recording) {
        let clock = self.clock();
        let ticks = self.ticks(clock);

        let is_displaced = |(stamp, tick): (&Stamp, &Nanos)| stamp.time != *tick;
        let has_other_times =
            clock == Clock::Time && self.stamps.iter().zip(&ticks).any(is_displaced);
        if has_other_times || self.contradiction.is_some() {
            let operations = recording.history.operations.iter();
            recording.source.times.stamps = operations.map(|it| self.stamps_of(it)).collect();
        }
        recording.source.times.contradiction = self.contradiction;
        recording.clock = clock;

        for operation in &mut recording.history.operations {
            operation.invoked = ticks[operation.invoked as usize];
            if let Some(returned) = operation.returned_mut() {
                *returned = ticks[*returned as usize];
            }
        }

        // These are only displayed.
        let faults = recording.faults.iter_mut();
        let of_faults = faults.flat_map(|fault| [Some(&mut fault.from), fault.to.as_mut()]);
        for position in of_faults.flatten().chain(recording.abandoned.values_mut()) {
            *position = match clock {
                Clock::Time => self.stamps[*position as usize].time,
                Clock::Lines | Clock::Entries => ticks[*position as usize],
            };
        }
    }

    fn clock(&self) -> Clock {
        if !self.lacks_times {
            Clock::Time
        } else if self.stamps.is_sorted_by(|one, next| one.line < next.line) {
            Clock::Lines
        } else {
            Clock::Entries
        }
    }

    fn ticks(&self, clock: Clock) -> Vec<Nanos> {
        let mut now: Nanos = 0;
        let tick = |stamp: &Stamp| {
            now = (now + 1).max(match clock {
                // Leaves room for the ticks that follow.
                Clock::Time => stamp.time.min(Nanos::MAX / 2),
                Clock::Lines => stamp.line as u64,
                Clock::Entries => 0,
            });
            now
        };
        self.stamps.iter().map(tick).collect()
    }

    fn stamps_of(&self, operation: &Operation) -> [Stamp; 2] {
        let returned = operation.returned().unwrap_or(operation.invoked);
        [operation.invoked, returned].map(|position| self.stamps[position as usize])
    }
}
