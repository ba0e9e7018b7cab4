//! The sources of evidence in a running agent.

use super::CrashLog;
use super::agents::MAX_SURVEYS;
use super::self_test::SelfTests;
use crate::rules::{JoinFailure, LimitUse};
use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use muster_agent::cluster::backup::ContinuousBackup;
use muster_agent::cluster::requests::Router;
use muster_agent::dns::SharedDns;
use muster_agent::gossip::GossipPool;
use muster_agent::identity::AgentIdentity;
use muster_agent::node::local::LocalAgent;
use muster_agent::node::subscriptions::Subscriptions;
use muster_agent::support::hooks::AgentHooks;
use muster_agent::wire::{FailoverResult, RequestError};
use muster_config::Config;
use muster_model::{Instant, NodeId};
use muster_query::{Execution, ReadOptions};
use muster_runtime::{Incidents, Runtime};
use muster_tls::AgentTls;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use tokio::sync::Semaphore;

/// Collects evidence for this agent's diagnoses, and supplies it for those of others.
///
/// It borrows its handles, so that the way back to the agent is no reference cycle.
pub struct Explainer<'a, R: Runtime> {
    /// What diagnoses remember between requests.
    pub state: &'a ExplainState,
    /// The configuration at startup.
    pub config: &'a Config,
    /// The configuration of the last reload.
    pub reloaded: &'a ArcSwap<Config>,
    /// Whether the last reload of the configuration failed.
    pub has_reload_failed: &'a AtomicBool,
    /// This agent's ID.
    pub node_id: NodeId,
    /// When this agent started.
    pub started: Instant,
    /// The process's resource usage and log.
    pub hooks: &'a AgentHooks,
    /// What has gone wrong in this agent.
    pub incidents: &'a Incidents,
    /// The crashes of earlier runs.
    pub crashes: &'a CrashLog<R>,
    /// The certificates in use.
    pub tls: &'a AgentTls,
    /// The members of the datacenter.
    pub lan: &'a GossipPool<R>,
    /// The path to the servers.
    pub router: &'a Router<R>,
    /// A server's continuous backup, if it has one.
    pub backup: Option<&'a ContinuousBackup<R>>,
    /// A client agent's views.
    pub subscriptions: &'a Subscriptions<R>,
    /// The agent's own services and checks.
    pub local: &'a LocalAgent<R>,
    /// The agent's certificate from the built-in CA, if it has one.
    pub identity: Option<&'a AgentIdentity<R>>,
    /// The DNS settings in use.
    pub dns: &'a SharedDns,
    /// The parts of the agent that only the assembly can reach.
    pub backend: &'a dyn ExplainBackend,
}

/// What all diagnoses of one agent share.
pub struct ExplainState {
    /// Limits the gossip queries.
    pub(super) surveys: Semaphore,
    pub(super) self_tests: SelfTests,
}

impl Default for ExplainState {
    fn default() -> ExplainState {
        ExplainState {
            surveys: Semaphore::new(MAX_SURVEYS),
            self_tests: SelfTests::default(),
        }
    }
}

/// The evidence that no single part has.
pub trait ExplainBackend: Sync {
    /// Why the last join of a configured address has failed, if it has.
    fn last_join_error(&self) -> Option<JoinFailure>;

    /// Whether the last configured WAN join has failed, and no other datacenter has joined this one instead.
    fn is_wan_join_failing(&self) -> bool;

    /// The other datacenters with a live server of an unsupported release, each with that release.
    fn older_datacenters(&self) -> BTreeMap<String, String>;

    /// The limits that are near, or have recently caused refusals.
    fn alarming_limits(&self) -> Vec<LimitUse>;

    /// The datacenters, as the HTTP API lists them.
    fn datacenters(&self) -> BoxFuture<'_, Result<Vec<String>, RequestError>>;

    /// Runs the failover of the prepared query `name`, as the HTTP API does.
    fn fail_over(
        &self,
        name: String,
        execution: Execution,
        options: ReadOptions,
    ) -> BoxFuture<'_, Result<FailoverResult, RequestError>>;
}
