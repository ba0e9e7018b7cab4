//! An agent's lifecycle phase. Long-running tasks watch it to know when to stop.

use muster_runtime::watch;

/// How far an agent is on its way to stopping. The phases are in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AgentPhase {
    /// It has not begun to leave or stop.
    Running,
    /// It still serves requests while it leaves the cluster.
    Leaving,
    /// It has left the cluster, or is stopping without a leave.
    Left,
    /// It finishes in-flight requests and accepts no new ones.
    Draining,
    /// Its shutdown is complete.
    Stopped,
}

/// The phase of one agent, which only advances. Clones share it.
#[derive(Clone)]
pub struct Lifecycle(watch::Sender<AgentPhase>);

impl Default for Lifecycle {
    fn default() -> Lifecycle {
        Lifecycle(watch::channel(AgentPhase::Running).0)
    }
}

impl Lifecycle {
    /// Advances to `phase`. Returns `false` if it was already reached.
    pub fn enter(&self, phase: AgentPhase) -> bool {
        self.0.send_if_modified(|current| {
            let later = *current < phase;
            *current = phase.max(*current);
            later
        })
    }

    /// Whether the agent is draining or has stopped.
    pub fn is_draining(&self) -> bool {
        *self.0.borrow() >= AgentPhase::Draining
    }

    /// Waits until the agent is in `phase` or a later one.
    pub async fn reached(&self, phase: AgentPhase) {
        let mut current = self.0.subscribe();
        while *current.borrow_and_update() < phase {
            if current.changed().await.is_err() {
                return;
            }
        }
    }

    /// Completes when shutdown begins, with or without a leave.
    pub async fn leaving(&self) {
        self.reached(AgentPhase::Leaving).await;
    }

    /// Completes when draining begins. Blocking queries should then return their current result.
    pub async fn stopping(&self) {
        self.reached(AgentPhase::Draining).await;
    }
}
