//! Decides whether an operator's step may run now.

use super::copies::SkippedObject;
use muster_api::migration::{HostPlace, MigrationOperation, MigrationStatus, SwitchOptions};
use muster_consul::{ImportAction, ImportReport};
use muster_model::{NodeName, duration};
use muster_state::migration::{Migration, MigrationPhase};
use std::collections::BTreeSet;
use std::time::Duration;

const MAX_NAMES_IN_ERROR: usize = 10;

/// What the leader does for an operation on a migration that was started.
#[derive(Debug, PartialEq, Eq)]
pub enum OperatorStep<'a> {
    /// Cancel any switch, so that the hosts can move back.
    Abort,
    /// With the addresses that the operator has declared dead.
    TakeOver(&'a [String]),
    /// Begin the switch.
    Switch(SwitchOptions),
    /// Keep a host's services visible while its agent is replaced.
    Announce {
        /// The host's node.
        node: &'a NodeName,
        /// Whether it moves back to Consul.
        back: bool,
    },
    /// Cancel the announced move of this host.
    CancelMove(&'a NodeName),
    /// Report the locks that the sessions of these nodes hold.
    ListLocks(&'a [NodeName]),
    /// There is nothing to do but to report.
    Report,
}

/// Why a step does not run.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepObstacle {
    /// The write block of the last switch is still being lifted.
    #[error(
        "the write block of the last switch is still being lifted: see 'muster migrate status'"
    )]
    Lifting,
    /// The step is only possible before the switch begins.
    #[error("the switch has begun: just replace the host's agent")]
    SwitchHasBegun,
    /// The switch is already done.
    #[error("the switch is done: restore backups with 'muster snapshot restore'")]
    SwitchIsDone,
    /// This host has announced its move, and has not completed it.
    #[error(
        "{0} is still moving: replace its agent and wait until its checks have run, or run 'muster migrate host -cancel {0}'"
    )]
    HostIsMoving(String),
    /// These hosts still run Consul's agent.
    #[error("hosts have not moved ({}): move them, or use -force, which freezes their health", some_of(.0, ", "))]
    HostsHaveNotMoved(Vec<String>),
    /// The write block cannot hold, for these reasons.
    #[error(
        "the write block cannot hold: {}. Keep all programs from writing to Consul, such as by a firewall, and use -force",
        .0.join("; ")
    )]
    FenceCannotHold(Vec<String>),
    /// These objects could not be read, and the switch would drop them.
    #[error("objects are skipped: {}. Fix them, or use -drop-skipped", some_of(.0, "; "))]
    ObjectsAreSkipped(Vec<String>),
    /// The pause would last longer than `-max-pause`.
    #[error(
        "the pause would last about {}, and -max-pause is {}: nothing was changed",
        duration::format(*.expected), duration::format(*.max)
    )]
    PauseTooLong {
        /// The estimated length of the pause.
        expected: Duration,
        /// The value of `-max-pause`.
        max: Duration,
    },
}

impl From<StepObstacle> for String {
    fn from(obstacle: StepObstacle) -> String {
        obstacle.to_string()
    }
}

fn some_of(names: &[String], separator: &str) -> String {
    let shown = names[..names.len().min(MAX_NAMES_IN_ERROR)].join(separator);
    if names.len() > MAX_NAMES_IN_ERROR {
        format!("{shown}{separator}…")
    } else {
        shown
    }
}

/// The step for `operation`, or why the migration's phase does not allow it.
pub fn step_for<'a>(
    migration: &Migration,
    operation: &'a MigrationOperation,
) -> Result<OperatorStep<'a>, StepObstacle> {
    let step = match operation {
        MigrationOperation::Abort => OperatorStep::Abort,
        MigrationOperation::TakeOver => OperatorStep::TakeOver(&[]),
        MigrationOperation::TakeOverDespite(dead) => OperatorStep::TakeOver(dead),
        MigrationOperation::Switch { force } => OperatorStep::Switch(SwitchOptions {
            force: *force,
            ..SwitchOptions::default()
        }),
        MigrationOperation::SwitchWith(options) => OperatorStep::Switch(*options),
        MigrationOperation::Host { node, back } => OperatorStep::Announce { node, back: *back },
        MigrationOperation::CancelHost(node) => OperatorStep::CancelMove(node),
        MigrationOperation::ListLocks(nodes) => OperatorStep::ListLocks(nodes),
        _ => OperatorStep::Report,
    };

    match (&step, migration.phase) {
        (OperatorStep::Abort | OperatorStep::Report, _) | (_, MigrationPhase::Following) => {
            Ok(step)
        }
        (OperatorStep::TakeOver(_) | OperatorStep::ListLocks(_), _) if migration.is_following() => {
            Ok(step)
        }
        (OperatorStep::TakeOver(_), _) => Err(StepObstacle::SwitchIsDone),
        (_, MigrationPhase::Lifting) => Err(StepObstacle::Lifting),
        (OperatorStep::Switch(_), _) => Ok(OperatorStep::Report),
        _ => Err(StepObstacle::SwitchHasBegun),
    }
}

