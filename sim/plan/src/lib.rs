//! The plan of a run: its hosts, its network, its faults and its clients' operations.
//!
//! This crate may use `sim-record`, `sim-world` and the product.
//!
//! A seed only generates a plan, and the simulator runs the plan. So a saved plan keeps its meaning when the generator
//! changes. Its seed still decides the timing: individual latencies, and the order of tasks.

pub mod agent_config;
pub mod catalog;
pub mod fault_kind;
pub mod features;
mod file;
mod generate;
mod lagging_follower;
pub mod outsiders;
pub mod overrides;
pub mod planted;
mod program;
mod quiet_tail;
pub mod rare;
mod reading_crowds;
mod rules;
mod runbooks;
mod schedule;
mod settings;

pub use fault_kind::FaultKind;
pub use features::Feature;
pub use file::FindScenario;
pub use generate::{FaultProfile, Pacing};
pub use overrides::{Logs, ScenarioOverrides};
pub use program::{Job, Op, Program, SessionEnd, Step, Workload};
pub use schedule::Schedule;
pub use settings::SHIP_COMMAND;

use sim_record::{Fault, HostId};
use sim_world::HostResources;
use sim_world::{LinkConfig, NetworkConfig};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// A fault and its time, counted from the start of the run.
#[derive(Debug, Clone, PartialEq)]
pub struct ScheduledFault {
    /// When the fault is injected.
    pub at: Duration,
    /// How long the fault stays active.
    pub lasts: Duration,
    /// The fault to inject.
    pub fault: Fault,
}

/// Everything about a run except its timing.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    /// The comment at the top of its file, line by line.
    pub notes: Vec<String>,
    /// The scenario that runs and checks it.
    pub scenario: &'static str,
    /// Decides latencies and the order of tasks.
    pub seed: u64,
    /// The deliberate bug to enable.
    pub planted: Option<&'static str>,
    /// The invariant that it is known to violate.
    pub breaks: Option<String>,
    /// Server agents. Empty for a scripted scenario, which starts its own.
    pub servers: Vec<HostId>,
    /// Client agents.
    pub clients: Vec<HostId>,
    /// The hosts of the workload's clients.
    pub users: Vec<HostId>,
    /// One-way latency without faults.
    pub latency: Range<Duration>,
    /// WAN links by pair of hosts, the lower first.
    pub links: BTreeMap<(HostId, HostId), LinkConfig>,
    /// Clock drift of hosts, in parts per million.
    pub drifts: Vec<(HostId, i64)>,
    /// The memory limit, open files and cores of every agent.
    pub resources: HostResources,
    /// The enabled features.
    pub features: Vec<Feature>,
    /// The agents that start as the previous release.
    pub older: Vec<HostId>,
    /// Keys of every agent's configuration.
    pub settings: serde_json::Map<String, serde_json::Value>,
    /// Per-agent overrides, as during a rolling change.
    pub agent_settings: BTreeMap<HostId, serde_json::Map<String, serde_json::Value>>,
    /// The enabled buggify points.
    pub rare: Vec<&'static str>,
    /// The length of the fault phase.
    pub storm: Duration,
    /// How long the workload continues after it.
    pub afterwards: Duration,
    /// Sorted by start time.
    pub scheduled_faults: Vec<ScheduledFault>,
    /// The workload.
    pub programs: Vec<Program>,
}

impl Plan {
    /// A plan without hosts, faults or clients.
    pub fn empty(scenario: &'static str, seed: u64) -> Plan {
        Plan {
            notes: Vec::new(),
            scenario,
            seed,
            planted: None,
            breaks: None,
            servers: Vec::new(),
            clients: Vec::new(),
            users: Vec::new(),
            latency: NetworkConfig::healthy().latency,
            links: BTreeMap::new(),
            drifts: Vec::new(),
            resources: HostResources::default(),
            features: Vec::new(),
            older: Vec::new(),
            settings: serde_json::Map::new(),
            agent_settings: BTreeMap::new(),
            rare: Vec::new(),
            storm: Duration::ZERO,
            afterwards: Duration::ZERO,
            scheduled_faults: Vec::new(),
            programs: Vec::new(),
        }
    }

    /// The hosts of all servers and client agents.
    pub fn agents(&self) -> Vec<HostId> {
        self.servers.iter().chain(&self.clients).copied().collect()
    }

    /// When the workload ends.
    pub fn workload_end(&self) -> Duration {
        self.storm + self.afterwards
    }

    /// Whether it has a client of this workload.
    pub fn has_workload(&self, workload: Workload) -> bool {
        let mut jobs = self.programs.iter().map(|program| &program.job);
        jobs.any(|job| job.workload() == workload)
    }

    /// The operations of all clients.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.programs.iter().flat_map(|program| &program.steps)
    }

    /// The keys below `prefix` that operations name, sorted.
    pub fn keys(&self, prefix: &str) -> Vec<std::sync::Arc<str>> {
        let keys: std::collections::BTreeSet<_> =
            self.steps().flat_map(|step| step.op.keys()).collect();
        let below = keys.into_iter().filter(|key| key.starts_with(prefix));
        below.cloned().collect()
    }

    /// Whether nodes, faults and operations are left to the scenario's script.
    pub fn is_scripted(&self) -> bool {
        self.servers.is_empty()
    }

    /// The numbers of agents, faults, clients and operations, as text.
    pub fn size(&self) -> String {
        if self.is_scripted() {
            return "nodes, faults and operations are those of its script".to_owned();
        }
        let (agents, faults, programs) = (
            self.agents().len(),
            self.scheduled_faults.len(),
            self.programs.len(),
        );
        format!(
            "agents {agents}, faults {faults}, programs {programs}, operations {}",
            self.steps().count()
        )
    }
}
