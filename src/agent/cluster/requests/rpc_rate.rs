//! `limits.rpc_rate`: how many requests a client agent passes on to the servers.

use super::Router;
use crate::agent::support::meters::AgentCount;
use crate::agent::wire::Refusal;
use crate::api::RPC_RATE_EXCEEDED;
use crate::config::Limits;
use crate::logic::rate_limit::RateLimit;
use crate::model::Instant;
use crate::runtime::Runtime;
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

impl<R: Runtime> Router<R> {
    /// Counts a request of a program that goes to the servers, and refuses it on a client agent beyond its rate.
    ///
    /// What the agent asks for itself never comes here. Otherwise a busy program could keep a failed check from the
    /// catalog, or make the lookup of a token fail, so that `down_policy` would decide.
    pub(crate) fn within_rate(&self) -> Result<&Self, Refusal> {
        if self.raft().is_some() || self.budget.lock().expect("no panic while held").admits(R::now()) {
            return Ok(self);
        }
        self.meters.count(AgentCount::CallOverRate);
        Err(Refusal::Full(RPC_RATE_EXCEEDED.to_owned()))
    }

    /// Takes over `limits.rpc_rate` and `limits.rpc_max_burst`, with a whole burst to spend.
    pub(crate) fn limit_rpc_rate(&self, limits: &Limits) {
        *self.budget.lock().expect("no panic while held") = RpcBudget::new(limits);
    }
}
