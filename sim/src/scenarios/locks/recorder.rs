//! Records the observations of the `locks` scenario.

use crate::harness::recorder;
use muster_checker::{History, Operation};
use sim_invariants::locks::observed::{Fenced, LockObservations, Taken};
use sim_record::Outcome;
use sim_record::observation::Malformed;
use sim_world::trace_line;

pub use sim_world::now;

/// A shared handle to the recording.
pub type LocksRecorder = recorder::Recorder<LocksRecording>;

/// The observations and the history of transactions.
#[derive(Debug, Default)]
pub struct LocksRecording {
    seen: LockObservations,
    /// The keys that are only written together, as one register.
    history: History,
}

impl LocksRecorder {
    /// Takes everything recorded so far.
    pub fn take(&self) -> (LockObservations, History) {
        let mut recording = self.lock();
        (
            std::mem::take(&mut recording.seen),
            std::mem::take(&mut recording.history),
        )
    }

    /// Records an acquired lock.
    pub fn taken(&self, taken: Taken) {
        trace_line(format_args!("{taken:?}"));
        self.lock().seen.taken.push(taken);
    }

    /// Records the start of a fenced write. Returns its index.
    pub fn fenced(&self, fenced: Fenced) -> usize {
        let mut recording = self.lock();
        recording.seen.fenced.push(fenced);
        recording.seen.fenced.len() - 1
    }

    /// Records the outcome of a fenced write.
    pub fn fenced_finished(&self, number: usize, outcome: Outcome) {
        let mut recording = self.lock();
        recording.seen.fenced[number].outcome = outcome;
        trace_line(format_args!("{:?}", recording.seen.fenced[number]));
    }

    /// Records a finished transaction.
    pub fn operation(&self, operation: Operation) {
        self.lock().history.operations.push(operation);
    }

    /// Records a malformed response.
    pub fn malformed(&self, message: String) {
        self.lock()
            .seen
            .malformed
            .push(Malformed { at: now(), message });
    }
}
