//! The scenarios that `cargo sim` plays by name.

use crate::harness::run::set_plan;
pub mod catalog;
pub mod changes;
pub mod chaos;
pub mod containers;
pub mod disks;
pub mod etcd;
pub mod federation;
pub mod gossip_scale;
pub mod hello;
pub mod joining;
pub mod locks;
pub mod networks;
pub mod outage;
pub mod promise;
pub mod proxy;
pub mod rotation;
pub mod services;
pub mod suspended;
pub mod tokens;
pub mod voters;

#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod plan_tests;

use crate::checker::rounds::Budget;
use crate::checker::{self, Action, History, Operation};
use crate::harness::findings::Findings;
use crate::harness::real_agent::RealAgent;
use crate::harness::report::Report;
use crate::harness::run::{ViewOptions, simulate_with};
use crate::plan::fault_kind::FaultKind;
use crate::plan::overrides::{Logs, ScenarioOverrides};
use crate::plan::planted::Planted;
use crate::plan::{FaultProfile, Plan, Protection};
use crate::record::Violation;
use crate::record::trace::Entry;
use crate::scenarios::federation::{WanFault, federation};
use crate::scenarios::promise::forgotten_promise;
use crate::scenarios::suspended::suspended_leader;
use crate::world;
use crate::world::runtime::KernelWait;
use muster::model::simulation::switches;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

type RunFn = fn(Arc<Plan>) -> Pin<Box<dyn Future<Output = Findings>>>;

/// A scenario: it draws a plan for each seed, plays plans and judges them.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// What `--scenario` calls it.
    pub name: &'static str,
    /// What happens in it, in a line.
    pub about: &'static str,
    /// A fault planted on purpose: runs are then meant to be wrong.
    pub planted: Option<&'static Planted>,
    /// What it asks of its plans.
    pub overrides: ScenarioOverrides,
    /// What they are like; `None` if a script makes the faults.
    pub profile: Option<&'static FaultProfile>,
    run: RunFn,
}

const fn with_script(name: &'static str, run: RunFn) -> Scenario {
    Scenario { name, about: "", planted: None, overrides: ScenarioOverrides::NONE, profile: None, run }
}

const fn with_profile(name: &'static str, profile: &'static FaultProfile, run: RunFn) -> Scenario {
    Scenario { profile: Some(profile), ..with_script(name, run) }
}

