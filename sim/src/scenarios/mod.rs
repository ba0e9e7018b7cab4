//! All scenarios, and their registry.

pub mod agents;
pub mod catalog;
pub mod changes;
pub mod chaos;
pub mod containers;
mod core;
pub mod diagnosis;
pub mod disks;
pub mod etcd;
pub mod everything;
mod evidence;
pub mod federation;
mod founding;
pub mod gossip_scale;
pub mod hello;
pub mod integrity;
mod isolation;
pub mod joining;
mod kubernetes;
pub mod locks;
mod membership;
pub mod migrate;
mod mix;
pub mod networks;
pub mod outage;
pub mod proxy;
mod rebuilt_founder;
pub mod services;
mod sole_voter;
pub mod tokens;
pub mod voters;
mod workloads;

#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod detour_tests;
#[cfg(test)]
mod operator_tests;
#[cfg(test)]
mod plan_tests;
#[cfg(test)]
mod promise_tests;
#[cfg(test)]
mod settings_tests;
#[cfg(test)]
mod space_tests;

pub(crate) use mix::default_mix;

use crate::harness::fault::watch_coverage_points;
use crate::harness::run::{ViewOptions, set_plan, simulate_with};
use crate::harness::{Findings, Report};
use crate::scenarios::federation::{WanFault, federation};
use muster_model::simulation::switches;
use sim_plan::planted::Planted;
use sim_plan::{FaultKind, FaultProfile, Feature, Job, Logs, Plan, ScenarioOverrides};
use sim_record::{Entry, Violation};
use sim_world as world;
use sim_world::runtime::KernelWait;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

type RunFn = fn(Arc<Plan>) -> Pin<Box<dyn Future<Output = Findings>>>;

/// A scenario generates a plan from each seed, runs plans, and checks the results.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// The name for `--scenario`.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// A deliberate bug, with which runs are expected to fail.
    pub planted: Option<&'static Planted>,
    /// Constraints on its generated plans.
    pub overrides: ScenarioOverrides,
    /// The parameters of its plans; `None` if a script injects the faults.
    pub profile: Option<&'static FaultProfile>,
    run: RunFn,
}

const fn with_script(name: &'static str, run: RunFn) -> Scenario {
    Scenario {
        name,
        about: "",
        planted: None,
        overrides: ScenarioOverrides::NONE,
        profile: None,
        run,
    }
}

const fn with_profile(name: &'static str, profile: &'static FaultProfile, run: RunFn) -> Scenario {
    Scenario {
        profile: Some(profile),
        ..with_script(name, run)
    }
}

/// A scenario that differs from the others of its kind only in the plans that it generates.
const fn preset(name: &'static str, profile: &'static FaultProfile) -> Scenario {
    with_profile(name, profile, |plan| Box::pin(workloads::run(plan)))
}

/// A preset with only these kinds of faults.
const fn narrowed(
    name: &'static str,
    profile: &'static FaultProfile,
    kinds: &'static [FaultKind],
) -> Scenario {
    preset(name, profile).with_overrides(ScenarioOverrides::only(kinds))
}

