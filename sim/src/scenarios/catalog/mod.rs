//! The workload of `catalog`: clients register instances, checks flap and watchers read.
//!
//! After the faults the catalog must converge to the union of the agents' registrations.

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

pub use generate::PROFILE;
pub use plan::CatalogPlan;
pub use union::differences;

pub(super) use generate::generate;

use crate::harness::cluster::Sidecar;
use crate::harness::{Cluster, Findings, RealAgent};
use muster_model::simulation::is_planted;
use muster_runtime::Runtime;
use recorder::CatalogRecorder;
use sim_invariants as invariants;
use sim_invariants::Availability;
use sim_invariants::catalog::observed::{CatalogObservations, Union};
use sim_plan::{Job, Plan};
use sim_record::{Entry, Record};
use sim_world as world;
use sim_world::runtime::disk::FsyncMode;
use sim_world::runtime::{JoinHandle, KernelWait, Sim};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The clients and services of one run.
pub(super) struct CatalogWorkload {
    plan: Arc<CatalogPlan>,
    recorder: CatalogRecorder,
    /// Set by [`settle`](Self::settle).
    union: Option<Union>,
}

impl CatalogWorkload {
    pub fn prepare(plan: &Arc<Plan>) -> CatalogWorkload {
        let plan = Arc::new(CatalogPlan::of(plan));
        CatalogWorkload {
            recorder: CatalogRecorder::new(&plan),
            plan,
            union: None,
        }
    }

    /// The services that run beside each agent.
    pub fn sidecar(&self) -> Sidecar {
        let (plan, recorder) = (self.plan.clone(), self.recorder.clone());
        Arc::new(move |host| Box::pin(sidecar::sidecar(host, plan.clone(), recorder.clone())))
    }

    pub fn start(&self, cluster: &Arc<Cluster<RealAgent>>) -> Vec<JoinHandle<()>> {
        let (plan, recorder) = (&self.plan, &self.recorder);
        if is_planted("lying-agents") {
            for host in &plan.base.clients {
                world::with(|w| w.host(*host).disk_state.hardware.fsync_mode = FsyncMode::Lying);
            }
        }

        let programs = start(cluster, plan, recorder);
        drop(Sim::spawn(change_behaviors(plan.clone(), recorder.clone())));
        drop(Sim::spawn(inside::follow(
            cluster.clone(),
            recorder.clone(),
        )));
        programs
    }

    /// Waits for the end of the workload, and until the catalog agrees with the agents.
    pub async fn settle(&mut self, cluster: &Cluster<RealAgent>) {
        KernelWait::after(self.plan.until.saturating_sub(self.recorder.passed())).await;
        self.union = Some(union::settle(cluster, &self.plan, &self.recorder).await);
    }

    pub fn check(
        self,
        cluster: &Cluster<RealAgent>,
        record: &Record,
        availability: &Availability,
    ) -> Findings {
        let mut seen = self.recorder.take();
        seen.injected = cluster.faults.injected();
        seen.boots.clone_from(&record.boots);
        seen.applied = record.applied.iter().map(Into::into).collect();
        seen.union = self.union;
        seen.end = world::now();

        Findings {
            violations: invariants::catalog::check(&seen, availability),
            counts: counts(&seen),
        }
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

fn counts(seen: &CatalogObservations) -> BTreeMap<&'static str, u64> {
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
        ("names", seen.lookups.len() as u64),
        ("turns", seen.behavior_changes.len() as u64),
        ("inside", seen.inside.len() as u64),
        ("agreed-ms", agreed),
    ])
}

/// How long the catalog may take to agree with the agents before the run gives up.
const TIMEOUT: Duration = Duration::from_secs(150);
