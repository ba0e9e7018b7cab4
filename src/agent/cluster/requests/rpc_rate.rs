//! `limits.rpc_rate`: the rate limit on requests that a client agent forwards to servers.

use muster_config::Limits;
use muster_model::Instant;
use muster_route::rate_limit::RateLimit;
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

    pub fn admits(&mut self, now: Instant) -> bool {
        let is_admitted = self.requests.admits(now);
        if !is_admitted && self.warnings.admits(now) {
            tracing::warn!(
                "RPC rate limit exceeded: requests are refused; ask less often, or raise limits.rpc_rate and reload"
            );
        }
        is_admitted
    }
}
