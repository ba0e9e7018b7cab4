//! The leader's work in each phase and stage of a migration.
//!
//! ```text
//! following ─► fencing ─► paused ─► finishing ─► switched
//!     ▲           │          │
//!     └─ lifting ◄┴──────────┘  a failure, or an abort
//! ```
//!
//! A [`PhaseRun`] does the work of one epoch, and ends with the step that leaves it. It remembers nothing beyond that
//! epoch, and every action can be repeated. So a new leader just begins the run again. The replicated state rejects
//! the step of a run whose epoch is over.

use muster_model::simulation::is_planted;
use muster_model::{AclId, Instant, duration};
use muster_state::migration::{Migration, MigrationPhase, MigrationStep, SwitchStage};
use std::time::Duration;

/// One piece of the leader's work in a migration.
#[derive(Debug, Clone, PartialEq)]
pub enum PhaseAction {
    /// Ask Consul which token may still write. Ends with [`PhaseEvent::Mover`].
    FindMover,
    /// Fence every ACL row but this token.
    SetFence(AclId),
    /// Wait for the writes that Consul has authorized before the write block.
    DrainWrites,
    /// Commit [`MigrationStep::Pause`] when no forwarded write is in flight.
    Pause,
    /// Stage Consul's snapshot, without the fence around this token. Ends with [`PhaseEvent::Staged`].
    StageSnapshot(Option<AclId>),
    /// Give Consul's tokens their right to write back.
    LiftFence,
    /// End the sessions whose checks failed before Consul learned of it.
    EndFailedSessions,
    /// Turn the copies of Consul's nodes into Muster's own, or remove them.
    ReleaseCopies,
    /// Commit this step to the log.
    Commit(MigrationStep),
}

/// How an action has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PhaseEvent {
    /// It has succeeded, and has no result.
    Done,
    /// `None` if no fence can be set.
    Mover(Option<AclId>),
    /// With the ID of the restore.
    Staged(u128),
    /// It has failed for this reason.
    Failed(String),
    /// The run's deadline has passed.
    TimedOut,
}

/// Why a run has not reached its goal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PhaseFailure {
    /// An action has failed for this reason.
    #[error("{0}")]
    Action(String),
    /// The pause has reached `-max-pause`, which is this long.
    #[error("the pause has reached -max-pause, {}", duration::format(*.0))]
    PauseTooLong(Duration),
}

/// What a run wants next.
#[derive(Debug, Clone, PartialEq)]
pub enum PhaseProgress {
    /// The driver is to perform this action, and report how it ends.
    Perform(PhaseAction),
    /// After a failure the epoch may be the same, and then needs another run.
    Ended(Result<(), PhaseFailure>),
}

/// The state machine that takes a migration through the actions of a phase.
#[derive(Debug)]
pub struct PhaseRun {
    progress: PhaseProgress,
    /// `None` outside a switch.
    stage: Option<SwitchStage>,
    mover: Option<AclId>,
    max_pause: Option<Duration>,
    paused_at: Option<Instant>,
}

impl PhaseRun {
    /// `None` while the migration waits for an operator.
    pub fn of(
        migration: &Migration,
        now: Instant,
        max_pause: Option<Duration>,
    ) -> Option<PhaseRun> {
        let stage = migration.stage();
        let first = match migration.phase {
            MigrationPhase::Switching if stage == Some(SwitchStage::AwaitingBackup) => return None,
            MigrationPhase::Following | MigrationPhase::Switched => return None,
            MigrationPhase::Switching => PhaseAction::FindMover,
            MigrationPhase::Lifting => PhaseAction::LiftFence,
            MigrationPhase::Finishing => PhaseAction::EndFailedSessions,
        };

        Some(PhaseRun {
            progress: PhaseProgress::Perform(first),
            stage,
            mover: None,
            max_pause,
            paused_at: (stage == Some(SwitchStage::Paused)).then_some(now),
        })
    }

    /// What the run wants next.
    pub fn progress(&self) -> &PhaseProgress {
        &self.progress
    }

    /// When the current action must be given up with [`PhaseEvent::TimedOut`].
    pub fn deadline(&self) -> Option<Instant> {
        Some(self.paused_at? + self.max_pause?)
    }

    /// Takes the end of the current action.
    pub fn handle(&mut self, now: Instant, event: PhaseEvent) {
        let PhaseProgress::Perform(action) = &self.progress else {
            panic!("the run has ended, and gets {event:?}");
        };

        let next = match (action, event) {
            (_, PhaseEvent::Failed(why)) => return self.fail(PhaseFailure::Action(why)),
            (_, PhaseEvent::TimedOut) => {
                let max = self.max_pause.expect("it has a deadline");
                return self.fail(PhaseFailure::PauseTooLong(max));
            }
            (PhaseAction::Pause | PhaseAction::Commit(_), PhaseEvent::Done) => {
                self.progress = PhaseProgress::Ended(Ok(()));
                return;
            }

            (PhaseAction::FindMover, PhaseEvent::Mover(mover)) => {
                self.mover = mover.filter(|_| !is_planted("switch-without-fence"));
                match self.mover {
                    Some(mover) if self.stage != Some(SwitchStage::Paused) => {
                        PhaseAction::SetFence(mover)
                    }
                    _ => self.after_fence(now),
                }
            }
            (PhaseAction::SetFence(_), PhaseEvent::Done) if is_planted("undrained-fence") => {
                self.after_fence(now)
            }
            (PhaseAction::SetFence(_), PhaseEvent::Done) => PhaseAction::DrainWrites,
            (PhaseAction::DrainWrites, PhaseEvent::Done) => self.after_fence(now),
            (PhaseAction::StageSnapshot(_), PhaseEvent::Staged(restore)) => {
                PhaseAction::Commit(MigrationStep::Activate(restore))
            }

            (PhaseAction::LiftFence, PhaseEvent::Done) => {
                PhaseAction::Commit(MigrationStep::Follow)
            }
            (PhaseAction::EndFailedSessions, PhaseEvent::Done) => PhaseAction::ReleaseCopies,
            (PhaseAction::ReleaseCopies, PhaseEvent::Done) => {
                PhaseAction::Commit(MigrationStep::Finish)
            }
            (action, event) => panic!("{action:?} cannot end with {event:?}"),
        };
        self.progress = PhaseProgress::Perform(next);
    }

    fn after_fence(&mut self, now: Instant) -> PhaseAction {
        if self.stage == Some(SwitchStage::Fencing) {
            return PhaseAction::Pause;
        }
        self.paused_at.get_or_insert(now);
        PhaseAction::StageSnapshot(self.mover)
    }

    /// A switch is given up. If its activation was committed after all, the state rejects that step.
    fn fail(&mut self, failure: PhaseFailure) {
        self.paused_at = None;
        self.progress = match self.stage.take() {
            Some(_) => {
                let lift = MigrationStep::Lift(failure.to_string());
                PhaseProgress::Perform(PhaseAction::Commit(lift))
            }
            None => PhaseProgress::Ended(Err(failure)),
        };
    }
}
