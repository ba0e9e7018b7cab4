//! A run, decided: its nodes, its network, which faults strike when, and what its programs do.
//!
//! A seed only draws a plan; it is the plan that is played. So a plan that was kept as a file tells the same story
//! after the draws have changed. What is left to its seed is the timing: single latencies, and the order of tasks.

pub mod agent_config;
pub mod catalog;
pub mod fault_kind;
mod file;
mod generate;
pub mod overrides;
pub mod planted;
mod program;
pub mod rare;
mod rules;
mod schedule;

pub use file::FindScenario;
pub use generate::{FaultProfile, Pacing};
pub use program::{Job, Op, Program, SessionEnd, Step};
pub use schedule::Schedule;

use crate::record::HostId;
use crate::record::fault::Fault;
use crate::record::syntax::words;
use crate::world::{LinkConfig, NetworkConfig};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// A fault and its time, counted from the start of the run.
#[derive(Debug, Clone, PartialEq)]
pub struct ScheduledFault {
    /// When it begins.
    pub at: Duration,
    /// How long it lasts.
    pub lasts: Duration,
    /// What it is.
    pub fault: Fault,
}

/// What guards the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    /// Agents have a gossip key.
    GossipKey,
    /// Agents have certificates, and take no call without one.
    Tls,
    /// ACLs deny by default; agents and users have a token.
    Acls,
}

words!(Protection, "a protection"; "gossip-key" => GossipKey, "tls" => Tls, "acls" => Acls);

/// A run, decided.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    /// The comment at the top of its file, line by line.
    pub notes: Vec<String>,
    /// The scenario that plays and judges it.
    pub scenario: &'static str,
    /// What decides its timing.
    pub seed: u64,
    /// The fault that is planted.
    pub planted: Option<&'static str>,
    /// The invariant that it is known to break.
    pub breaks: Option<String>,
    /// Server agents. None if the scenario has a script, which sets up its own.
    pub servers: Vec<HostId>,
    /// Client agents.
    pub clients: Vec<HostId>,
    /// Machines whose programs use the cluster.
    pub users: Vec<HostId>,
    /// One-way latency without faults.
    pub latency: Range<Duration>,
    /// The links that are not those of a LAN, by their hosts, the lower first.
    pub links: BTreeMap<(HostId, HostId), LinkConfig>,
    /// Clock drift of machines, in parts per million.
    pub drifts: Vec<(HostId, i64)>,
    /// What guards the cluster.
    pub protection: Vec<Protection>,
    /// Keys of every agent's configuration.
    pub settings: serde_json::Map<String, serde_json::Value>,
    /// Keys that single agents have instead, as during a rolling change.
    pub agent_settings: BTreeMap<HostId, serde_json::Map<String, serde_json::Value>>,
    /// The rare turns of the product that are made likely.
    pub rare: Vec<&'static str>,
    /// How long faults may strike. Work goes on for a while after it.
    pub storm: Duration,
    /// The faults, by their begin.
    pub scheduled_faults: Vec<ScheduledFault>,
    /// Who uses the cluster, and how.
    pub programs: Vec<Program>,
}

impl Plan {
    /// Nobody and nothing, in a quiet network.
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
            protection: Vec::new(),
            settings: serde_json::Map::new(),
            agent_settings: BTreeMap::new(),
            rare: Vec::new(),
            storm: Duration::ZERO,
            scheduled_faults: Vec::new(),
            programs: Vec::new(),
        }
    }

    /// Every agent's machine.
    pub fn agents(&self) -> Vec<HostId> {
        self.servers.iter().chain(&self.clients).copied().collect()
    }

    /// The operations of all programs.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.programs.iter().flat_map(|program| &program.steps)
    }

    /// The keys that operations name, sorted.
    pub fn keys(&self) -> Vec<std::sync::Arc<str>> {
        let keys: std::collections::BTreeSet<_> = self.steps().flat_map(|step| step.op.keys()).collect();
        keys.into_iter().cloned().collect()
    }

    /// Whether nodes, faults and operations are left to the scenario's script.
    pub fn is_scripted(&self) -> bool {
        self.servers.is_empty()
    }

    /// How large it is, in words.
    pub fn size(&self) -> String {
        if self.is_scripted() {
            return "nodes, faults and operations are those of its script".to_owned();
        }
        let (agents, faults, programs) = (self.agents().len(), self.scheduled_faults.len(), self.programs.len());
        format!("agents {agents}, faults {faults}, programs {programs}, operations {}", self.steps().count())
    }
}
