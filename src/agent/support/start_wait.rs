//! What a starting agent needs other hosts for. Unlike its own work, such a wait may never end.

use std::sync::{Arc, Mutex};

/// A step of the start that depends on other hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoteStep {
    /// A server has to enroll this agent.
    Enrollment,
    /// Other servers have to repair this server's log.
    Repair,
    /// The agents of `start_join` have to respond.
    Join,
}

/// The step that a start is in. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct StartWait(Arc<Mutex<Option<RemoteStep>>>);

impl StartWait {
    /// Runs `work`, and reports `step` as the current one until it completes.
    pub async fn during<T>(&self, step: RemoteStep, work: impl Future<Output = T>) -> T {
        self.set(Some(step));
        let outcome = work.await;
        self.set(None);
        outcome
    }

    /// The step that the start is waiting for, if any.
    pub fn current(&self) -> Option<RemoteStep> {
        *self.0.lock().expect("no panic while held")
    }

    fn set(&self, step: Option<RemoteStep>) {
        *self.0.lock().expect("no panic while held") = step;
    }
}
