//! The workload of `locks`: clients contend for locks, write with fencing tokens and stall, while others run
//! transactions or refresh keys with a TTL. After the faults all renewals stop, and every session must expire.

mod beacon;
mod contender;
mod hand_over;
mod plan;
mod recorder;
mod tuple;

pub use hand_over::hand_over;
pub use plan::PROFILE;

pub(super) use plan::generate;

use crate::harness::real_agent::{final_states, leader_state};
use crate::harness::script::poll_until;
use crate::harness::{Cluster, Findings, Nodes, RealAgent};
use muster_checker::rounds::Budget;
use muster_checker::{self as checker, History, Verdict};
use recorder::LocksRecorder;
use sim_invariants as invariants;
use sim_invariants::history_violation;
use sim_invariants::locks::observed::LockObservations;
use sim_invariants::state_model::StateModel;
use sim_plan::{Job, Plan, Schedule, Workload};
use sim_record::judgements::judged;
use sim_record::{Outcome, Record, Violation};
use sim_world::runtime::JoinHandle;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long abandoned sessions are observed at most: twice the longest TTL, and an election.
const WATCHED: Duration = Duration::from_secs(40);

/// The clients of one run.
#[derive(Default)]
pub(super) struct LocksWorkload(LocksRecorder);

impl LocksWorkload {
    pub fn start(&self, nodes: &Nodes, plan: &Arc<Plan>) -> Vec<JoinHandle<()>> {
        let start = |schedule: Schedule| {
            let (client, recorder) = (schedule.client(), self.0.clone());
            match schedule.program().job {
                Job::Contender => {
                    nodes.spawn_client(client, contender::contend(schedule, recorder))
                }
                Job::Beacon(ttl) => {
                    nodes.spawn_client(client, beacon::keep_alive(schedule, ttl, recorder))
                }
                _ => nodes.spawn_client(client, tuple::tuple(schedule, recorder)),
            }
        };
        Schedule::of(plan, Workload::Locks).map(start).collect()
    }

    pub fn check(self, cluster: &Cluster<RealAgent>, record: &Record) -> Findings {
        let (mut seen, history) = self.0.take();
        seen.ends = final_states(cluster);
        seen.end = sim_world::now();
        let mut violations = invariants::locks::check(&seen, record);

        let transactions = checker::check(&history, None, Budget::default());
        sim_world::timeline::history(&history, &transactions);
        judged("L6-transactions-linearizable", history.operations.len());
        if transactions.verdict() == Verdict::Illegal {
            violations.extend(history_violation(&transactions).map(|found| Violation {
                id: "L6-transactions-linearizable",
                ..found
            }));
        }

        let undecided = u64::from(transactions.verdict() == Verdict::Unknown);
        Findings {
            violations,
            counts: counts(&seen, &history, undecided),
        }
    }
}

/// Waits until no timer runs any more. Q11 reports one that is left.
pub(super) async fn await_expiries(cluster: &Cluster<RealAgent>) {
    let has_no_timers =
        || leader_state(cluster).is_some_and(|it| StateModel::of(&it).timers().is_empty());
    poll_until(Duration::from_secs(1), WATCHED, has_no_timers).await;
}

fn counts(
    seen: &LockObservations,
    history: &History,
    undecided: u64,
) -> BTreeMap<&'static str, u64> {
    let fenced = |outcome: Outcome| {
        seen.fenced
            .iter()
            .filter(|write| write.outcome == outcome)
            .count() as u64
    };
    BTreeMap::from([
        (
            "operations",
            (history.operations.len() + seen.fenced.len()) as u64,
        ),
        ("locks", seen.taken.len() as u64),
        ("fenced", fenced(Outcome::Ok(()))),
        ("fenced-off", fenced(Outcome::Failed)),
        (
            "transactions",
            history
                .operations
                .iter()
                .filter(|operation| operation.returned().is_some())
                .count() as u64,
        ),
        ("undecided", undecided),
    ])
}
