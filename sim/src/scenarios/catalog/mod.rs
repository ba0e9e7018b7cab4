//! The `catalog` scenario: clients register instances, checks flap and watchers read while faults are injected. After
//! the faults the catalog must converge to the union of the agents' registrations.

mod comeback;
mod deploy;
mod generate;
mod inside;
mod names;
mod plan;
mod recorder;
mod response;
mod sidecar;
mod union;
mod watch;

pub use comeback::comeback;
pub use generate::PROFILE;
pub use plan::CatalogPlan;
pub use union::differences;

use crate::harness::cluster::Sidecar;
use crate::harness::{Cluster, Findings, RealAgent};
use muster_checker::History;
use muster_model::simulation::is_planted;
use muster_runtime::Runtime;
use recorder::CatalogRecorder;
use sim_invariants as invariants;
use sim_invariants::Availability;
use sim_invariants::catalog::observed::CatalogObservations;
use sim_plan::{Job, Plan};
use sim_record::{Entry, Violation};
use sim_world as world;
use sim_world::runtime::disk::FsyncMode;
use sim_world::runtime::{JoinHandle, KernelWait, Sim};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Runs a plan.
pub async fn catalog(plan: Arc<Plan>) -> Findings {
    let plan = Arc::new(CatalogPlan::of(&plan));
    let recorder = CatalogRecorder::new(&plan);
    let (companion, shared) = (plan.clone(), recorder.clone());
    let sidecar: Sidecar =
        Arc::new(move |host| Box::pin(sidecar::sidecar(host, companion.clone(), shared.clone())));
    let cluster = Arc::new(Cluster::<RealAgent>::start_with(&plan.base, sidecar));
    for host in plan
        .base
        .clients
        .iter()
        .filter(|_| is_planted("lying-agents"))
    {
        world::with(|w| w.host(*host).disk_state.hardware.fsync_mode = FsyncMode::Lying);
    }
    let programs = start(&cluster, &plan, &recorder);
    drop(Sim::spawn(change_behaviors(plan.clone(), recorder.clone())));
    drop(Sim::spawn(inside::follow(
        cluster.clone(),
        recorder.clone(),
    )));
    cluster.inject_faults(&plan.base).await;
    KernelWait::after(plan.until.saturating_sub(recorder.passed())).await;
    for program in programs {
        program.await.expect("users' hosts have no faults");
    }
    let union = union::settle(&cluster, &plan, &recorder).await;
    let record = world::with(|w| w.take_record());
    let mut seen = recorder.take();
    seen.injected = cluster.faults.injected();
    seen.boots.clone_from(&record.boots);
    seen.applied = record.applied.iter().map(Into::into).collect();
    seen.union = Some(union);
    seen.end = world::with(|w| w.now());
    let checked = invariants::check(&record, &History::default());
    let violations: Vec<Violation> = checked
        .violations
        .into_iter()
        .chain(invariants::catalog::check(
            &seen,
            &Availability::of(&record),
        ))
        .collect();
    Findings {
        violations,
        counts: counts(&seen, record.roles.len()),
    }
}

/// Starts all clients, each on a host without faults.
fn start(
    cluster: &Cluster<RealAgent>,
    plan: &Arc<CatalogPlan>,
    recorder: &CatalogRecorder,
) -> Vec<JoinHandle<()>> {
    let users = &plan.base.users;
    let mut programs = Vec::new();
    for number in 0..plan.instances.len() {
        programs.push(cluster.nodes.spawn_client(
            plan.machines[number],
            deploy::deploy(number, plan.clone(), recorder.clone()),
        ));
    }
    let meddler = plan
        .base
        .programs
        .iter()
        .find(|program| program.job == Job::Meddler)
        .map_or(0, |program| program.number);
    programs.push(cluster.nodes.spawn_client(
        (meddler, users[0]),
        deploy::meddle(plan.clone(), recorder.clone()),
    ));
    for (number, watcher) in plan.watchers.iter().enumerate() {
        programs.push(cluster.nodes.spawn_client(
            (watcher.number, watcher.machine),
            watch::watch(number, plan.clone(), recorder.clone()),
        ));
    }
    for (number, machine, asked) in &plan.resolvers {
        programs.push(cluster.nodes.spawn(
            *machine,
            names::resolve(*number, *asked, plan.clone(), recorder.clone()),
        ));
    }
    programs
}

/// Changes the behaviour of the endpoints on schedule.
async fn change_behaviors(plan: Arc<CatalogPlan>, recorder: CatalogRecorder) {
    for turn in &plan.behavior_changes {
        KernelWait::after(turn.at.saturating_sub(recorder.passed())).await;
        let (instance, behavior) = turn.what;
        recorder.turn(instance, behavior);
        world::record(Entry::plain("mood", instance as u64, behavior as u64));
    }
}

fn counts(seen: &CatalogObservations, leaders: usize) -> BTreeMap<&'static str, u64> {
    let healthy = seen
        .reads
        .iter()
        .filter(|observed_read| observed_read.after > 0)
        .count();
    let agreed = seen
        .union
        .as_ref()
        .and_then(|union| Some(union.agreed? - union.from))
        .map_or(u64::MAX, |took| took / 1_000_000);
    BTreeMap::from([
        (
            "operations",
            (seen.orders.len() + seen.reads.len() + seen.lookups.len()) as u64,
        ),
        ("instances", seen.instances.len() as u64),
        (
            "orders",
            seen.orders
                .iter()
                .filter(|order| order.done.is_some())
                .count() as u64,
        ),
        ("heartbeats", seen.heartbeats.len() as u64),
        ("looks", seen.reads.len() as u64),
        ("blocking", healthy as u64),
        ("names", seen.lookups.len() as u64),
        ("turns", seen.behavior_changes.len() as u64),
        ("inside", seen.inside.len() as u64),
        ("elections", leaders as u64),
        ("faults", seen.injected.len() as u64),
        ("agreed-ms", agreed),
    ])
}

/// How long the catalog may take to agree with the agents before the run gives up.
const TIMEOUT: Duration = Duration::from_secs(150);
