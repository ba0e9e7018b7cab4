//! Observations of the catalog by clients, by services and inside the agents. Times are virtual nanoseconds.

use muster_checker::Nanos;
use muster_model::{CheckStatus, Index};
use muster_state::CatalogCommand;
use sim_plan::catalog::{EndpointBehavior, Probe, Staleness, Subject};
use sim_record::observation::{Applied, Boot, Malformed};
use sim_record::{HostId, InjectedFault, Outcome};
use std::collections::BTreeSet;
use std::sync::Arc;

/// All catalog observations of a run, each list in order of time.
#[derive(Debug, Clone, Default)]
pub struct CatalogObservations {
    /// Server agents.
    pub servers: BTreeSet<HostId>,
    /// `dns_config.max_stale`, if the plan sets it.
    pub max_stale: Option<Nanos>,
    /// Commands to the catalog that took effect, by every server that applied them.
    pub applied: Vec<CatalogWrite>,
    /// The instances that clients registered on agents.
    pub instances: Vec<Instance>,
    /// Behaviour changes of the endpoints of HTTP checks.
    pub behavior_changes: Vec<BehaviorChange>,
    /// The requests that have reached those endpoints.
    pub answers: Vec<EndpointAnswer>,
    /// Updates that services sent to their TTL checks.
    pub heartbeats: Vec<Heartbeat>,
    /// Requests to agents about their instances.
    pub orders: Vec<InstanceRequest>,
    /// Removals from the catalog that bypassed the agents.
    pub wipes: Vec<Wipe>,
    /// Status changes of checks inside the agents.
    pub inside: Vec<CheckTransition>,
    /// Answered reads.
    pub reads: Vec<ObservedRead>,
    /// Completed DNS lookups.
    pub lookups: Vec<ObservedLookup>,
    /// The injected faults.
    pub injected: Vec<InjectedFault>,
    /// Process starts.
    pub boots: Vec<Boot>,
    /// Responses that do not have Consul's shape.
    pub malformed: Vec<Malformed>,
    /// How the catalog converged after the faults.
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
    /// The command's log index.
    pub index: Index,
    /// `None` if it was not a catalog command, or was rejected.
    pub command: Option<CatalogCommand>,
}

/// A service instance, as its client registered it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// The agent it is registered on.
    pub agent: HostId,
    /// The service ID.
    pub id: Arc<str>,
    /// The service name.
    pub service: Arc<str>,
    /// The instance's health check.
    pub probe: Probe,
}

/// A change in how an endpoint responds. Endpoints start healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BehaviorChange {
    /// When it changed.
    pub at: Nanos,
    /// Index into [`CatalogObservations::instances`].
    pub instance: usize,
    /// The behaviour from then on.
    pub behavior: EndpointBehavior,
}

/// How an endpoint has treated one run of its check.
pub type EndpointAnswer = BehaviorChange;

/// An update of a TTL check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat {
    /// Index into [`CatalogObservations::instances`].
    pub instance: usize,
    /// When the request was sent.
    pub invoked: Nanos,
    /// When it completed or timed out.
    pub over: Nanos,
    /// The status that it reported.
    pub status: CheckStatus,
    /// Whether the agent accepted it.
    pub outcome: Outcome,
}

/// An operation on an instance, sent to its agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InstanceOp {
    /// Registers the instance, with tags derived from this number.
    Register(u32),
    /// Deregisters the instance.
    Deregister,
    /// Turn maintenance mode on.
    MaintenanceOn,
    /// Turn maintenance mode off.
    MaintenanceOff,
}

/// An operation, including all its retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InstanceRequest {
    /// Index into [`CatalogObservations::instances`].
    pub instance: usize,
    /// The requested operation.
    pub action: InstanceOp,
    /// When the first attempt was sent.
    pub invoked: Nanos,
    /// When it was acknowledged; `None` if it never was.
    pub done: Option<Nanos>,
}

/// A removal of an instance from the catalog that bypassed its agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wipe {
    /// Index into [`CatalogObservations::instances`].
    pub instance: usize,
    /// When the request was sent.
    pub invoked: Nanos,
}

/// A check inside an agent changed its status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckTransition {
    /// When the status changed.
    pub at: Nanos,
    /// The agent that runs the check.
    pub agent: HostId,
    /// The agent's process number.
    pub process: u64,
    /// The check's id.
    pub check: Arc<str>,
    /// The new status; `None` if the check was removed.
    pub status: Option<CheckStatus>,
}

/// An answered read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedRead {
    /// The watcher's number. Each has one request in flight at a time.
    pub watcher: u32,
    /// The agent that received the request.
    pub asked: HostId,
    /// The query.
    pub subject: Subject,
    /// The consistency mode.
    pub staleness: Staleness,
    /// When the request was sent.
    pub invoked: Nanos,
    /// When the response arrived.
    pub returned: Nanos,
    /// `X-Consul-Index`.
    pub index: Index,
    /// The instances in a result of the health endpoint, each as `NODE/ID`.
    pub lines: Vec<String>,
}

/// A completed DNS lookup of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedLookup {
    /// The agent that received the request.
    pub asked: HostId,
    /// The queried service name.
    pub service: Arc<str>,
    /// When the request was sent.
    pub invoked: Nanos,
    /// When the response arrived.
    pub returned: Nanos,
    /// The result, in the format of [`crate::state_model::Catalog::named`].
    pub lines: Vec<String>,
}

/// How the catalog converged to the agents' registrations after the last fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Union {
    /// When the last fault ended.
    pub from: Nanos,
    /// When the catalog matched the agents; `None` if it never did.
    pub agreed: Option<Nanos>,
    /// The differences at the last comparison, one sentence each.
    pub differences: Vec<String>,
    /// Acknowledged registrations that agents lost, and deregistered ones that they still have.
    pub forgotten: Vec<String>,
}

impl From<&Applied> for CatalogWrite {
    /// Keeps the part that the catalog's invariants need.
    fn from(applied: &Applied) -> CatalogWrite {
        CatalogWrite {
            at: applied.at,
            server: applied.server,
            index: applied.index,
            command: applied.catalog().cloned(),
        }
    }
}
