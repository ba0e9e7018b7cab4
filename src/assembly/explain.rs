//! Connects [`Explainer`] to the other parts.

use super::handle::Agent;
use futures_util::future::BoxFuture;
use muster_agent::http::Backend;
use muster_agent::wire::{FailoverResult, RequestError};
use muster_explain::rules::{JoinFailure, LimitUse};
use muster_explain::{ExplainBackend, Explainer};
use muster_query::{Execution, ReadOptions};
use muster_runtime::Runtime;
use std::collections::BTreeMap;

impl<R: Runtime> Agent<R> {
    pub(super) fn explainer(&self) -> Explainer<'_, R> {
        Explainer {
            state: &self.0.explain,
            config: self.config(),
            reloaded: &self.0.reloaded,
            has_reload_failed: &self.0.has_reload_failed,
            node_id: self.node_id(),
            started: self.0.started,
            hooks: &self.0.hooks,
            incidents: &self.0.incidents,
            crashes: &self.0.crashes,
            tls: &self.0.tls,
            lan: self.lan(),
            router: self.router(),
            backup: self.0.backup.as_deref(),
            subscriptions: self.subscriptions(),
            local: self.local(),
            identity: self.0.identity.as_deref(),
            dns: &self.0.dns,
            backend: self,
        }
    }
}

impl<R: Runtime> ExplainBackend for Agent<R> {
    fn last_join_error(&self) -> Option<JoinFailure> {
        Agent::last_join_error(self)
    }

    fn is_wan_join_failing(&self) -> bool {
        Agent::is_wan_join_failing(self)
    }

    fn older_datacenters(&self) -> BTreeMap<String, String> {
        Agent::older_datacenters(self)
    }

    fn alarming_limits(&self) -> Vec<LimitUse> {
        Agent::alarming_limits(self)
    }

    fn datacenters(&self) -> BoxFuture<'_, Result<Vec<String>, RequestError>> {
        Box::pin(Backend::datacenters(self))
    }

    fn fail_over(
        &self,
        name: String,
        execution: Execution,
        options: ReadOptions,
    ) -> BoxFuture<'_, Result<FailoverResult, RequestError>> {
        Box::pin(Backend::fail_over(self, name, execution, options))
    }
}