/// All that look for bugs.
pub const ALL: &[Scenario] = &[
    with_profile("chaos", &chaos::PROFILE, |plan| Box::pin(chaos::chaos(plan)))
        .about("whole agents, users and a storm of faults, then calm, then judgement"),
    with_profile("catalog", &catalog::PROFILE, |plan| Box::pin(catalog::catalog(plan)))
        .about("services registered on whole agents, checks that flap, faults, watchers; then the catalog must be what the agents have"),
    with_profile("locks", &locks::PROFILE, |plan| Box::pin(locks::locks(plan)))
        .about("sessions, locks with fencing tokens, holders that stall, transactions, faults; then every session has to end"),
    with_profile("changes", &changes::PROFILE, |plan| Box::pin(changes::changes(plan))).about(
        "keys written in every way, followers of the changes, archives fetched and restored, faults; then all has to reach everybody",
    ),
    with_profile("turnover", &chaos::TURNOVER, |plan| Box::pin(chaos::chaos(plan)))
        .about("chaos in which agents leave, are removed or renamed, and come back with empty disks"),
    with_profile("chaos-suspend", &chaos::PROFILE, |plan| Box::pin(chaos::chaos(plan)))
        .with_overrides(ScenarioOverrides::only(&[FaultKind::Suspension, FaultKind::Partition, FaultKind::Delay]))
        .about("chaos in which machines are suspended and wake, beside partitions and a slow network"),
    with_profile("tokens", &tokens::PROFILE, |plan| Box::pin(tokens::tokens(plan)))
        .with_overrides(tokens::OVERRIDES)
        .about("ACLs are bootstrapped, tokens made and revoked in a storm: one management token, none honoured past its bound"),
    with_script("networks", |_| Box::pin(crate::scenarios::networks::networks()))
        .about("long and narrow links, slow disks, and faults that stay in force outside a majority: requests must succeed meanwhile"),
    with_script("dead-holder", |_| Box::pin(locks::dead_holder())).about(
        "a machine dies with the locks that its programs hold: those of sessions that stand on its health go to whoever waits, no others",
    ),
    with_script("hand-over", |_| Box::pin(locks::hand_over()))
        .about("a `muster lock` is killed, also while a server restarts: its guard releases the lock, and a waiter has it at once"),
    with_script("promise", |_| Box::pin(promise())).about(
        "a follower restarts right after it promised its leader to elect nobody else: only the vote fence keeps default reads fresh",
    ),
    with_script("mixed-timers", |_| Box::pin(mixed_timers()))
        .about("servers differ in raft_multiplier, and the leader is cut off: its lease must not outlast what its followers promised"),
    with_script("suspended", |_| Box::pin(suspended())).about(
        "a leader's machine is suspended until another leads, and wakes: only a lease that ran on meanwhile keeps its default reads fresh",
    ),
    with_script("comeback", |_| Box::pin(catalog::comeback()))
        .about("a server that was cut off and found everybody dead is elected as soon as it is back: it must hide nobody"),
    with_script("half-made-change", |_| Box::pin(voters::half_made_change()))
        .about("a leader dies between the two steps of a change of voters, later a server that old and new voters need: writes must go on"),
    with_script("second-death", |_| Box::pin(voters::second_death()))
        .about("one of three servers dies and another comes in its place, half a minute later a second one dies: writes must go on"),
    with_script("founding", |_| Box::pin(joining::founding())).about(
        "servers that expect others and servers that only join start one after the other, partly cut off: one cluster must come of it",
    ),
    with_script("replaced", |_| Box::pin(joining::replaced()))
        .about("agents die and are back with empty disks at new addresses, others are only cut off while somebody claims their names"),
    with_script("moves", |_| Box::pin(joining::moves()))
        .about("disks move to other addresses and are copied, and an agent joins the wrong datacenter"),
    with_script("new-keys", |_| Box::pin(rotation::new_keys()))
        .about("gossip keys are changed while agents die and are cut off: whoever comes back must still be understood"),
    with_script("outage", |_| Box::pin(outage::outage()))
        .about("servers die for a minute: an agent's own checks go on counting, and a watch hears at once when they are back"),
    with_script("federation", |_| Box::pin(federation(None)))
        .about("three datacenters: links are cut or flap, one freezes or moves, leaders die while ACLs are copied"),
    with_script("proxy", |_| Box::pin(crate::scenarios::proxy::proxy()))
        .about("a program connects through a proxy while checks flap and links are cut: never to a critical instance past its bound"),
    with_script("containers", |_| Box::pin(containers::containers()))
        .about("containers come and go at a Docker engine that loses and repeats events and is exchanged: what runs has to be registered"),
    with_script("full-disk", |_| Box::pin(disks::full_disk())).about(
        "large values over few keys on disks of a few dozen megabytes, crashes and power losses: writes must come back by themselves",
    ),
    with_script("cut-log", |_| Box::pin(disks::cut_log()))
        .about("a segment of a server's log is cut short while it is down: it must not start as if nothing were missing"),
    with_script("rotten-log", |_| Box::pin(disks::rotten_log()))
        .about("a bit or a sector of a server's log goes bad while it is down: it must not start"),
    with_script("replaced-log", |_| Box::pin(disks::replaced_log()))
        .with_overrides(ScenarioOverrides { logs: Logs::Short, ..ScenarioOverrides::NONE })
        .about("a deposed leader loses power just as a snapshot has replaced the entries that nobody else has: it must start again"),
    with_script("thresholds", |_| Box::pin(services::thresholds()))
        .about("a check with thresholds flaps, then stays critical until its instance is deregistered"),
    with_script("stale-dns", |_| Box::pin(services::stale_dns()))
        .about("a server with max_stale is cut off while an instance fails: its DNS must not name it"),
    with_script("recursors", |_| Box::pin(services::recursors()))
        .about("a recursor is silent, or its answers are wrong, stale, truncated or garbled"),
    with_script("events", |_| Box::pin(services::events()))
        .about("events are fired while an agent is killed again and again: it must hear each once"),
    with_script("rumors", |_| Box::pin(gossip_scale::rumors()))
        .about("gossip alone: news comes late, twice, or from a member that is slow or was cut off"),
    with_script("hello", |_| Box::pin(greetings()))
        .about("the Runtime alone: HTTP, gossip and a journal of hello-world agents through every kind of fault"),
];

/// The one that only measures.
pub const STEADY: Scenario = with_profile("steady", &chaos::STEADY, |plan| Box::pin(chaos::chaos(plan)))
    .about("three servers at 100 operations a second, without faults: what speed is measured by");

/// Too long to be among [`ALL`].
const PRIMARY_GONE: Scenario = with_script("primary-gone", |_| Box::pin(federation(Some(WanFault::PrimaryGone(60)))))
    .about("a federation whose primary is cut off for an hour");

impl Scenario {
    const fn about(self, about: &'static str) -> Scenario {
        Scenario { about, ..self }
    }

