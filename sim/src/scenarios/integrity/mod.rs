//! `chaos` with faults that break Raft's assumptions, and the checks that a plan with such faults adds to its run.

mod apart;
mod repairs;

pub(super) use apart::watching_outsiders;
pub(super) use repairs::await_repairs;

use super::chaos;
use crate::harness::workload;
use sim_plan::{FaultKind, FaultProfile};
use sim_record::observation::OnDisk;
use sim_world as world;
use std::time::Duration;

/// Each of these is in half of the plans.
const MAIN_KINDS: &[FaultKind] = &[
    FaultKind::StreamCorruption,
    FaultKind::Revert,
    FaultKind::Rot,
    FaultKind::ReadErrors,
    FaultKind::Divergence,
    FaultKind::Clone,
    FaultKind::SecondCluster,
    FaultKind::Partition,
    FaultKind::ProcessCrash,
    FaultKind::PowerLoss,
];
const OTHER_KINDS: &[FaultKind] = &[
    FaultKind::OneWay,
    FaultKind::Loss,
    FaultKind::Freeze,
    FaultKind::Stop,
    FaultKind::CrashLoop,
    FaultKind::Transfer,
];

/// The plans of `integrity`.
pub const PROFILE: FaultProfile = FaultProfile {
    lasts: Duration::from_secs(35),
    clients: 1,
    kinds: &[MAIN_KINDS, OTHER_KINDS],
    runbook_ppm: 250_000,
    finish: |plan, _| workload::generate_users(plan, plan.workload_end()),
    ..chaos::PROFILE
};

/// How much damage was done. The number of faults does not tell, since some are withheld.
pub(super) fn counts() -> impl Iterator<Item = (&'static str, u64)> {
    let counts = world::with(|w| {
        let reverted = w
            .raft_audit
            .disks
            .iter()
            .filter(|event| event.what == OnDisk::Reverted);
        [
            ("damaged-files", w.damage.files.len() as u64),
            ("reverted-disks", reverted.count() as u64),
            ("altered-states", w.damage.ever_altered.len() as u64),
        ]
    });
    counts.into_iter().filter(|(_, count)| *count > 0)
}
