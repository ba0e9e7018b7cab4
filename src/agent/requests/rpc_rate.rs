//! `limits.rpc_rate`: how many requests a client agent passes on to the servers.

use super::Router;
use crate::agent::meters::AgentCount;
use crate::agent::wire::{AgentRequest, Operation, Refusal};
use crate::api::RPC_RATE_EXCEEDED;
use crate::config::Limits;
use crate::logic::query::Query;
use crate::logic::rate_limit::RateLimit;
use crate::model::{Instant, NodeName};
use crate::runtime::Runtime;
use crate::state::Command;
use std::time::Duration;

/// How often the log tells of refused requests.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// What is left of the rate.
pub(super) struct RpcBudget {
    requests: RateLimit,
    warnings: RateLimit,
}

impl RpcBudget {
    pub fn new(limits: &Limits) -> RpcBudget {
        RpcBudget { requests: RateLimit::new(limits.rpc_interval, limits.rpc_burst), warnings: RateLimit::new(WARN_EVERY, 1) }
    }

    fn admits(&mut self, now: Instant) -> bool {
        let is_admitted = self.requests.admits(now);
        if !is_admitted && self.warnings.admits(now) {
            tracing::warn!("RPC rate limit exceeded: requests are refused; ask less often, or raise limits.rpc_rate and reload");
        }
        is_admitted
    }
}

/// The agent's own upkeep is free, or a busy program could keep a failed check from the catalog. So are the further
/// parts of a request that was admitted.
fn is_counted(request: &AgentRequest, own_node: &NodeName) -> bool {
    match request {
        AgentRequest::Read { query: Query::WholeNode { node }, .. } => node != own_node.as_str(),
        AgentRequest::Write { command: Command::Ordered { .. }, .. }
        | AgentRequest::Operate { operation: Operation::Locate(_), .. }
        | AgentRequest::Subscribe(_)
        | AgentRequest::ChangeSubscription(_)
        | AgentRequest::SnapshotPart { .. }
        | AgentRequest::OfferedRows(_) => false,
        _ => true,
    }
}

impl<R: Runtime> Router<R> {
    /// Refuses `request` if this is a client agent that has used its rate up.
    pub(in crate::agent) fn spend_rpc_budget(&self, request: &AgentRequest) -> Result<(), Refusal> {
        let is_free = self.raft().is_some() || !is_counted(request, &self.config.node_name);
        if is_free || self.budget.lock().expect("no panic while held").admits(R::now()) {
            return Ok(());
        }
        self.meters.count(AgentCount::CallOverRate);
        Err(Refusal::Full(RPC_RATE_EXCEEDED.to_owned()))
    }

    /// Takes over `limits.rpc_rate` and `limits.rpc_max_burst`, with a whole burst to spend.
    pub(in crate::agent) fn limit_rpc_rate(&self, limits: &Limits) {
        *self.budget.lock().expect("no panic while held") = RpcBudget::new(limits);
    }
}
