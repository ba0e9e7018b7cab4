//! The workload of `changes`: writers, subscribers of change streams, and clients that save and restore archives.
//! After the faults every change must reach every subscriber.

mod follower;
mod keeper;
mod plan;
mod recorder;
mod sse;
mod waiter;
mod writer;

pub use plan::PROFILE;

pub(super) use plan::generate;

use crate::harness::real_agent::final_states;
use crate::harness::workload::HistoryRecorder;
use crate::harness::{Cluster, Findings, Nodes, RealAgent};
use muster_checker::rounds::Budget;
use muster_checker::{self as checker, Verdict};
use recorder::ChangesRecorder;
use sim_invariants::changes::observed::{ChangeObservations, FeedEvent, ResumeResult};
use sim_invariants::{self as invariants, history_violation};
use sim_plan::{Job, Op, Plan, Schedule, Workload};
use sim_record::{Outcome, Record, Violation};
use sim_world::runtime::JoinHandle;
use sim_world::{self as world, Archives};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The clients of one run.
pub(super) struct ChangesWorkload {
    observations: ChangesRecorder,
    /// A restore is a write of every key in it, which the log does not show as such.
    history: HistoryRecorder,
}

impl ChangesWorkload {
    /// Call it before the agents start.
    pub fn prepare() -> ChangesWorkload {
        world::with(|w| w.archives = Archives::Checked);
        ChangesWorkload {
            observations: ChangesRecorder::default(),
            history: HistoryRecorder::new(),
        }
    }

    pub fn start(&self, nodes: &Nodes, plan: &Arc<Plan>) -> Vec<JoinHandle<()>> {
        let keys = plan.keys(plan::PREFIX);
        let start = |schedule: Schedule| {
            let (client, keys) = (schedule.client(), keys.clone());
            let (seen, history) = (self.observations.clone(), self.history.clone());
            match schedule.program().job.clone() {
                Job::Follower(prefix) => {
                    nodes.spawn_client(client, follower::follow(schedule, prefix, seen))
                }
                Job::Waiter(agent) => nodes.spawn_client(client, waiter::wait(agent, plan.clone())),
                Job::Keeper => {
                    nodes.spawn_client(client, keeper::keep(schedule, keys, seen, history))
                }
                _ => nodes.spawn_client(client, writer::write(schedule, keys, seen, history)),
            }
        };
        Schedule::of(plan, Workload::Changes).map(start).collect()
    }

    pub fn check(self, cluster: &Cluster<RealAgent>, plan: &Plan, record: &Record) -> Findings {
        let recording = self.history.take();
        let history = recording.history;

        let mut seen = ChangeObservations {
            ends: final_states(cluster),
            applied: record.applied.clone(),
            recovery_from: record.recovery.as_ref().map_or(0, |it| it.from),
            // The subscribers leave then, and the run may go on.
            end: plan::end(plan).as_nanos() as u64,
            ..self.observations.take()
        };
        seen.malformed.extend(recording.malformed);
        let mut violations = invariants::changes::check(&seen);

        // A restore brings back older indexes, so they no longer imply an order.
        let writes = if plan.steps().any(|step| step.op == Op::Restore) {
            checker::check_apart_from_indexes(&history, Budget::default())
        } else {
            checker::check(&history, None, Budget::default())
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
        counts.insert("undecided", writes.undecided.len() as u64);
        Findings { violations, counts }
    }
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
