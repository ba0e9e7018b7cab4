//! The `changes` scenario: writers, subscribers of change streams, and clients that save and restore archives run under
//! faults. After the faults every change must reach every subscriber.

mod follower;
mod keeper;
mod plan;
mod recorder;
mod sse;
mod waiter;
mod writer;

pub use plan::PROFILE;

use crate::harness::real_agent::final_states;
use crate::harness::workload::HistoryRecorder;
use crate::harness::{Cluster, Findings, RealAgent};
use muster_checker::rounds::Budget;
use muster_checker::{self as checker, Verdict};
use recorder::ChangesRecorder;
use sim_invariants as invariants;
use sim_invariants::changes::observed::{ChangeObservations, FeedEvent, ResumeResult};
use sim_invariants::history_violation;
use sim_plan::{Job, Op, Plan, Schedule};
use sim_record::{Outcome, Violation};
use sim_world::runtime::KernelWait;
use sim_world::{self as world, Archives};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Runs a plan.
pub async fn changes(plan: Arc<Plan>) -> Findings {
    let (observations, recorder) = (ChangesRecorder::default(), HistoryRecorder::new());
    world::with(|w| w.archives = Archives::Checked);
    let cluster = Cluster::<RealAgent>::start(&plan);
    let programs = start(&cluster, &plan, &observations, &recorder);
    cluster.inject_faults(&plan).await;
    let recovery_from = world::with(|w| w.now());
    for program in programs {
        program.await.expect("users' hosts have no faults");
    }
    KernelWait::after(plan::end(&plan).saturating_sub(observations.passed())).await;
    let ends = final_states(&cluster);
    let mut record = world::with(|w| w.take_record());
    let history = recorder.take().into_record(&mut record);
    let seen = ChangeObservations {
        ends,
        applied: record.applied.clone(),
        recovery_from,
        end: world::with(|w| w.now()),
        ..observations.take()
    };
    let mut violations = invariants::check(&record, &Default::default()).violations;
    violations.extend(invariants::changes::check(
        &seen,
        &invariants::Availability::of(&record),
    ));
    let silent = plan
        .servers
        .iter()
        .filter(|host| !seen.ends.iter().any(|end| end.server == **host));
    violations.extend(silent.map(|host| Violation {
        id: "R12-liveness",
        message: format!("{host} does not run at the end"),
        at: seen.end,
    }));
    // A restore brings back older indexes, so they no longer imply an order.
    let writes = match plan.steps().all(|step| step.op != Op::Restore) {
        true => checker::check(&history, None, Budget::default()),
        false => checker::check_apart_from_indexes(&history, Budget::default()),
    };
    sim_world::timeline::history(&history, &writes);
    if writes.verdict() == Verdict::Illegal {
        violations.extend(history_violation(&writes).map(|found| Violation {
            id: "K1-linearizable",
            ..found
        }));
    }
    let mut counts = counts(&seen);
    counts.insert("operations", history.operations.len() as u64);
    counts.insert(
        "requests",
        history
            .operations
            .iter()
            .filter(|operation| operation.returned().is_some())
            .count() as u64,
    );
    counts.insert("undecided", writes.undecided.len() as u64);
    counts.insert("elections", record.roles.len() as u64);
    counts.insert("faults", plan.scheduled_faults.len() as u64);
    Findings { violations, counts }
}

fn start(
    cluster: &Cluster<RealAgent>,
    plan: &Arc<Plan>,
    observations: &ChangesRecorder,
    recorder: &HistoryRecorder,
) -> Vec<sim_world::runtime::JoinHandle<()>> {
    let (nodes, keys) = (&cluster.nodes, plan.keys());
    let start = |schedule: Schedule| match (schedule.client(), schedule.program().job.clone()) {
        (client, Job::Follower(prefix)) => nodes.spawn_client(
            client,
            follower::follow(schedule, prefix, observations.clone()),
        ),
        (client, Job::Waiter(agent)) => {
            nodes.spawn_client(client, waiter::wait(agent, plan.clone()))
        }
        (client, Job::Keeper) => nodes.spawn_client(
            client,
            keeper::keep(
                schedule,
                keys.clone(),
                observations.clone(),
                recorder.clone(),
            ),
        ),
        (client, _) => nodes.spawn_client(
            client,
            writer::write(
                schedule,
                keys.clone(),
                observations.clone(),
                recorder.clone(),
            ),
        ),
    };
    Schedule::all(plan).map(start).collect()
}

fn counts(seen: &ChangeObservations) -> BTreeMap<&'static str, u64> {
    let count_events = |wanted: fn(&FeedEvent) -> bool| {
        seen.streams
            .iter()
            .flat_map(|followed| &followed.events)
            .filter(|(_, event)| wanted(event))
            .count() as u64
    };
    let restored = |outcome: Outcome| {
        seen.restored
            .iter()
            .filter(|one| one.state.is_some() && one.outcome == outcome)
            .count() as u64
    };
    BTreeMap::from([
        ("streams", seen.streams.len() as u64),
        (
            "fell-silent",
            seen.streams
                .iter()
                .filter(|followed| followed.silent.is_some())
                .count() as u64,
        ),
        (
            "changes-heard",
            count_events(|event| matches!(event, FeedEvent::Change { .. })),
        ),
        (
            "of-many-keys",
            count_events(|event| matches!(event, FeedEvent::Change { rows, .. } if rows.len() > 1)),
        ),
        (
            "alive",
            count_events(|event| matches!(event, FeedEvent::Alive { .. })),
        ),
        (
            "refused-future",
            seen.named
                .iter()
                .filter(|named| named.answer == ResumeResult::Refused)
                .count() as u64,
        ),
        (
            "gaps",
            count_events(|event| matches!(event, FeedEvent::Gap { .. })),
        ),
        ("read-anew", seen.reread.len() as u64),
        ("looks", seen.txn_reads.len() as u64),
        ("archives", seen.saved.len() as u64),
        ("restored", restored(Outcome::Ok(()))),
        ("restored-perhaps", restored(Outcome::Unknown)),
        (
            "replaced",
            invariants::changes::ChangeHistory::of(&seen.applied)
                .replacements()
                .len() as u64,
        ),
    ])
}
