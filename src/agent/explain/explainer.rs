//! The sources of evidence in a running agent.

use super::CrashLog;
use super::agents::MAX_SURVEYS;
use super::self_test::SelfTests;
use crate::cluster::backup::ContinuousBackup;
use crate::cluster::requests::Router;
use crate::dns::SharedDns;
use crate::gossip::GossipPool;
use crate::identity::AgentIdentity;
use crate::node::local::LocalAgent;
use crate::node::subscriptions::Subscriptions;
use crate::support::hooks::AgentHooks;
use crate::wire::{FailoverResult, RequestError};
use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use muster_config::Config;
use muster_logic::explain::{JoinFailure, LimitUse};
use muster_logic::query::{Execution, ReadOptions};
use muster_model::{Instant, NodeId};
use muster_runtime::{Incidents, Runtime};
use muster_tls::AgentTls;
use std::sync::atomic::AtomicBool;
use tokio::sync::Semaphore;

/// Collects evidence for this agent's diagnoses, and supplies it for those of others.
///
/// It borrows its handles, so that the way back to the agent is no reference cycle.
pub(crate) struct Explainer<'a, R: Runtime> {
    pub state: &'a ExplainState,
    /// The configuration at startup.
    pub config: &'a Config,
    /// The configuration of the last reload.
    pub reloaded: &'a ArcSwap<Config>,
    pub has_reload_failed: &'a AtomicBool,
    pub node_id: NodeId,
    pub started: Instant,
    pub hooks: &'a AgentHooks,
    pub incidents: &'a Incidents,
    pub crashes: &'a CrashLog<R>,
    pub tls: &'a AgentTls,
    pub lan: &'a GossipPool<R>,
    pub router: &'a Router<R>,
    pub backup: Option<&'a ContinuousBackup<R>>,
    pub subscriptions: &'a Subscriptions<R>,
    pub local: &'a LocalAgent<R>,
    pub identity: Option<&'a AgentIdentity<R>>,
    pub dns: &'a SharedDns,
    pub backend: &'a dyn ExplainBackend,
}

/// What all diagnoses of one agent share.
pub(crate) struct ExplainState {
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
pub(crate) trait ExplainBackend: Sync {
    /// Why the last join of a configured address has failed, if it has.
    fn last_join_error(&self) -> Option<JoinFailure>;

    /// Whether the last configured WAN join has failed, and no other datacenter has joined this one instead.
    fn is_wan_join_failing(&self) -> bool;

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
