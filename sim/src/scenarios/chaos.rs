//! The default scenario: a KV workload under random faults, then a recovery phase, then all checks.

use crate::harness::backups::recover_from_backups;
use crate::harness::recovery::settle;
use crate::harness::script::until;
use crate::harness::workload::{self, HistoryRecorder};
use crate::harness::{Cluster, Findings, Nodes, RealAgent, operator};
use crate::scenarios::integrity;
use crate::scenarios::joining::is_one_cluster;
use muster_checker::{Action, Mode, Operation, Outcome, Verdict};
use muster_logic::autopilot::DEAD_GRACE;
use muster_model::simulation::is_planted;
use sim_invariants::history_violation;
use sim_invariants::{self as invariants, CheckResult};
use sim_plan::{FaultKind, FaultProfile, Feature, Plan};
use sim_record::judgements::judged;
use sim_record::observation::LivenessProbe;
use sim_record::{Prng, Violation};
use sim_world as world;
use sim_world::runtime::disk::FsyncMode;
use std::collections::BTreeMap;
use std::sync::Arc;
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
    prefix: workload::PREFIX,
    finish: |plan, overrides| {
        let mut rng = Prng::new(plan.seed, "surroundings", 0);
        if rng.chance(250_000) {
            plan.generate_agent_settings();
        }
        if rng.chance(200_000) {
            plan.generate_links(MAX_ROUND_TRIP, false);
        }
        plan.generate_patient_clients(overrides);
        workload::generate_users(plan, plan.storm + PROFILE.afterwards);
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
            ..Plan::empty(plan.scenario, plan.seed)
        };
        workload::generate_steady_users(plan, plan.storm + PROFILE.afterwards);
    },
    ..PROFILE
};

/// How long a server may take to get its vote back: a dead member's name is free after a minute, and autopilot watches
/// a new server for a while.
const SEATED_WITHIN: Duration = Duration::from_secs(120);

/// Runs a plan.
pub async fn chaos(plan: Arc<Plan>) -> Findings {
    let cluster = Cluster::<RealAgent>::start(&plan);
    for host in plan
        .agents()
        .into_iter()
        .filter(|_| is_planted("lying-fsync"))
    {
        world::with(|w| w.host(host).disk_state.hardware.fsync_mode = FsyncMode::Lying);
    }
    let recorder = HistoryRecorder::new();
    let start_users = async {
        if plan.has(Feature::Migration) {
            operator::follow_old_cluster(&cluster.faults).await;
        }
        workload::start(&cluster.nodes, &plan, &recorder)
    };
    let faults = integrity::watching_outsiders(&cluster, &plan, cluster.inject_faults(&plan));
    let timing = workload::time_requests(&plan, || cluster.leader());
    let (users, (), ()) = tokio::join!(biased; start_users, faults, timing);

    await_returns(&cluster, &plan).await;
    integrity::await_repairs(&cluster, &plan).await;
    let recovery = settle(&cluster, &plan, || prove(&cluster.nodes, &plan, &recorder)).await;
    for user in users {
        user.await.expect("users' hosts have no faults");
    }
    recover_from_backups(&cluster, &plan).await;

    let mut record = world::with(|w| w.take_record());
    record.recovery = Some(recovery);
    let history = recorder.take().into_record(&mut record);
    let mut checked = if plan.has(Feature::Migration) {
        invariants::check_migration(&record, &history)
    } else {
        invariants::check(&record, &history)
    };
    if plan.links.is_empty() {
        let faults = record.injected.as_deref().unwrap_or_default();
        let unserved = invariants::bystander::violation(&history.operations, faults);
        checked.violations.extend(unserved);
    }

    let mut counts = counts(&history.operations, &record.roles.len(), &plan);
    counts.extend(integrity::counts());
    counts.insert("operations", history.operations.len() as u64);
    counts.insert("undecided-keys", checked.report.undecided.len() as u64);
    Findings {
        violations: violations(&checked),
        counts,
    }
}

/// Runs the liveness trials on a user's host.
pub(super) async fn prove(
    nodes: &Nodes,
    plan: &Plan,
    recorder: &HistoryRecorder,
) -> Vec<LivenessProbe> {
    let (agents, recorder) = (plan.agents(), recorder.clone());
    let trying = nodes.spawn(plan.users[0], async move {
        workload::trials(&agents, &recorder).await
    });
    trying.await.expect("users' hosts have no faults")
}

/// Waits for the agents that have left or were removed.
pub(super) async fn await_returns(cluster: &Cluster<RealAgent>, plan: &Plan) {
    if !plan
        .scheduled_faults
        .iter()
        .any(|scheduled| scheduled.fault.removes_voter() || scheduled.lasts > DEAD_GRACE)
    {
        return;
    }
    // An operator's last request may still be waiting for a leader.
    sim_world::runtime::KernelWait::after(Duration::from_secs(8)).await;

    judged("J4-everyone-comes-back", 1);
    if !until(SEATED_WITHIN, || {
        is_one_cluster(cluster, &plan.servers)
            && crate::harness::recovery::sees_everyone(cluster, plan)
    })
    .await
    {
        let message =
            format!("{SEATED_WITHIN:?} after the faults an agent or a vote is still missing");
        world::with(|w| w.fail("J4-everyone-comes-back", message));
    }
}

pub(super) fn violations(checked: &CheckResult) -> Vec<Violation> {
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

fn counts(operations: &[Operation], leaders: &usize, plan: &Plan) -> BTreeMap<&'static str, u64> {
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
        ("elections", *leaders as u64),
        ("faults", plan.scheduled_faults.len() as u64),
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
                operations: 1,
                keys: 1,
                steps: 1,
                broken: None,
                counterexample: None,
                undecided: vec!["w/0".into()],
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
