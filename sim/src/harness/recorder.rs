//! A shared recording of what the clients of a run observe.

use muster_checker::Nanos;
use sim_world::now;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// A cloneable handle to a run's recording.
#[derive(Debug)]
pub struct Recorder<T> {
    recording: Arc<Mutex<T>>,
    /// When the run started.
    start: Nanos,
}

impl<T> Clone for Recorder<T> {
    fn clone(&self) -> Recorder<T> {
        Recorder {
            recording: self.recording.clone(),
            start: self.start,
        }
    }
}

impl<T: Default> Default for Recorder<T> {
    fn default() -> Recorder<T> {
        Recorder::begin(T::default())
    }
}

impl<T> Recorder<T> {
    /// Starts recording now.
    pub fn begin(recording: T) -> Recorder<T> {
        Recorder {
            recording: Arc::new(Mutex::new(recording)),
            start: now(),
        }
    }

    /// Time since the run's start.
    pub fn passed(&self) -> Duration {
        Duration::from_nanos(now() - self.start)
    }

    /// Locks the recording.
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.recording.lock().expect("no panic while held")
    }
}