/// The scenarios of `--scenario all`.
pub const ALL: &[Scenario] = &[
    preset("chaos", &chaos::PROFILE)
        .about("a KV workload under random faults, then recovery; checks Raft's invariants and linearizability"),
    preset("catalog", &catalog::PROFILE)
        .about("registrations, flapping checks and watchers under faults; the catalog must converge to the agents' state"),
    preset("locks", &locks::PROFILE)
        .about("sessions, fenced locks, stalled holders and transactions under faults; every session must expire in the end"),
    preset("changes", &changes::PROFILE)
        .about("KV writes, change streams, and snapshot save and restore under faults; every change must reach every follower"),
    preset("everything", &everything::PROFILE)
        .about("every kind of request in three datacenters, under faults; every response must be the reference model's"),
    preset("together", &workloads::TOGETHER)
        .about("the workloads of chaos, catalog, locks and changes in one run"),
    preset("turnover", &chaos::TURNOVER)
        .about("chaos with membership changes: agents leave, are removed or renamed, and return with empty disks"),
    narrowed("servers", &chaos::TURNOVER, FaultKind::MEMBERSHIP)
        .about("agents leave, and are removed, pruned, wiped and demoted: autopilot must follow"),
    narrowed("promise", &chaos::PROFILE, &[FaultKind::LostFollowers])
        .about("a leader loses its followers, and the last restarts or replies late: default reads must stay fresh"),
    narrowed("comeback", &catalog::PROFILE, &[FaultKind::Comeback])
        .about("a server whose gossip has declared everyone dead is elected: it must mark no live node as failed"),
    preset("founding", &founding::PROFILE)
        .about("servers with and without bootstrap_expect start in any order, partly partitioned: exactly one cluster must form"),
    preset("secure", &founding::SECURE)
        .about("a -secure cluster forms under crashes and partitions, rotates its CA and revokes a node"),
    preset("operator", &chaos::OPERATOR)
        .about("chaos while two operators replace servers, recover by peers.json, rotate secrets, revoke, upgrade and migrate"),
    narrowed("rolling-upgrade", &chaos::OPERATOR, &[FaultKind::Upgrade, FaultKind::Partition, FaultKind::PowerLoss, FaultKind::Trap])
        .about("agents of the previous release are upgraded, rolled back and finalized, under partitions and power losses"),
    preset("new-keys", &chaos::NEW_KEYS)
        .about("gossip keys are rotated while agents crash and are partitioned: the pool must not split"),
    narrowed("rotations", &chaos::OPERATOR, &[
            FaultKind::KeyRotation, FaultKind::CaRotation, FaultKind::Revocation, FaultKind::Partition, FaultKind::PowerLoss,
        ])
        .about("the gossip key and the CA are rotated and nodes are revoked, under partitions and power losses"),
    FIRST_YEAR,
    narrowed("replacements", &chaos::OPERATOR, &[
            FaultKind::ServerReplacement, FaultKind::PeersRecovery, FaultKind::NeedlessRecovery, FaultKind::AbandonedRecovery,
            FaultKind::Partition, FaultKind::PowerLoss, FaultKind::Trap,
        ])
        .about("servers are replaced and the cluster is recovered by peers.json, under partitions and power losses"),
    CHAOS_SUSPEND,
    preset("in-doubt", &chaos::PROFILE)
        .with_overrides(ScenarioOverrides {
            logs: Logs::Short,
            ..ScenarioOverrides::only(&[
                FaultKind::OneWay, FaultKind::Clog, FaultKind::Freeze, FaultKind::Reset, FaultKind::Stop, FaultKind::Transfer,
                FaultKind::Delay,
            ])
        })
        .about("chaos with the faults that leave the outcome of a write unknown: none may be applied twice"),
    narrowed("dead-holder", &locks::PROFILE, &[FaultKind::PowerLoss, FaultKind::LongFreeze])
        .about("locks while hosts die or freeze for up to a minute"),
    narrowed("crowds", &chaos::PROFILE, &[FaultKind::Crowd])
        .about("chaos with abusive clients as the only fault: every other client must be served"),
    narrowed("failing-disks", &chaos::PROFILE, &[FaultKind::DiskErrors, FaultKind::PowerLoss])
        .about("chaos with failing syncs and writes, and power losses"),
    narrowed("traps", &chaos::PROFILE, &[FaultKind::Trap, FaultKind::HealQuorum])
        .about("chaos with faults in short windows, and with quorums that are healed alone"),
    preset("integrity", &integrity::PROFILE)
        .about("chaos with rot, bad sectors, old disks, flipped bits, altered states, clones and a second cluster: nothing may be lost"),
    with_profile("tokens", &tokens::PROFILE, |plan| Box::pin(tokens::tokens(plan)))
        .with_overrides(tokens::OVERRIDES)
        .about("ACL bootstrap, token creation and revocation under faults: one management token, and none accepted past its limit"),
    with_script("agents", |_| Box::pin(agents::agents()))
        .about("registrations, files, checks, tags and events change under faults: every interface must converge to the model"),
    with_script("networks", |_| Box::pin(crate::scenarios::networks::networks()))
        .about("slow links and disks, and lasting faults outside a quorum: requests must keep succeeding"),
    with_script("hand-over", |_| Box::pin(locks::hand_over()))
        .about("`muster lock` is killed, also while a server restarts: its guard releases the lock and a waiter gets it at once"),
    with_script("second-death", |_| Box::pin(voters::second_death()))
        .about("one of three servers is replaced, and a second dies 30 s later: writes must continue"),
    with_script("replaced", |_| Box::pin(joining::replaced()))
        .about("agents return with empty disks at new addresses, and the names of partitioned agents are claimed by others"),
    with_script("moves", |_| Box::pin(joining::moves()))
        .about("data directories move to other addresses or are copied, and an agent joins the wrong datacenter"),
    with_script("migrate", |_| Box::pin(migrate::migrate()))
        .about("a live migration from a second cluster, under crashes, power loss and partitions"),
    with_script("round-trip", |_| Box::pin(everything::round_trip()))
        .about("random writes during a migration: reads must agree before and after the switch, and back through Consul's format"),
    with_script("logins", |_| Box::pin(services::logins()))
        .about("an issuer rotates its keys and goes down: a login must succeed exactly if it vouched for the JWT"),
    with_script("auto-join", |_| Box::pin(joining::auto_join()))
        .about("agents find each other through cloud APIs that page, throttle and fail"),
    with_script("diagnosis", |_| Box::pin(diagnosis::diagnosis()))
        .about("doctor and explain name each generated fault, and nothing once it has ended"),
    with_script("outage", |_| Box::pin(outage::outage()))
        .about("servers are down for a minute: an agent's own checks still apply, and a watch fires as soon as they are back"),
    with_script("lost-by-gossip", |_| Box::pin(isolation::lost_by_gossip()))
        .about("a node's gossip port is blocked, or it loses its address: its health must stay true"),
    with_script("leaderless-death", |_| Box::pin(isolation::leaderless_death()))
        .about("a node dies while there is no leader: it must be delisted soon after the election"),
    with_script("noisy-neighbour", |_| Box::pin(isolation::noisy_neighbour()))
        .about("a client floods the log: nobody else may be delayed"),
    with_script("slow-reader", |_| Box::pin(isolation::slow_reader()))
        .about("an agent reads over a slow link: nobody else may be delayed"),
    with_script("hung-disk", |_| Box::pin(isolation::hung_disk()))
        .about("every file operation of two agents hangs for a minute: gossip and DNS must go on"),
    with_script("stalled-storage", |_| Box::pin(isolation::stalled_storage()))
        .about("every file operation of some or all servers hangs for a minute: only writes may wait"),
    with_script("sole-voter", |_| Box::pin(sole_voter::sole_voter()))
        .about("a server restarts while the removal of its leader makes it the only voter: the leader's reads must stay linearizable"),
    with_script("rebuilt-founder", |_| Box::pin(rebuilt_founder::rebuilt_founder()))
        .about("the server with bootstrap_expect = 1 loses its disk out of the others' reach: it must form no second cluster"),
    with_script("return-in-stall", |_| Box::pin(evidence::return_in_stall()))
        .about("a node is paused and returns while the disks of all servers hang: it must keep its session"),
    with_script("paused-leader", |_| Box::pin(evidence::paused_leader()))
        .about("the only server is paused while a node lives by its heartbeats: that node must keep its session"),
    with_script("death-in-outage", |_| Box::pin(evidence::death_in_outage()))
        .about("a node dies without a leader: its instance must be left out, unless it is the last of its service"),
    with_script("federation", |_| Box::pin(federation(None)))
        .about("three datacenters: links are cut or flap, one freezes or moves, leaders die during ACL replication"),
    with_script("proxy", |_| Box::pin(crate::scenarios::proxy::proxy()))
        .about("a client connects through a proxy while checks flap and links are cut: critical instances must be dropped in time"),
    with_script("containers", |_| Box::pin(containers::containers()))
        .about("containers come and go on a Docker engine that loses and repeats events: registrations must match what runs"),
    with_script("full-disk", |_| Box::pin(disks::full_disk()))
        .about("large values on disks of a few dozen megabytes, with crashes and power losses: writes must recover unaided"),
    with_script("log-recovery", |_| Box::pin(disks::log_recovery()))
        .about("the write-ahead log alone crashes hundreds of times: it must keep every record that it reported durable"),
    with_script("cut-log", |_| Box::pin(disks::cut_log()))
        .about("a log segment is truncated while its server is down: the server must refuse to start"),
    with_script("replaced-log", |_| Box::pin(disks::replaced_log()))
        .with_overrides(ScenarioOverrides { logs: Logs::Short, ..ScenarioOverrides::NONE })
        .about("a deposed leader loses power just as a snapshot replaces its uncommitted entries: it must start again"),
    with_script("thresholds", |_| Box::pin(services::thresholds()))
        .about("a check with thresholds flaps, then stays critical until its instance is deregistered"),
    with_script("recursors", |_| Box::pin(services::recursors()))
        .about("a recursor is silent, or its answers are wrong, stale, truncated or garbled"),
    with_script("events", |_| Box::pin(services::events()))
        .about("user events are fired while an agent is killed repeatedly: it must receive each once"),
    with_script("rumors", |_| Box::pin(gossip_scale::rumors()))
        .about("gossip only: messages arrive late, twice, or from a slow or partitioned member"),
    with_script("hello", |_| Box::pin(greetings()))
        .about("the simulated Runtime only: toy agents use HTTP, gossip and a journal under every kind of fault"),
];

