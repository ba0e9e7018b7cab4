//! The `locks` scenario: under faults, clients contend for locks, write with fencing tokens and stall, while others run
//! transactions or refresh keys with a TTL. After the faults all renewals stop, and every session must expire.

mod beacon;
mod contender;
mod dead_holder;
mod hand_over;
mod plan;
mod recorder;
mod tuple;

pub use dead_holder::dead_holder;
pub use hand_over::hand_over;
pub use plan::PROFILE;

use crate::harness::real_agent::final_states;
use crate::harness::{Cluster, Findings, RealAgent};
use muster_checker::rounds::Budget;
use muster_checker::{self as checker, History, Verdict};
use recorder::LocksRecorder;
use sim_invariants as invariants;
use sim_invariants::Availability;
use sim_invariants::history_violation;
use sim_invariants::locks::observed::LockObservations;
use sim_plan::{Job, Plan, Schedule};
use sim_record::judgements::judged;
use sim_record::{Outcome, Violation};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long abandoned sessions are observed: twice the longest TTL, and an election.
const WATCHED: Duration = Duration::from_secs(40);

/// Runs a plan.
pub async fn locks(plan: Arc<Plan>) -> Findings {
    let recorder = LocksRecorder::default();
    let cluster = Cluster::<RealAgent>::start(&plan);
    let start = |schedule: Schedule| match (schedule.client(), &schedule.program().job) {
        (client, Job::Contender) => cluster
            .nodes
            .spawn_client(client, contender::contend(schedule, recorder.clone())),
        (client, &Job::Beacon(ttl)) => cluster
            .nodes
            .spawn_client(client, beacon::keep_alive(schedule, ttl, recorder.clone())),
        (client, _) => cluster
            .nodes
            .spawn_client(client, tuple::tuple(schedule, recorder.clone())),
    };
    let programs: Vec<_> = Schedule::all(&plan).map(start).collect();
    cluster.inject_faults(&plan).await;
    for program in programs {
        program.await.expect("users' hosts have no faults");
    }
    KernelWait::after((plan::until(&plan) + WATCHED).saturating_sub(recorder.passed())).await;
    let ends = final_states(&cluster);
    let record = world::with(|w| w.take_record());
    let (mut seen, history) = recorder.take();
    seen.ends = ends;

    let availability = Availability::of(&record);
    seen.delayed_commits = availability.delayed_commits();
    for renewal in &mut seen.renewals {
        renewal.over = availability.last_arrival(renewal.agent, &(renewal.invoked..renewal.over));
    }
    for sign in &mut seen.signs {
        sign.last_arrival = availability.last_arrival(sign.agent, &(sign.invoked..sign.over));
    }

    seen.roles.clone_from(&record.roles);
    seen.applied.clone_from(&record.applied);
    seen.end = world::with(|w| w.now());
    let mut violations = invariants::check(&record, &History::default()).violations;
    violations.extend(invariants::locks::check(&seen));
    let transactions = checker::check(&history, None, Budget::default());
    sim_world::timeline::history(&history, &transactions);
    let undecided = u64::from(transactions.verdict() == Verdict::Unknown);
    judged("L6-transactions-linearizable", history.operations.len());
    if transactions.verdict() == Verdict::Illegal {
        violations.extend(history_violation(&transactions).map(|found| Violation {
            id: "L6-transactions-linearizable",
            ..found
        }));
    }
    let mut counts = counts(&seen, &history, record.roles.len(), undecided);
    counts.insert("faults", cluster.faults.injected().len() as u64);
    Findings { violations, counts }
}

fn counts(
    seen: &LockObservations,
    history: &History,
    leaders: usize,
    undecided: u64,
) -> BTreeMap<&'static str, u64> {
    let fenced = |outcome: Outcome| {
        seen.fenced
            .iter()
            .filter(|write| write.outcome == outcome)
            .count() as u64
    };
    let invariants::locks::Replay { ended, lives, .. } =
        invariants::locks::Replay::of(&seen.applied);
    let lapsed = lives
        .iter()
        .filter(|life| matches!(life.ended, Some((_, invariants::locks::LifeEnd::Expired))))
        .count();
    let expired = ended
        .iter()
        .filter(|ended| ended.cause == invariants::locks::Cause::Expired)
        .count();
    BTreeMap::from([
        (
            "operations",
            (history.operations.len()
                + seen.sessions.len()
                + seen.renewals.len()
                + seen.fenced.len()
                + seen.signs.len()) as u64,
        ),
        ("sessions", seen.sessions.len() as u64),
        (
            "renewals",
            seen.renewals
                .iter()
                .filter(|renewal| renewal.outcome == Outcome::Ok(()))
                .count() as u64,
        ),
        ("locks", seen.taken.len() as u64),
        ("fenced", fenced(Outcome::Ok(()))),
        ("fenced-off", fenced(Outcome::Failed)),
        ("verified", seen.verified.len() as u64),
        ("expired", expired as u64),
        ("ended-otherwise", (ended.len() - expired) as u64),
        (
            "refreshed",
            seen.signs
                .iter()
                .filter(|sign| sign.value.is_none() && sign.outcome == Outcome::Ok(()))
                .count() as u64,
        ),
        ("lapsed", lapsed as u64),
        (
            "transactions",
            history
                .operations
                .iter()
                .filter(|operation| operation.returned().is_some())
                .count() as u64,
        ),
        ("undecided", undecided),
        ("elections", leaders as u64),
    ])
}
