//! How far an agent is in its life. Whoever waits for long asks here when to stop waiting.

use crate::runtime::watch;

/// Where an agent is in its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AgentPhase {
    /// It serves.
    Running,
    /// It serves, and is taking its leave of the cluster.
    Leaving,
    /// It has left the cluster, or does not mean to.
    Left,
    /// It finishes what was begun, and lets nobody new in.
    Draining,
    /// It is gone.
    Stopped,
}

/// The phase of one agent, which only moves forward. Clones show the same agent's.
#[derive(Clone)]
pub(crate) struct Lifecycle(watch::Sender<AgentPhase>);

impl Lifecycle {
    /// Of an agent that serves.
    pub fn new() -> Lifecycle {
        Lifecycle(watch::channel(AgentPhase::Running).0)
    }

    /// Moves on to `phase`; says whether it was not reached before.
    pub fn enter(&self, phase: AgentPhase) -> bool {
        self.0.send_if_modified(|current| {
            let later = *current < phase;
            *current = phase.max(*current);
            later
        })
    }

    /// Whether the agent lets nobody new in.
    pub fn is_draining(&self) -> bool {
        *self.0.borrow() >= AgentPhase::Draining
    }

    /// Completes when the agent has come to `phase`.
    pub async fn reached(&self, phase: AgentPhase) {
        let mut current = self.0.subscribe();
        while *current.borrow_and_update() < phase {
            if current.changed().await.is_err() {
                return;
            }
        }
    }

    /// Completes when the agent begins to go, for good or not.
    pub async fn leaving(&self) {
        self.reached(AgentPhase::Leaving).await;
    }

    /// Completes when the agent begins to stop: waits should end with what they have.
    pub async fn stopping(&self) {
        self.reached(AgentPhase::Draining).await;
    }
}