// `all` picks a scenario by the seed's remainder, and scenarios pick their cases by its remainders of 2, 3, 4 and 8.
const _: () = assert!(
    !ALL.len().is_multiple_of(2) && !ALL.len().is_multiple_of(3),
    "some cases would never run"
);

/// The benchmark of `speed`.
pub const STEADY: Scenario = preset("steady", &chaos::STEADY)
    .about("three servers at 100 operations per second without faults: the benchmark of `speed`");

/// Too long to be among [`ALL`].
const PRIMARY_GONE: Scenario = with_script("primary-gone", |_| {
    Box::pin(federation(Some(WanFault::PrimaryGone(60))))
})
.about("a federation whose primary is cut off for an hour");

const FIRST_YEAR: Scenario = narrowed(
    "first-year",
    &chaos::OPERATOR,
    &[
        FaultKind::Absence,
        FaultKind::Compromise,
        FaultKind::Partition,
        FaultKind::PowerLoss,
    ],
)
.about(
    "agents of a `-secure` cluster miss rotations or are stolen, under partitions and power losses",
);

const CHAOS_SUSPEND: Scenario = narrowed(
    "chaos-suspend",
    &chaos::PROFILE,
    &[
        FaultKind::Suspension,
        FaultKind::Partition,
        FaultKind::Delay,
    ],
)
.about("chaos with suspended hosts, partitions and a slow network");

