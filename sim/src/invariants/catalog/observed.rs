//! What was seen of the catalog of a run: by the programs that used it, by those who are in it, and from inside the
//! agents. Times are the world's, in nanoseconds.

use crate::checker::Nanos;
use crate::plan::catalog::{EndpointBehavior, Probe, Staleness, Subject};
use crate::record::fault::InjectedFault;
use crate::record::observation::{Applied, Boot, Malformed};
use crate::record::{HostId, Outcome};
use muster::model::{CheckStatus, Index, NodeId};
use muster::state::CatalogCommand;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Everything that was seen of the catalog, each list in the order of time.
#[derive(Debug, Clone, Default)]
pub struct CatalogObservations {
    /// Server agents.
    pub servers: BTreeSet<HostId>,
    /// Commands to the catalog that took effect, by every server that applied them.
    pub applied: Vec<CatalogWrite>,
    /// The instances that programs registered on agents.
    pub instances: Vec<Instance>,
    /// What became of the endpoints that HTTP checks ask.
    pub behavior_changes: Vec<BehaviorChange>,
    /// News that services sent to their TTL checks.
    pub heartbeats: Vec<Heartbeat>,
    /// What was asked of agents about their instances.
    pub orders: Vec<InstanceRequest>,
    /// Writes to the catalog past the agents.
    pub wipes: Vec<Wipe>,
    /// Checks of agents as they changed inside.
    pub inside: Vec<CheckTransition>,
    /// Answered reads.
    pub reads: Vec<ObservedRead>,
    /// Answered look-ups by DNS.
    pub lookups: Vec<ObservedLookup>,
    /// Faults.
    pub injected: Vec<InjectedFault>,
    /// Processes started.
    pub boots: Vec<Boot>,
    /// Answers that no client of Consul would understand.
    pub malformed: Vec<Malformed>,
    /// How the catalog came to agree with the agents.
    pub union: Option<Union>,
    /// When the run was over.
    pub end: Nanos,
}

/// A command to the catalog, applied by one server.
#[derive(Debug, Clone, PartialEq)]
pub struct CatalogWrite {
    /// When the server applied it.
    pub at: Nanos,
    /// The server that applied it.
    pub server: HostId,
    /// Its index.
    pub index: Index,
    /// What it was; `None` if it was no command to the catalog, or was refused.
    pub command: Option<CatalogCommand>,
}

/// An instance of a service, as its program knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// The agent it is registered on.
    pub agent: HostId,
    /// Its id.
    pub id: Arc<str>,
    /// Its service.
    pub service: Arc<str>,
    /// Its check.
    pub probe: Probe,
}

/// An endpoint answers so from now on. Endpoints begin well.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BehaviorChange {
    /// When the instance changed.
    pub at: Nanos,
    /// Which instance's, by its place in [`CatalogObservations::instances`].
    pub instance: usize,
    /// How it answers its check from then on.
    pub behavior: EndpointBehavior,
}

/// News for a TTL check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat {
    /// Which instance's, by its place in [`CatalogObservations::instances`].
    pub instance: usize,
    /// When it was sent.
    pub invoked: Nanos,
    /// When its sender gave up or heard something.
    pub over: Nanos,
    /// What it said.
    pub status: CheckStatus,
    /// What came of it.
    pub outcome: Outcome,
}

/// What is asked of an agent about an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InstanceOp {
    /// Register it, with tags of this number.
    Register(u32),
    /// Deregister it.
    Deregister,
    /// Take it out of use.
    MaintenanceOn,
    /// Take it back into use.
    MaintenanceOff,
}

/// A deed, with all its attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InstanceRequest {
    /// Which instance, by its place in [`CatalogObservations::instances`].
    pub instance: usize,
    /// What the client asked for.
    pub action: InstanceOp,
    /// When it was first asked.
    pub invoked: Nanos,
    /// When it was acknowledged; `None` if it never was.
    pub done: Option<Nanos>,
}

/// Somebody took an instance out of the catalog past its agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wipe {
    /// Which instance, by its place in [`CatalogObservations::instances`].
    pub instance: usize,
    /// When it was asked.
    pub invoked: Nanos,
}

/// A check inside an agent changed its status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckTransition {
    /// When the status changed.
    pub at: Nanos,
    /// The agent that runs the check.
    pub agent: HostId,
    /// In which of its processes.
    pub process: u64,
    /// The check's id.
    pub check: Arc<str>,
    /// How it stands; `None`: it is gone.
    pub status: Option<CheckStatus>,
}

/// An answered read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedRead {
    /// Who asked; each asks one thing after the other.
    pub watcher: u32,
    /// The agent asked.
    pub asked: HostId,
    /// What was asked.
    pub subject: Subject,
    /// Whether it may be answered from the past.
    pub staleness: Staleness,
    /// `index=`; 0 for one that does not wait.
    pub after: Index,
    /// `wait=`, in nanoseconds.
    pub wait: Nanos,
    /// When it was asked.
    pub invoked: Nanos,
    /// When it was answered.
    pub returned: Nanos,
    /// `X-Consul-Index`.
    pub index: Index,
    /// What was found, as [`super::reference::Catalog::answer`] has it.
    pub lines: Vec<String>,
}

/// An answered look-up of a service by DNS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedLookup {
    /// The agent asked.
    pub asked: HostId,
    /// The service.
    pub service: Arc<str>,
    /// When it was asked.
    pub invoked: Nanos,
    /// When it was answered.
    pub returned: Nanos,
    /// What was found, as [`super::reference::Catalog::named`] has it.
    pub lines: Vec<String>,
}

/// How the catalog came to agree with what the agents have registered, once the faults had stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Union {
    /// When the faults had stopped.
    pub from: Nanos,
    /// When they agreed; `None` if they never did.
    pub agreed: Option<Nanos>,
    /// Where they differ at the last look, each in a sentence.
    pub differences: Vec<String>,
    /// What is missing on agents although it was acknowledged, or there although it was taken off.
    pub forgotten: Vec<String>,
}

/// A node as the leader has to keep it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CatalogMember {
    /// Its agent.
    pub agent: HostId,
    /// Its id.
    pub id: NodeId,
}

impl Applied {
    /// What the judges of the catalog need of it.
    pub fn to_catalog(&self) -> CatalogWrite {
        CatalogWrite { at: self.at, server: self.server, index: self.index, command: self.catalog().cloned() }
    }
}
