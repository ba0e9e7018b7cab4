//! What all users together asked and were told.

use crate::checker::{History, Operation};
use crate::record::Record;
use crate::record::observation::{Listed, Malformed, Watched};
use std::sync::{Arc, Mutex};

/// The users' side of a run.
#[derive(Debug, Clone, Default)]
pub struct HistoryRecording {
    /// Single-key requests.
    pub history: History,
    /// Answered reads of prefixes.
    pub listings: Vec<Listed>,
    /// Answered blocking reads.
    pub watches: Vec<Watched>,
    /// Answers that no client of Consul would understand.
    pub malformed: Vec<Malformed>,
}

impl HistoryRecording {
    /// Hands the history over and puts the rest into the record of the run.
    pub fn into_record(self, record: &mut Record) -> History {
        record.listings.extend(self.listings);
        record.watches.extend(self.watches);
        record.malformed.extend(self.malformed);
        self.history
    }
}

/// A handle to the recording of a run, one for every user.
#[derive(Debug, Clone, Default)]
pub struct HistoryRecorder(Arc<Mutex<HistoryRecording>>);

impl HistoryRecorder {
    /// An empty one.
    pub fn new() -> HistoryRecorder {
        HistoryRecorder::default()
    }

    /// Everything so far.
    pub fn take(&self) -> HistoryRecording {
        std::mem::take(&mut self.lock())
    }

    /// A request is over.
    pub fn operation(&self, operation: Operation) {
        self.lock().history.operations.push(operation);
    }

    pub(super) fn listed(&self, listed: Listed) {
        self.lock().listings.push(listed);
    }

    pub(super) fn watched(&self, watched: Watched) {
        self.lock().watches.push(watched);
    }

    /// An answer makes no sense.
    pub fn malformed(&self, malformed: Malformed) {
        self.lock().malformed.push(malformed);
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HistoryRecording> {
        self.0.lock().expect("no panic while held")
    }
}
