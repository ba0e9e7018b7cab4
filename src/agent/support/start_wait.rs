//! What a starting agent needs other hosts for. Unlike its own work, such a wait may never end.

use std::sync::{Arc, Mutex};

/// A step of the start that depends on other hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoteStep {
    Enrollment,
    Repair,
    Join,
}

/// The step that a start is in. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct StartWait(Arc<Mutex<Option<RemoteStep>>>);

impl StartWait {
    pub async fn during<T>(&self, step: RemoteStep, work: impl Future<Output = T>) -> T {
        self.set(Some(step));
        let outcome = work.await;
        self.set(None);
        outcome
    }

    pub fn current(&self) -> Option<RemoteStep> {
        *self.0.lock().expect("no panic while held")
    }

    fn set(&self, step: Option<RemoteStep>) {
        *self.0.lock().expect("no panic while held") = step;
    }
}
