//! `limits.rpc_rate`: the rate limit on requests that a client agent forwards to servers.

use super::Router;
use crate::support::meters::AgentCount;
use crate::wire::Refusal;

use muster_config::Limits;
use muster_logic::rate_limit::RateLimit;
use muster_model::Instant;
use muster_runtime::Runtime;
use std::time::Duration;

/// How often rejected requests are logged.
pub(super) const WARN_EVERY: Duration = Duration::from_secs(60);

/// The token bucket.
pub(super) struct RpcBudget {
    requests: RateLimit,
    warnings: RateLimit,
}

impl RpcBudget {
    pub fn new(limits: &Limits) -> RpcBudget {
        RpcBudget {
            requests: RateLimit::new(limits.rpc_interval, limits.rpc_burst),
            warnings: RateLimit::new(WARN_EVERY, 1),
        }
    }

    fn admits(&mut self, now: Instant) -> bool {
        let is_admitted = self.requests.admits(now);
        if !is_admitted && self.warnings.admits(now) {
            tracing::warn!(
                "RPC rate limit exceeded: requests are refused; ask less often, or raise limits.rpc_rate and reload"
            );
        }
        is_admitted
    }
}

impl<R: Runtime> Router<R> {
    /// Charges one client request to the rate limit, and rejects it on a client agent that is over the limit.
    ///
    /// The agent's own RPCs are exempt. Otherwise a busy client could keep a failed check out of the catalog, or fail a
    /// token lookup so that `down_policy` would decide.
    pub(crate) fn within_rate(&self) -> Result<&Self, Refusal> {
        if self.raft().is_some()
            || self
                .budget
                .lock()
                .expect("no panic while held")
                .admits(R::now())
        {
            return Ok(self);
        }
        self.meters.count(AgentCount::CallOverRate);
        Err(Refusal::RateLimited)
    }

    /// Applies `limits.rpc_rate` and `limits.rpc_max_burst`, and refills the bucket.
    pub(crate) fn limit_rpc_rate(&self, limits: &Limits) {
        *self.budget.lock().expect("no panic while held") = RpcBudget::new(limits);
    }
}