/// Released names of scripts whose cases another scenario generates.
const ALIASES: [Scenario; 8] = [
    Scenario {
        name: "suspended",
        ..CHAOS_SUSPEND
    },
    Scenario {
        name: "reverted-voter",
        ..CORE
    },
    narrowed("mixed-timers", &chaos::PROFILE, &[FaultKind::LostFollowers]),
    narrowed("fresh-proof", &chaos::PROFILE, &[FaultKind::Delay]),
    narrowed(
        "follower-reads",
        &chaos::PROFILE,
        &[FaultKind::Delay, FaultKind::Partition],
    ),
    narrowed("rotten-log", &integrity::PROFILE, &[FaultKind::Rot]),
    narrowed(
        "stale-dns",
        &catalog::PROFILE,
        &[FaultKind::Partition, FaultKind::Protocol],
    ),
    narrowed(
        "half-made-change",
        &chaos::TURNOVER,
        &[FaultKind::InterruptedChange],
    ),
];

const DEADLINES: Scenario = narrowed("deadlines", &chaos::DEADLINES, &[FaultKind::Partition])
    .about("the leader is cut off for longer than a request may take: each must be answered by its deadline");

const RESTORES: Scenario = narrowed("restores", &changes::PROFILE, &[FaultKind::Clock])
    .about("changes in a cluster whose clocks alone fail: a restore must wake every blocking query at once");

