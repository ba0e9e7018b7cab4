//! Runs every generated plan of whole agents: its workloads under its faults, the recovery phase, and all checks.
//!
//! The plan's programs decide which workloads run. `chaos`, `catalog`, `locks`, `changes` and `everything` are presets
//! that generate one of them, and `together` generates several.

use super::catalog::{self, CatalogWorkload};
use super::changes::{self, ChangesWorkload};
use super::everything::{self, ApiWorkload};
use super::locks::{self, LocksWorkload};
use super::{Scenario, chaos, evidence, integrity, membership};
use crate::harness::real_agent::OWN_TOKEN;
use crate::harness::recovery::{await_quiet_log, settle};
use crate::harness::workload::{self, HistoryRecorder, calls};
use crate::harness::{Cluster, Findings, RealAgent, audit_log, backups, operator};
use muster_model::Timestamp;
use muster_model::simulation::is_planted;
use muster_runtime::Runtime;
use sim_invariants::api::{
    self, ANONYMOUS, ApiRun, DefaultTokens, ModelHistory, PRIMARY, datacenter_of,
};
use sim_invariants::{Availability, fallbacks};
use sim_plan::outsiders::OLD_SERVER;
use sim_plan::{FaultKind, FaultProfile, Feature, Op, Plan, ScenarioOverrides, Workload};
use sim_record::observation::{LivenessProbe, Recovery};
use sim_record::{Prng, Record};
use sim_world::runtime::disk::FsyncMode;
use sim_world::runtime::{JoinHandle, Sim};
use sim_world::{self as world, now};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The plans of `together`, with the faults that every workload tolerates.
pub const TOGETHER: FaultProfile = FaultProfile {
    lasts: Duration::from_secs(30),
    afterwards: Duration::from_secs(15),
    clients: 1,
    pause: 1_000..8_000,
    kinds: &[FaultKind::COMMON, FaultKind::SELDOM, FaultKind::AIMED],
    features: Feature::OF_AGENTS,
    runbooks: FaultKind::MAINTENANCE_AND_RECOVERY,
    runbook_ppm: 100_000,
    jobs: &[
        "user",
        "contender",
        "tuple",
        "beacon",
        "writer",
        "follower",
        "waiter",
        "keeper",
        "instance",
        "meddler",
        "watcher",
        "resolver",
    ],
    finish: generate_together,
};

/// Generates three of the four workloads, or all.
fn generate_together(plan: &mut Plan, _: &ScenarioOverrides) {
    let generators: [fn(&mut Plan); 4] = [
        |plan| workload::generate_users(plan, plan.workload_end()),
        locks::generate,
        |plan| changes::generate(plan, false),
        catalog::generate,
    ];

    let omitted = Prng::new(plan.seed, "together", 0).below(5);
    for (_, generate) in (0..).zip(generators).filter(|(it, _)| *it != omitted) {
        generate(plan);
    }
}

/// The workloads of a run. That of keys is always there, because the trials of the recovery phase belong to it.
pub(super) struct Workloads {
    keys: HistoryRecorder,
    locks: Option<LocksWorkload>,
    changes: Option<ChangesWorkload>,
    catalog: Option<CatalogWorkload>,
    api: Option<ApiWorkload>,
    /// The management token of a cluster whose clients have bootstrapped its ACLs.
    pub(super) bootstrap_token: Option<String>,
}

/// Runs a plan.
pub async fn run(plan: Arc<Plan>) -> Findings {
    observe(plan).await.0
}

/// Like [`run`], and also returns the record of each datacenter.
pub(super) async fn observe(plan: Arc<Plan>) -> (Findings, BTreeMap<String, Record>) {
    let workloads = Workloads::prepare(&plan);
    let sidecar = workloads.catalog.as_ref().map(CatalogWorkload::sidecar);
    let cluster = Arc::new(Cluster::<RealAgent>::launch(&plan, sidecar));

    backups::install_ship_command(&plan);
    membership::watch_former_names(&cluster, &plan);
    if is_planted("lying-fsync") {
        for host in plan.agents() {
            world::with(|w| w.host(host).disk_state.hardware.fsync_mode = FsyncMode::Lying);
        }
    }

    let start = async {
        if plan.has(Feature::Migration) {
            operator::follow_old_cluster(&cluster.faults).await;
        }
        workloads.start(&cluster, &plan)
    };
    let faults = integrity::watching_outsiders(&cluster, &plan, cluster.inject_faults(&plan));
    let timing = workload::time_requests(&plan, || cluster.leader());
    let (clients, (), ()) = tokio::join!(biased; start, faults, timing);

    workloads.finish(&cluster, &plan, clients).await
}

