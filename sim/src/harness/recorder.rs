//! What the programs of a run write down together.

use crate::checker::Nanos;
use crate::world::now;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// A handle to the book of a run, one for every program.
#[derive(Debug)]
pub struct Recorder<T> {
    recording: Arc<Mutex<T>>,
    /// When the run's clock began.
    start: Nanos,
}

impl<T> Clone for Recorder<T> {
    fn clone(&self) -> Recorder<T> {
        Recorder { recording: self.recording.clone(), start: self.start }
    }
}

/// A book for a run that starts now.
impl<T: Default> Default for Recorder<T> {
    fn default() -> Recorder<T> {
        Recorder::begin(T::default())
    }
}

impl<T> Recorder<T> {
    /// A book for a run that starts now.
    pub fn begin(recording: T) -> Recorder<T> {
        Recorder { recording: Arc::new(Mutex::new(recording)), start: now() }
    }

    /// Time since the run's start.
    pub fn passed(&self) -> Duration {
        Duration::from_nanos(now() - self.start)
    }

    /// Its pages.
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.recording.lock().expect("no panic while held")
    }
}