/// Checks what is known without Consul's snapshot.
pub fn check_switch(status: &MigrationStatus, options: SwitchOptions) -> Result<(), StepObstacle> {
    if let Some(host) = status.hosts.iter().find(|it| it.agent == HostPlace::Moving) {
        return Err(StepObstacle::HostIsMoving(host.node.clone()));
    }
    if options.force {
        return Ok(());
    }

    let pending = status.pending(HostPlace::Muster);
    if !pending.is_empty() {
        let names = pending.into_iter().map(str::to_owned);
        return Err(StepObstacle::HostsHaveNotMoved(names.collect()));
    }
    if !status.fence_gaps.is_empty() {
        return Err(StepObstacle::FenceCannotHold(status.fence_gaps.clone()));
    }
    Ok(())
}

/// The reasons for which an import refuses objects.
pub fn refusals(report: &ImportReport) -> BTreeSet<String> {
    let refused = report
        .0
        .iter()
        .filter(|it| it.action == ImportAction::Refused);
    refused.map(|line| line.reason.clone()).collect()
}

/// Checks a trial of the snapshot, which has `refused` objects. Returns all that the switch drops.
pub fn check_trial(
    skipped: &[SkippedObject],
    refused: &BTreeSet<String>,
    expected: Duration,
    options: SwitchOptions,
) -> Result<Vec<String>, StepObstacle> {
    let known = BTreeSet::from_iter(skipped.iter().map(|it| &it.reason));
    let others = refused.iter().filter(|reason| !known.contains(reason));
    let dropped = Vec::from_iter(
        SkippedObject::listed(skipped)
            .into_iter()
            .chain(others.cloned()),
    );

    if !options.drop_set_aside && !dropped.is_empty() {
        return Err(StepObstacle::ObjectsAreSkipped(dropped));
    }
    match options.max_pause {
        Some(max) if expected > max => Err(StepObstacle::PauseTooLong { expected, max }),
        _ => Ok(dropped),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_api::migration::MigrationHost;

    const FORCED: SwitchOptions = SwitchOptions {
        force: true,
        drop_set_aside: false,
        max_pause: None,
    };

    #[test]
    fn each_phase_admits_its_own_steps() {
        use MigrationPhase::{Finishing, Following, Lifting, Switched, Switching};
        let node = NodeName::parse("web-1").unwrap();
        let outcomes = |operation: MigrationOperation| {
            [Following, Switching, Lifting, Finishing, Switched].map(|phase| {
                let migration = Migration {
                    phase,
                    ..Migration::default()
                };
                match step_for(&migration, &operation) {
                    Ok(OperatorStep::Report) => "report",
                    Ok(_) => "run",
                    Err(StepObstacle::Lifting) => "wait",
                    Err(_) => "late",
                }
            })
        };

        assert_eq!(
            outcomes(MigrationOperation::Switch { force: false }),
            ["run", "report", "wait", "report", "report"]
        );
        assert_eq!(
            outcomes(MigrationOperation::Host { node, back: false }),
            ["run", "late", "wait", "late", "late"]
        );
        assert_eq!(
            outcomes(MigrationOperation::TakeOver),
            ["run", "run", "run", "late", "late"]
        );
    }

    #[test]
    fn force_overrides_everything_but_a_moving_host() {
        let status = |agent| MigrationStatus {
            hosts: vec![MigrationHost {
                node: "web-1".to_owned(),
                agent,
                server: false,
                services: 1,
            }],
            fence_gaps: vec!["Consul has no ACLs".to_owned()],
            ..MigrationStatus::default()
        };
        let plain = |agent| check_switch(&status(agent), SwitchOptions::default());

        assert!(matches!(
            plain(HostPlace::Consul),
            Err(StepObstacle::HostsHaveNotMoved(_))
        ));
        assert!(matches!(
            plain(HostPlace::Muster),
            Err(StepObstacle::FenceCannotHold(_))
        ));
        assert_eq!(check_switch(&status(HostPlace::Consul), FORCED), Ok(()));
        assert_eq!(
            check_switch(&status(HostPlace::Moving), FORCED),
            Err(StepObstacle::HostIsMoving("web-1".to_owned()))
        );
    }

    #[test]
    fn an_object_that_both_the_copies_and_the_snapshot_lack_is_listed_once() {
        let skipped = [SkippedObject::new("bad port").within("node a")];
        let refused = ["bad port", "port"].map(str::to_owned).into();
        let second = Duration::from_secs(1);
        let dropped = vec!["node a: bad port".to_owned(), "port".to_owned()];

        assert_eq!(
            check_trial(&skipped, &refused, second, FORCED),
            Err(StepObstacle::ObjectsAreSkipped(dropped.clone()))
        );

        let allowing = |max| SwitchOptions {
            drop_set_aside: true,
            max_pause: Some(max),
            ..FORCED
        };
        assert_eq!(
            check_trial(&skipped, &refused, second, allowing(second)),
            Ok(dropped)
        );
        assert!(matches!(
            check_trial(&skipped, &refused, second * 2, allowing(second)),
            Err(StepObstacle::PauseTooLong { .. })
        ));
    }
}