    const fn with_overrides(self, overrides: ScenarioOverrides) -> Scenario {
        Scenario { overrides, ..self }
    }

    /// The scenario called `name`, unless it is one of etcd's record.
    pub fn named(name: &str) -> Option<Scenario> {
        ALL.iter().copied().chain([STEADY, PRIMARY_GONE]).find(|scenario| scenario.name == name)
    }

    /// Any scenario by its name.
    pub fn find(name: &str) -> Result<Scenario, String> {
        let names: Vec<&str> = ALL.iter().map(|scenario| scenario.name).collect();
        etcd::find(name).ok_or_else(|| format!("there is no scenario {name:?}; there are {}", names.join(", ")))
    }

    /// The same scenario with a fault planted. If it is the fault's own, also with the slant that gives it occasions.
    pub fn planting(self, planted: &'static Planted) -> Scenario {
        let overrides = planted.overrides.filter(|_| planted.scenario == self.name).unwrap_or(self.overrides);
        Scenario { planted: Some(planted), overrides, ..self }
    }

    /// The same under another name, with a slant.
    pub fn under(self, name: &'static str, about: &'static str, overrides: ScenarioOverrides) -> Scenario {
        Scenario { name, about, overrides, ..self }
    }

    /// The kinds of faults that its plans may have.
    pub fn kinds(&self) -> Vec<FaultKind> {
        self.profile.map_or_else(Vec::new, |profile| profile.kinds.concat())
    }

    /// The plan of a seed.
    pub fn plan(&self, seed: u64) -> Plan {
        let plan = Plan::generate(self.name, seed, self.profile, &self.overrides);
        let Some(planted) = self.planted else { return plan };
        Plan { planted: Some(planted.name), protection: Vec::new(), ..plan }
    }

    /// Plays the plan of a seed.
    pub fn simulate(&self, seed: u64) -> Report {
        simulate(self.plan(seed), ViewOptions::default())
    }
}

/// Plays a plan and judges the run.
///
/// # Panics
/// If it names a scenario or a planted fault that there is not. Plans that were drawn or parsed do not.
pub fn simulate(plan: Plan, options: ViewOptions) -> Report {
    let run = Scenario::find(plan.scenario).expect("a plan names a scenario").run;
    let switch = plan.planted.map(|name| Planted::find(name).expect("a plan names a planted fault").switch);
    let (shared, until) = (Arc::new(plan.clone()), options.until);
    let simulated = simulate_with(plan.seed, options, move || async move {
        switches(|run| (run.planted, run.rare) = (switch, shared.rare.iter().copied().collect()));
        let protection = [Protection::GossipKey, Protection::Tls, Protection::Acls].map(|what| shared.protection.contains(&what));
        world::with(|w| [w.encrypted, w.in_tls, w.with_acls] = protection);
        set_plan(shared.clone());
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

async fn promise() -> Findings {
    second_leaders(&forgotten_promise::<RealAgent>().await)
}

async fn mixed_timers() -> Findings {
    second_leaders(&crate::scenarios::promise::mixed_timers::<RealAgent>().await)
}

async fn suspended() -> Findings {
    second_leaders(&suspended_leader::<RealAgent>().await)
}

/// Judges what users saw while a leader that did not know of it had a successor.
fn second_leaders(history: &History) -> Findings {
    let report = checker::check(history, None, Budget::default());
    crate::world::timeline::history(history, &report);
    let violations = Violation::of_history(&report).into_iter().collect();
    let after = |o: &&Operation| matches!(&o.action, Action::Put { value } if value.starts_with("after")) && o.returned().is_some();
    let (all, second) = (history.operations.len() as u64, history.operations.iter().filter(after).count() as u64);
    Findings { violations, counts: BTreeMap::from([("operations", all), ("requests", all), ("second-leader-writes", second)]) }
}

/// At least half of the requests are answered, whatever happens.
async fn greetings() -> Findings {
    // Its toy agents have no keys.
    world::with(|w| (w.encrypted, w.in_tls) = (false, false));
    let answered = hello::scenario().await;
    let message = format!("only {answered} of {} requests were answered", hello::REQUESTS);
    let few = (answered < hello::REQUESTS / 2).then(|| Violation { id: "R12-liveness", message, at: crate::world::now() });
    Findings { violations: few.into_iter().collect(), counts: BTreeMap::from([("answered", answered)]) }
}

/// The [`FindScenario`](crate::plan::FindScenario) of all scenarios.
pub fn lookup(name: &str) -> Result<(&'static str, Option<&'static FaultProfile>), String> {
    Scenario::find(name).map(|scenario| (scenario.name, scenario.profile))
}
