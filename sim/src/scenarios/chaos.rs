//! The workload of keys, and the presets that run it alone.

use crate::harness::Findings;
use crate::harness::workload::{self, HistoryRecorder};
use muster_checker::{Action, Mode, Operation, Outcome, Verdict};
use sim_invariants::history_violation;
use sim_invariants::{self as invariants, CheckResult};
use sim_plan::{FaultKind, FaultProfile, Feature, Plan};
use sim_record::{Prng, Record, Violation};
use std::collections::BTreeMap;
use std::time::Duration;

/// Upper limit for links between agents. The `networks` scenario has slower ones.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(150);

/// The workload continues after the faults, because time limits apply only to a settled cluster.
pub const PROFILE: FaultProfile = FaultProfile {
    lasts: Duration::from_secs(45),
    afterwards: Duration::from_secs(8),
    clients: 0,
    pause: 500..5_000,
    kinds: &[
        FaultKind::COMMON,
        FaultKind::SELDOM,
        FaultKind::AIMED,
        FaultKind::ROUGH,
        FaultKind::DAMAGE,
    ],
    features: Feature::OF_AGENTS,
    runbooks: FaultKind::RUNBOOKS,
    runbook_ppm: 60_000,
    jobs: &["user"],
    finish: |plan, overrides| {
        let mut rng = Prng::new(plan.seed, "surroundings", 0);
        if rng.chance(250_000) {
            plan.generate_agent_settings();
        }
        if rng.chance(200_000) {
            plan.generate_links(MAX_ROUND_TRIP, false);
        }
        plan.generate_patient_clients(overrides);
        workload::generate_users(plan, plan.workload_end());
    },
};

/// Like `PROFILE`, but agents also leave, and are removed, renamed and wiped.
pub const TURNOVER: FaultProfile = FaultProfile {
    lasts: Duration::from_secs(25),
    clients: 1,
    kinds: &[FaultKind::MEMBERSHIP, FaultKind::COMMON, &[FaultKind::Trap]],
    ..PROFILE
};

/// Like `PROFILE`, with an operator at work in nearly every plan, and without the damage that would stop one.
pub const OPERATOR: FaultProfile = FaultProfile {
    clients: 1,
    pause: 1_000..10_000,
    kinds: &[FaultKind::COMMON, FaultKind::SELDOM, FaultKind::AIMED],
    runbook_ppm: 300_000,
    ..PROFILE
};

/// Rotations of the gossip key, under the faults that make an agent miss or forget a key.
pub const NEW_KEYS: FaultProfile = FaultProfile {
    kinds: &[&[
        FaultKind::PowerLoss,
        FaultKind::ProcessCrash,
        FaultKind::Partition,
    ]],
    runbooks: &[FaultKind::KeyRotation],
    runbook_ppm: 1_000_000,
    ..OPERATOR
};

/// Patient clients in every plan.
pub(crate) const DEADLINES: FaultProfile = FaultProfile {
    finish: |plan, _| {
        plan.add_patient_clients(&mut Prng::new(plan.seed, "patient-clients", 0));
        workload::generate_users(plan, plan.workload_end());
    },
    ..PROFILE
};

/// A live migration in every plan.
pub(crate) const MIGRATIONS: FaultProfile = FaultProfile {
    runbooks: &[FaultKind::Migration],
    // A migration is drawn at half of this rate.
    runbook_ppm: 2_000_000,
    ..OPERATOR
};

/// The simulator's benchmark: three servers under a steady load, without faults.
pub const STEADY: FaultProfile = FaultProfile {
    kinds: &[],
    features: &[],
    runbooks: &[],
    finish: |plan, _| {
        let (servers, users) = (plan.servers[..3].to_vec(), plan.users.clone());
        *plan = Plan {
            servers,
            users,
            storm: plan.storm,
            afterwards: plan.afterwards,
            ..Plan::empty(plan.scenario, plan.seed)
        };
        workload::generate_steady_users(plan, plan.workload_end());
    },
    ..PROFILE
};

/// Checks the history of keys, and the invariants of the cluster that need no other workload.
pub(super) fn check(
    plan: &Plan,
    recorder: &HistoryRecorder,
    record: &mut Record,
    old: Option<&Record>,
) -> Findings {
    let history = recorder.take().into_record(record);
    let mut checked = invariants::check_after(old, record, &history);
    if plan.links.is_empty() {
        let faults = record.injected.as_deref().unwrap_or_default();
        let unserved = invariants::bystander::violation(&history.operations, faults);
        checked.violations.extend(unserved);
    } else {
        let too_fast = invariants::fresh_proof::violation(plan, record, &history.operations);
        checked.violations.extend(too_fast);
    }

    let mut counts = counts(&history.operations);
    counts.insert("operations", history.operations.len() as u64);
    counts.insert("undecided-keys", checked.report.undecided.len() as u64);
    Findings {
        violations: violations(&checked),
        counts,
    }
}

fn violations(checked: &CheckResult) -> Vec<Violation> {
    // The servers' apply order was verified against every response and against real time, so a legal order exists. If
    // the search gives up, only the cross-check is missing.
    let counts = checked.report.verdict() != Verdict::Unknown;
    checked
        .violations
        .iter()
        .cloned()
        .chain(history_violation(&checked.report).filter(|_| counts))
        .collect()
}

fn counts(operations: &[Operation]) -> BTreeMap<&'static str, u64> {
    let count = |wanted: fn(&Operation) -> bool| {
        operations
            .iter()
            .filter(|operation| wanted(operation))
            .count() as u64
    };
    BTreeMap::from([
        (
            "acknowledged",
            count(|o| matches!(o.outcome, Outcome::Wrote { .. })),
        ),
        (
            "read",
            count(|o| matches!(o.outcome, Outcome::Read { .. }) && !is_stale(o)),
        ),
        (
            "stale",
            count(|o| matches!(o.outcome, Outcome::Read { .. }) && is_stale(o)),
        ),
        (
            "unknown",
            count(|o| o.action.writes() && o.outcome == Outcome::Unknown),
        ),
    ])
}

fn is_stale(operation: &Operation) -> bool {
    matches!(operation.action, Action::Get { mode: Mode::Stale })
}

#[cfg(test)]
mod tests {
    use super::violations;
    use crate::harness::run::simulate;
    use muster_checker::Report;
    use sim_invariants::CheckResult;

    #[test]
    fn a_search_that_gives_up_counts_only_where_the_log_was_not_verified() {
        let simulated = simulate(0, None, || async {
            let report = Report {
                lacks_evidence: false,
                operations: 1,
                keys: 1,
                steps: 1,
                broken: None,
                counterexample: None,
                undecided: vec!["w/0".into()],
                depends_on_order: false,
                warnings: Vec::new(),
            };
            let alone = sim_invariants::history_violation(&report).map(|violation| violation.id);
            (
                alone,
                violations(&CheckResult {
                    violations: Vec::new(),
                    report,
                }),
            )
        });
        assert_eq!(simulated.value, Ok((Some("K7-decided"), Vec::new())));
    }
}
