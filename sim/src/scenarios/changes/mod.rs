//! The scenario of changes: programs that write keys in every way there is, others that follow what changes, and one
//! that fetches archives and restores them. Faults strike; then they stop, everything has to reach everybody, and
//! everything that was seen is judged.

mod follower;
mod keeper;
mod plan;
mod recorder;
mod sse;
mod waiter;
mod writer;

pub use plan::STORM;

use crate::checker::rounds::Budget;
use crate::checker::{self, Verdict};
use crate::harness::cluster::Cluster;
use crate::harness::findings::Findings;
use crate::harness::real_agent::{WholeAgent, final_states};
use crate::harness::workload::Recorder;
use crate::invariants;
use crate::invariants::changes::observed::{Answer, Fate, Seen, Told};
use crate::plan::{Job, Op, Plan, Schedule};
use crate::record::Violation;
use crate::world::runtime::KernelWait;
use crate::world::{self, Archives};
use recorder::Book;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Plays a plan.
pub async fn changes(plan: Arc<Plan>) -> Findings {
    let (book, recorder) = (Book::default(), Recorder::new());
    world::with(|w| w.archives = Archives::Judged);
    let cluster = Cluster::<WholeAgent>::start(&plan);
    let programs = start(&cluster, &plan, &book, &recorder);
    cluster.storm(&plan).await;
    let calm_from = world::with(|w| w.now());
    for program in programs {
        program.await.expect("users' machines have no faults");
    }
    KernelWait::after(plan::end(&plan).saturating_sub(book.passed())).await;
    let ends = final_states(&cluster);
    let mut record = world::with(|w| w.seen.take());
    let history = recorder.take().into_record(&mut record);
    let seen = Seen { ends, applied: record.applied.clone(), calm_from, end: world::with(|w| w.now()), ..book.take() };
    let mut violations = invariants::judge(&record, &Default::default()).violations;
    violations.extend(invariants::changes::judge(&seen));
    let silent = plan.servers.iter().filter(|who| !seen.ends.iter().any(|end| end.server == **who));
    violations.extend(silent.map(|who| Violation { id: "R12-liveness", says: format!("{who} does not run at the end"), at: seen.end }));
    // A restore brings back what older indexes were given to, so that the order of the indexes is none.
    let writes = match plan.steps().all(|step| step.op != Op::Restore) {
        true => checker::check(&history, None, Budget::default()),
        false => checker::check_apart_from_indexes(&history, Budget::default()),
    };
    crate::world::timeline::history(&history, &writes);
    if writes.verdict() == Verdict::Illegal {
        violations.extend(Violation::of_history(&writes).map(|found| Violation { id: "K1-linearizable", ..found }));
    }
    let mut counts = counts(&seen);
    counts.insert("operations", history.operations.len() as u64);
    counts.insert("requests", history.operations.iter().filter(|operation| operation.returned().is_some()).count() as u64);
    counts.insert("undecided", writes.undecided.len() as u64);
    counts.insert("elections", record.roles.len() as u64);
    counts.insert("faults", plan.strikes.len() as u64);
    Findings { violations, counts }
}

fn start(cluster: &Cluster<WholeAgent>, plan: &Arc<Plan>, book: &Book, recorder: &Recorder) -> Vec<crate::world::runtime::JoinHandle<()>> {
    let (nodes, keys) = (&cluster.nodes, plan.keys());
    let start = |schedule: Schedule| match (schedule.program().machine, schedule.program().job.clone()) {
        (machine, Job::Follower(prefix)) => nodes.spawn(machine, follower::follow(schedule, prefix, book.clone())),
        (machine, Job::Waiter(agent)) => nodes.spawn(machine, waiter::wait(agent, plan.clone())),
        (machine, Job::Keeper) => nodes.spawn(machine, keeper::keep(schedule, keys.clone(), book.clone(), recorder.clone())),
        (machine, _) => nodes.spawn(machine, writer::write(schedule, keys.clone(), book.clone(), recorder.clone())),
    };
    Schedule::all(plan).map(start).collect()
}

fn counts(seen: &Seen) -> BTreeMap<&'static str, u64> {
    let told =
        |wanted: fn(&Told) -> bool| seen.streams.iter().flat_map(|heard| &heard.told).filter(|(_, told)| wanted(told)).count() as u64;
    let restored = |fate: Fate| seen.restored.iter().filter(|one| one.state.is_some() && one.fate == fate).count() as u64;
    BTreeMap::from([
        ("streams", seen.streams.len() as u64),
        ("fell-silent", seen.streams.iter().filter(|heard| heard.silent.is_some()).count() as u64),
        ("changes-heard", told(|told| matches!(told, Told::Change { .. }))),
        ("of-many-keys", told(|told| matches!(told, Told::Change { rows, .. } if rows.len() > 1))),
        ("alive", told(|told| matches!(told, Told::Alive { .. }))),
        ("refused-future", seen.named.iter().filter(|named| named.answer == Answer::Refused).count() as u64),
        ("gaps", told(|told| matches!(told, Told::Gap { .. }))),
        ("read-anew", seen.anew.len() as u64),
        ("looks", seen.looks.len() as u64),
        ("archives", seen.saved.len() as u64),
        ("restored", restored(Fate::Done)),
        ("restored-perhaps", restored(Fate::Unknown)),
        ("replaced", invariants::changes::Past::of(&seen.applied).replacements().len() as u64),
    ])
}