impl Workloads {
    /// Call it before the agents start.
    pub(super) fn prepare(plan: &Arc<Plan>) -> Workloads {
        calls::start();

        // Its other datacenters are there even if shrinking has removed all clients.
        let profile = Scenario::find(plan.scenario).ok().and_then(|it| it.profile);
        let has_api = profile.is_some_and(|it| it.jobs.contains(&"client"));

        let has = |workload| plan.has_workload(workload);
        Workloads {
            keys: HistoryRecorder::new(),
            locks: has(Workload::Locks).then(LocksWorkload::default),
            changes: has(Workload::Changes).then(ChangesWorkload::prepare),
            catalog: has(Workload::Catalog).then(|| CatalogWorkload::prepare(plan)),
            api: has_api.then(|| ApiWorkload::prepare(plan)),
            bootstrap_token: None,
        }
    }

    fn start(&self, cluster: &Arc<Cluster<RealAgent>>, plan: &Arc<Plan>) -> Vec<JoinHandle<()>> {
        let nodes = &cluster.nodes;

        let mut clients = workload::start(nodes, plan, &self.keys);
        clients.extend(workload::aim_at_leases(cluster, plan, &self.keys));
        clients.extend(self.locks.iter().flat_map(|it| it.start(nodes, plan)));
        clients.extend(self.changes.iter().flat_map(|it| it.start(nodes, plan)));
        clients.extend(self.catalog.iter().flat_map(|it| it.start(cluster)));
        clients.extend(self.api.iter().flat_map(|it| it.start(nodes, plan)));
        clients
    }

    /// Runs the recovery phase, in which `clients` end, and all checks.
    pub(super) async fn finish(
        mut self,
        cluster: &Cluster<RealAgent>,
        plan: &Plan,
        clients: Vec<JoinHandle<()>>,
    ) -> (Findings, BTreeMap<String, Record>) {
        let recovery = self.recover(cluster, plan, clients).await;
        let mut record = world::with(|w| w.take_record());
        record.recovery = Some(recovery);

        self.check(cluster, plan, record)
    }

    /// Waits until the cluster and every workload have converged.
    async fn recover(
        &mut self,
        cluster: &Cluster<RealAgent>,
        plan: &Plan,
        clients: Vec<JoinHandle<()>>,
    ) -> Recovery {
        let mut primary = plan.clone();
        if self.api.is_some() {
            primary
                .clients
                .retain(|host| datacenter_of(*host) == PRIMARY);
        }
        membership::await_members(cluster, &primary).await;
        integrity::await_repairs(cluster, &primary).await;

        // The trials wait for clients that could delete their keys.
        let may_lose_trials = self.api.is_some() || plan.steps().any(|it| it.op == Op::Restore);
        let early_trials = async || {
            if may_lose_trials {
                return Vec::new();
            }
            self.prove(cluster, &primary, &self.keys).await
        };
        let mut recovery = settle(cluster, &primary, early_trials).await;
        evidence::await_healthy_members(cluster).await;

        for client in clients {
            client.await.expect("users' hosts have no faults");
        }
        if may_lose_trials {
            recovery.trials = self.prove(cluster, &primary, &HistoryRecorder::new()).await;
        }

        await_quiet_log(cluster, &primary).await;
        if let Some(catalog) = &mut self.catalog {
            catalog.settle(cluster).await;
        }
        if self.locks.is_some() {
            locks::await_expiries(cluster).await;
        }
        if self.api.is_some() {
            everything::await_sync(cluster, &primary).await;
        }
        backups::recover_from_backups(cluster, &primary).await;
        recovery
    }

    /// Runs the liveness trials on a user's host.
    async fn prove(
        &self,
        cluster: &Cluster<RealAgent>,
        plan: &Plan,
        recorder: &HistoryRecorder,
    ) -> Vec<LivenessProbe> {
        let (agents, recorder) = (plan.agents(), recorder.clone());
        let trials = async move { workload::trials(&agents, &recorder).await };

        let (nodes, host) = (&cluster.nodes, plan.users[0]);
        let trying = match self.bootstrap_token.clone() {
            Some(token) => nodes.spawn(host, OWN_TOKEN.scope(token, trials)),
            None => nodes.spawn(host, trials),
        };
        trying.await.expect("users' hosts have no faults")
    }

