//! The client history of a run.

use muster_checker::{History, Operation};
use sim_record::Record;
use sim_record::observation::Malformed;
use std::sync::{Arc, Mutex};

/// All requests and responses of the KV workload.
#[derive(Debug, Clone, Default)]
pub struct HistoryRecording {
    /// Single-key requests.
    pub history: History,
    /// Responses that do not have Consul's shape.
    pub malformed: Vec<Malformed>,
}

impl HistoryRecording {
    /// Returns the history and moves the rest into `record`.
    pub fn into_record(self, record: &mut Record) -> History {
        record.malformed.extend(self.malformed);
        self.history
    }
}

/// A cloneable handle to the client history.
#[derive(Debug, Clone, Default)]
pub struct HistoryRecorder(Arc<Mutex<HistoryRecording>>);

impl HistoryRecorder {
    /// Starts an empty history.
    pub fn new() -> HistoryRecorder {
        HistoryRecorder::default()
    }

    /// Takes everything recorded so far.
    pub fn take(&self) -> HistoryRecording {
        std::mem::take(&mut self.lock())
    }

    /// Records a completed or abandoned request.
    pub fn operation(&self, operation: Operation) {
        self.lock().history.operations.push(operation);
    }

    /// Records a malformed response.
    pub fn malformed(&self, malformed: Malformed) {
        self.lock().malformed.push(malformed);
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HistoryRecording> {
        self.0.lock().expect("no panic while held")
    }
}
