//! Runs switches against the real replicated state, and interrupts each of their actions in every way.

use super::phases::{PhaseAction, PhaseEvent, PhaseProgress, PhaseRun};
use super::tests::following;
use muster_model::{AclId, Instant, Timestamp};
use muster_state::migration::{
    Migration, MigrationCommand, MigrationPhase, MigrationStep, SwitchStage,
};
use muster_state::{Command, RestoreCommand, Stamped, State, StateRows};
use std::time::Duration;

const MOVER: AclId = AclId::from_u128(9);
const MAX_PAUSE: Duration = Duration::from_secs(5);
const FENCE: MigrationStep = MigrationStep::Fence {
    is_forced: false,
    is_federated: false,
};

/// Unlike its namesake in `tests.rs` it encodes no snapshot, which thousands of runs have no time for.
fn apply(state: &mut State, command: Command) -> bool {
    let stamped = Stamped {
        optional: Default::default(),
        checksum: None,
        at: Timestamp::default(),
        command,
    };
    let (reply, _) = state.apply(state.last_change() + 1, &stamped);
    reply.settled().is_ok()
}

fn step(state: &mut State, epoch: u64, step: MigrationStep) -> bool {
    let command = MigrationCommand { epoch, step };
    apply(state, Command::Migration(Box::new(command)))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Interruption {
    FailsWithoutEffect,
    /// Its response is lost.
    FailsWithEffect,
    TimesOutWithEffect,
    LeaderChangesBefore,
    LeaderChangesAfter,
    /// The run does not notice it.
    AbortBefore,
}

/// Muster's state, and what was done to Consul.
#[derive(Clone, Default)]
struct MigratingClusters {
    state: State,
    is_fenced: bool,
    is_drained: bool,
    has_released: bool,
    has_ended_sessions: bool,
    actions: Vec<PhaseAction>,
}

impl MigratingClusters {
    fn switching(first: MigrationStep) -> MigratingClusters {
        let mut state = following();
        assert!(step(&mut state, 0, first));
        MigratingClusters {
            state,
            ..MigratingClusters::default()
        }
    }

    fn migration(&self) -> &Migration {
        self.state.migration().unwrap()
    }

    /// Runs until nothing is left to do. `interruptions` are by the number of the action.
    fn settle(&mut self, interruptions: &[(usize, Interruption)]) {
        let now = Instant::default();

        while let Some(mut run) = PhaseRun::of(self.migration(), now, Some(MAX_PAUSE)) {
            let epoch = self.migration().epoch;

            while let PhaseProgress::Perform(action) = run.progress().clone() {
                let number = self.actions.len();
                assert!(number < 50, "it does not end: {:?}", self.actions);
                self.actions.push(action.clone());

                let failed = PhaseEvent::Failed("interrupted".to_owned());
                let interruption = interruptions.iter().find(|(at, _)| *at == number);
                let event = match interruption.map(|(_, how)| how) {
                    None => self.perform(epoch, action),
                    Some(Interruption::FailsWithoutEffect) => failed,
                    Some(Interruption::FailsWithEffect) => {
                        self.perform(epoch, action);
                        failed
                    }
                    Some(Interruption::TimesOutWithEffect) => {
                        let event = self.perform(epoch, action);
                        run.deadline().map_or(event, |_| PhaseEvent::TimedOut)
                    }
                    Some(Interruption::LeaderChangesBefore) => break,
                    Some(Interruption::LeaderChangesAfter) => {
                        self.perform(epoch, action);
                        break;
                    }
                    Some(Interruption::AbortBefore) => {
                        step(&mut self.state, 0, MigrationStep::Abort);
                        self.perform(epoch, action)
                    }
                };
                run.handle(now, event);
            }
        }
    }

    fn perform(&mut self, epoch: u64, action: PhaseAction) -> PhaseEvent {
        match action {
            PhaseAction::FindMover => return PhaseEvent::Mover(Some(MOVER)),
            PhaseAction::SetFence(_) => (self.is_fenced, self.is_drained) = (true, false),
            PhaseAction::DrainWrites => self.is_drained = self.is_fenced,
            PhaseAction::StageSnapshot(mover) => return self.stage(mover),
            PhaseAction::LiftFence => (self.is_fenced, self.is_drained) = (false, false),
            PhaseAction::EndFailedSessions => self.has_ended_sessions = true,
            PhaseAction::ReleaseCopies => self.has_released = true,
            PhaseAction::Pause => return self.commit(epoch, MigrationStep::Pause),
            PhaseAction::Commit(change) => return self.commit(epoch, change),
        }
        PhaseEvent::Done
    }

    fn commit(&mut self, epoch: u64, change: MigrationStep) -> PhaseEvent {
        if step(&mut self.state, epoch, change) {
            PhaseEvent::Done
        } else {
            PhaseEvent::Failed("rejected".to_owned())
        }
    }

    fn stage(&mut self, mover: Option<AclId>) -> PhaseEvent {
        assert!(
            mover == Some(MOVER) && self.is_drained,
            "{:?}",
            self.actions
        );
        assert_ne!(self.migration().stage(), Some(SwitchStage::Fencing));

        let restore = self.actions.len() as u128;
        let sections = StateRows::default().encode().unwrap().concat();
        let bytes = sections.len() as u64;
        let piece = RestoreCommand::Piece {
            restore,
            offset: 0,
            bytes: sections.into(),
        };
        for command in [RestoreCommand::Begin { restore, bytes }, piece] {
            assert!(apply(&mut self.state, Command::Restore(command)));
        }
        PhaseEvent::Staged(restore)
    }

    /// Exactly one cluster decides, and a failed switch says why.
    fn assert_settled(&self) {
        let migration = self.migration();
        let is_right = match migration.phase {
            MigrationPhase::Switched => {
                self.is_fenced && self.has_released && self.has_ended_sessions
            }
            MigrationPhase::Following => {
                !self.is_fenced && (migration.is_aborted || !migration.failure.is_empty())
            }
            _ => false,
        };
        assert!(is_right, "{migration:?} after {:?}", self.actions);
    }
}

#[test]
fn a_switch_fences_and_drains_before_it_pauses() {
    let mut clusters = MigratingClusters::switching(FENCE);
    clusters.settle(&[]);

    assert_eq!(
        clusters.actions,
        [
            PhaseAction::FindMover,
            PhaseAction::SetFence(MOVER),
            PhaseAction::DrainWrites,
            PhaseAction::Pause,
            PhaseAction::FindMover,
            PhaseAction::StageSnapshot(Some(MOVER)),
            PhaseAction::Commit(MigrationStep::Activate(6)),
            PhaseAction::EndFailedSessions,
            PhaseAction::ReleaseCopies,
            PhaseAction::Commit(MigrationStep::Finish),
        ]
    );
    assert_eq!(clusters.migration().phase, MigrationPhase::Switched);
}

#[test]
fn any_two_interruptions_leave_one_cluster_in_charge() {
    use Interruption::*;
    let ways = [
        FailsWithoutEffect,
        FailsWithEffect,
        TimesOutWithEffect,
        LeaderChangesBefore,
        LeaderChangesAfter,
        AbortBefore,
    ];
    let all = Vec::from_iter((0..12).flat_map(|at| ways.map(|how| (at, how))));

    for begin in [FENCE, MigrationStep::Freeze(false)] {
        let begun = MigratingClusters::switching(begin);
        for first in &all {
            for second in all.iter().filter(|(at, _)| *at > first.0) {
                let mut clusters = begun.clone();
                clusters.settle(&[*first, *second]);
                clusters.assert_settled();
            }
        }
    }
}

#[test]
fn a_new_leader_completes_the_switch() {
    for at in 0..10 {
        let mut clusters = MigratingClusters::switching(FENCE);
        clusters.settle(&[(at, Interruption::LeaderChangesAfter)]);
        assert_eq!(clusters.migration().phase, MigrationPhase::Switched, "{at}");
    }
}

#[test]
fn max_pause_limits_the_pause_and_not_the_fence() {
    let failure = |at| {
        let mut clusters = MigratingClusters::switching(FENCE);
        clusters.settle(&[(at, Interruption::TimesOutWithEffect)]);
        clusters.migration().failure.clone()
    };

    assert_eq!(failure(1), "");
    assert_eq!(failure(5), "the pause has reached -max-pause, 5s");
    assert_eq!(failure(6), "", "the activation was committed");
}