    fn check(
        self,
        cluster: &Cluster<RealAgent>,
        plan: &Plan,
        mut record: Record,
    ) -> (Findings, BTreeMap<String, Record>) {
        let availability = Availability::of(&record);

        let take_old = || world::with(|w| w.seen_elsewhere[&OLD_SERVER].take());
        let old = plan.has(Feature::Migration).then(take_old);

        let mut findings = chaos::check(plan, &self.keys, &mut record, old.as_ref());
        findings.counts.extend(integrity::counts());
        findings.counts.extend([
            ("elections", record.roles.len() as u64),
            ("faults", plan.scheduled_faults.len() as u64),
        ]);

        let mut agents = plan.agents();
        agents.retain(|host| self.api.is_none() || datacenter_of(*host) == PRIMARY);
        let fallback = fallbacks::violation(plan, &agents, &record, &availability);
        findings.violations.extend(fallback);

        if let Some(locks) = self.locks {
            findings.merge(locks.check(cluster, &record));
        }
        if let Some(changes) = self.changes {
            findings.merge(changes.check(cluster, plan, &record));
        }
        if let Some(catalog) = self.catalog {
            findings.merge(catalog.check(cluster, &record, &availability));
        }

        let mut records = BTreeMap::from([(PRIMARY.to_owned(), record)]);
        if self.api.is_some() {
            records.extend(everything::take_remote_records());
        }

        let mut run = api_run(cluster, plan, &records, availability, self.api);
        if self.bootstrap_token.is_some() {
            run.tokens = Some(DefaultTokens {
                http: ANONYMOUS.to_owned(),
                dns: ANONYMOUS.to_owned(),
            });
        }
        findings.merge(check_calls(run, plan, &records, old.as_ref()));

        findings.violations.sort_by_key(|violation| violation.at);
        (findings, records)
    }
}

fn api_run(
    cluster: &Cluster<RealAgent>,
    plan: &Plan,
    records: &BTreeMap<String, Record>,
    availability: Availability,
    api: Option<ApiWorkload>,
) -> ApiRun {
    let model = |(name, record): (&String, _)| (name.clone(), ModelHistory::of(record));

    // Without other datacenters, the hosts with their numbers are ordinary agents.
    let (mut calls, mut stream_waits, other_writes) = calls::take();
    let awaited = stream_waits.iter_mut().map(|wait| &mut wait.call);
    for call in calls.iter_mut().chain(awaited) {
        if !records.contains_key(call.local_datacenter) {
            call.local_datacenter = PRIMARY;
        }
    }

    // The workload is the same without other datacenters, and its requests for them must only do no harm.
    calls.retain(|call| records.contains_key(call.datacenter()));

    let mut links = plan.links.clone();
    links.retain(|(_, other), _| api.is_none() || datacenter_of(*other) == PRIMARY);
    let round_trip = links.values().map(|link| link.round_trip).max();

    ApiRun {
        calls,
        other_writes,
        names: records[PRIMARY].names.clone(),
        stream_waits,
        datacenters: records.iter().map(model).collect(),
        faults: cluster.faults.injected(),
        availability,
        has_api_clients: api.is_some(),
        tokens: api.and_then(|api| api.tokens),
        operator_removals: records[PRIMARY].operator_removals.clone(),
        round_trip: round_trip.unwrap_or_default().as_nanos() as u64,
        write_rate: plan.enforced_write_rate().or(plan.old_write_rate()),
        state_max_bytes: plan.state_max_bytes(),
        session_ttl_multiplier: plan.session_ttl_multiplier(),
        has_single_expiries: plan.rare.contains(&"expiry-batch"),
        denies_in_outage: plan.denies_in_outage(),
        wall_at_start: Timestamp::from_unix_nanos(Sim::wall().as_unix_nanos() - now()),
        end: now(),
    }
}

/// Checks every request of every workload against the model.
fn check_calls(
    mut run: ApiRun,
    plan: &Plan,
    records: &BTreeMap<String, Record>,
    old: Option<&Record>,
) -> Findings {
    let mut violations = api::check(&mut run, old);

    if run.has_api_clients {
        for (name, record) in records {
            violations.extend(api::check_states(record, &run.datacenters[name]));
        }
    }
    if plan.settings.contains_key("audit") {
        let lines = audit_log::take();
        let missing =
            sim_invariants::audit_log::violation(&lines, &run.calls, &run.availability, run.end);
        violations.extend(missing);
    }

    let mut counts = everything::counts(&run);
    counts.extend(api::count_pairs(&run));
    Findings { violations, counts }
}