const HEALED_QUORUMS: Scenario =
    narrowed("healed-quorums", &chaos::PROFILE, &[FaultKind::HealQuorum])
        .about("a quorum is healed while the other servers stay broken: it must commit writes");

const OLD_DISKS: Scenario = narrowed("old-disks", &integrity::PROFILE, &[FaultKind::Revert])
    .about("servers' disks go back in time: nothing may be lost");

const ROTTEN_END: Scenario = with_script("rotten-end", |_| Box::pin(disks::rotten_end())).about(
    "a bit flips in a log's last record while its only other copy is down: the write must survive",
);

const MIGRATIONS: Scenario = preset("migrations", &chaos::MIGRATIONS)
    .about("chaos during a live migration, with faults in both clusters");

/// Not among [`ALL`], whose subject is the agent.
const KUBERNETES: Scenario = with_script("kubernetes", |_| Box::pin(kubernetes::kubernetes()))
    .about("two replicas sync an API server that pages, expires versions, stalls and restarts: the rows must match its objects");

const LARGE_KUBERNETES: Scenario = with_script("large-kubernetes", |_| {
    Box::pin(kubernetes::large_kubernetes())
})
.about("the sync with 100,000 endpoints: a change must cost one write, and a restart none");

/// Not among [`ALL`], which runs the whole agent.
const CORE: Scenario = with_profile("core", &core::PROFILE, |plan| Box::pin(core::core(plan)))
    .about("only Raft, under dense faults and an operator's mistakes: no acknowledged write may vanish without a copy");

impl Scenario {
    const fn about(self, about: &'static str) -> Scenario {
        Scenario { about, ..self }
    }

    const fn with_overrides(self, overrides: ScenarioOverrides) -> Scenario {
        Scenario { overrides, ..self }
    }

    /// The scenario called `name`, excluding those of [`etcd`].
    pub fn named(name: &str) -> Option<Scenario> {
        ALL.iter()
            .copied()
            .chain([STEADY, PRIMARY_GONE, CORE, MIGRATIONS])
            .chain([DEADLINES, RESTORES, HEALED_QUORUMS, OLD_DISKS, ROTTEN_END])
            .chain([KUBERNETES, LARGE_KUBERNETES])
            .chain(ALIASES)
            .find(|scenario| scenario.name == name)
    }

    /// Any scenario by its name.
    pub fn find(name: &str) -> Result<Scenario, String> {
        let names: Vec<&str> = ALL.iter().map(|scenario| scenario.name).collect();
        etcd::find(name).ok_or_else(|| {
            format!(
                "there is no scenario {name:?}; there are {}",
                names.join(", ")
            )
        })
    }

    /// The same scenario with a planted fault. In the fault's own scenario, its overrides apply too.
    pub fn planting(self, planted: &'static Planted) -> Scenario {
        let overrides = planted
            .overrides
            .filter(|_| planted.scenario == self.name)
            .unwrap_or(self.overrides);
        Scenario {
            planted: Some(planted),
            overrides,
            ..self
        }
    }

    /// A variant with another name and other overrides.
    pub fn under(
        self,
        name: &'static str,
        about: &'static str,
        overrides: ScenarioOverrides,
    ) -> Scenario {
        Scenario {
            name,
            about,
            overrides,
            ..self
        }
    }

    /// The kinds of faults that its plans may have.
    pub fn kinds(&self) -> Vec<FaultKind> {
        self.profile
            .map_or_else(Vec::new, |it| [&it.kinds.concat(), it.runbooks].concat())
    }

    /// The plan of a seed.
    pub fn plan(&self, seed: u64) -> Plan {
        let Some(planted) = self.planted else {
            return Plan::generate(self.name, seed, self.profile, &self.overrides);
        };

        // A planted fault is found sooner without the features that it does not need.
        let is_about_runbooks = |it: &FaultProfile| it.runbook_ppm >= chaos::OPERATOR.runbook_ppm;
        let is_basic = !planted.needs_features && !self.profile.is_some_and(is_about_runbooks);
        let overrides = ScenarioOverrides {
            is_basic,
            ..self.overrides
        };
        let mut plan = Plan::generate(self.name, seed, self.profile, &overrides);
        plan.planted = Some(planted.name);

        // The requests of these clients were generated for the plan's features.
        if is_basic && plan.programs.iter().all(|it| it.job != Job::Client) {
            plan.features.clear();
        }
        if let Some(feature) = planted.feature {
            // These two exclude each other.
            plan.features
                .retain(|it| ![Feature::ReadLease, Feature::HiddenPauses].contains(it));
            plan.features.push(feature);
        }
        plan
    }

    /// Runs the plan of a seed.
    pub fn simulate(&self, seed: u64) -> Report {
        simulate(self.plan(seed), ViewOptions::default())
    }
}

/// Runs a plan and checks the run.
///
/// # Panics
/// If it names a scenario or a planted fault that does not exist. Plans that were generated or parsed do not.
pub fn simulate(plan: Plan, options: ViewOptions) -> Report {
    let run = Scenario::find(plan.scenario)
        .expect("a plan names a scenario")
        .run;
    let switch = plan.planted.map(|name| {
        Planted::find(name)
            .expect("a plan names a planted fault")
            .switch
    });
    let (shared, until) = (Arc::new(plan.clone()), options.until);
    let simulated = simulate_with(plan.seed, options, move || async move {
        switches(|run| (run.planted, run.rare) = (switch, shared.rare.iter().copied().collect()));
        switches(|run| run.audits = shared.seed.is_multiple_of(2));
        switches(|run| run.queries = Some(Default::default()));
        prepare_world(&shared);

        let findings = tokio::select! {
            biased;
            findings = run(shared) => findings,
            () = KernelWait::after(until.unwrap_or_default()), if until.is_some() => return None,
        };
        world::record(Entry::with("end", 0, 0, format!("{findings:?}").as_bytes()));
        Some(findings)
    });
    Report::new(plan, simulated)
}

/// Makes `plan` that of this thread's run, with its features.
fn prepare_world(plan: &Arc<Plan>) {
    world::with(|w| [w.encrypted, w.in_tls, w.with_acls] = Feature::BASIC.map(|it| plan.has(it)));
    if plan.has(Feature::Ipv6) {
        sim_record::use_ipv6();
    }
    if plan.has(Feature::Preemption) {
        world::runtime::preemption::enable(plan.seed);
    }
    world::with(|w| w.rejects_dials = plan.has(Feature::Icmp));
    world::with(|w| w.resources = plan.resources);

    watch_coverage_points();
    set_plan(plan.clone());
}

/// At least half of the requests must be answered despite the faults.
async fn greetings() -> Findings {
    // The stub agents have no encryption keys.
    world::with(|w| (w.encrypted, w.in_tls) = (false, false));
    let answered = hello::scenario().await;
    let message = format!(
        "only {answered} of {} requests were answered",
        hello::REQUESTS
    );
    let few = (answered < hello::REQUESTS / 2).then(|| Violation {
        id: "R12-liveness",
        message,
        at: sim_world::now(),
    });
    Findings {
        violations: few.into_iter().collect(),
        counts: BTreeMap::from([("answered", answered)]),
    }
}

/// The [`FindScenario`](sim_plan::FindScenario) of all scenarios.
pub fn lookup(name: &str) -> Result<(&'static str, Option<&'static FaultProfile>), String> {
    Scenario::find(name).map(|scenario| (scenario.name, scenario.profile))
}
