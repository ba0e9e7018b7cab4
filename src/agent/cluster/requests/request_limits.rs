//! `limits.request_limits`: the rate limit on the reads and writes that a server accepts.
//!
//! Each server that a request passes charges it once. The cluster's own work is recognized by the kind of request, so
//! it is exempt also when an agent of an older release sends it.

use super::Router;
use super::rpc_rate::WARN_EVERY;
use crate::wire::policy::RateClass;
use crate::wire::{AgentRequest, Refusal};
use arc_swap::ArcSwapOption;
use muster_api::metrics::Metric;
use muster_config::{RequestLimitMode, RequestLimits, RequestRate};
use muster_logic::query::Query;
use muster_logic::rate_limit::RateLimit;
use muster_model::{Instant, Requester};
use muster_runtime::Runtime;
use muster_state::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A server's token buckets, and the counts of requests that found them empty.
#[derive(Default)]
pub(super) struct RequestLimiter {
    /// `None` while the limits are disabled, so that requests then share no lock.
    buckets: ArcSwapOption<RequestBuckets>,
    /// By [`RateClass`], and by whether the request was rejected.
    exceeded: [[AtomicU64; 2]; 2],
}

struct RequestBuckets {
    is_enforced: bool,
    /// By [`RateClass`].
    buckets: [Mutex<RequestBucket>; 2],
}

struct RequestBucket {
    rate: RequestRate,
    requests: RateLimit,
    warnings: RateLimit,
}

impl RequestBucket {
    fn new(rate: RequestRate) -> RequestBucket {
        let requests = match rate {
            RequestRate::Limited { interval, burst } => RateLimit::new(interval, burst),
            RequestRate::Unlimited | RequestRate::Zero => RateLimit::new(Duration::ZERO, 1),
        };

        RequestBucket {
            rate,
            requests,
            warnings: RateLimit::new(WARN_EVERY, 1),
        }
    }

    fn admits(&mut self, now: Instant) -> bool {
        self.rate != RequestRate::Zero && self.requests.admits(now)
    }
}

impl RequestLimiter {
    pub fn new(limits: &RequestLimits) -> RequestLimiter {
        let limiter = RequestLimiter::default();
        limiter.configure(limits);
        limiter
    }

    fn configure(&self, limits: &RequestLimits) {
        if limits.mode == RequestLimitMode::Disabled {
            self.buckets.store(None);
            return;
        }

        let rates = [limits.read_rate, limits.write_rate];
        self.buckets.store(Some(Arc::new(RequestBuckets {
            is_enforced: limits.mode == RequestLimitMode::Enforcing,
            buckets: rates.map(|rate| Mutex::new(RequestBucket::new(rate))),
        })));
    }

    /// Charges one request. Returns whether to serve it.
    fn admits(&self, kind: RateClass, now: fn() -> Instant) -> bool {
        let current = self.buckets.load();
        let Some(limits) = current.as_deref() else {
            return true;
        };

        let now = now();
        let mut bucket = limits.buckets[kind as usize]
            .lock()
            .expect("no panic while held");
        if bucket.admits(now) {
            return true;
        }
        let is_warning_due = bucket.warnings.admits(now);
        drop(bucket);

        self.exceeded[kind as usize][usize::from(limits.is_enforced)]
            .fetch_add(1, Ordering::Relaxed);
        if is_warning_due {
            tracing::warn!(
                enforced = limits.is_enforced,
                "requests exceed limits.request_limits.{}_rate",
                kind.name()
            );
        }
        !limits.is_enforced
    }

    fn metrics(&self) -> Vec<Metric> {
        let mut metrics = Vec::new();

        for kind in [RateClass::Read, RateClass::Write] {
            let counts = &self.exceeded[kind as usize];
            for (mode, count) in ["permissive", "enforcing"].into_iter().zip(counts) {
                let metric =
                    Metric::total("rpc.rate_limit.exceeded", count.load(Ordering::Relaxed))
                        .labelled("limit_type", format!("global/{}", kind.name()))
                        .labelled("mode", mode);
                metrics.push(metric);
            }
        }
        metrics
    }
}

impl<R: Runtime> Router<R> {
    /// Charges a read of this agent's own client.
    pub(crate) fn charge_read(&self, query: &Query) -> Result<(), Refusal> {
        self.charge(RateClass::of_query(query))
    }

    /// Charges a write of this agent's own client.
    pub(crate) fn charge_write(&self, command: &Command) -> Result<(), Refusal> {
        self.charge(RateClass::of_command(command))
    }

    /// Charges another agent's request. Renewals, subscriptions and operations are exempt.
    pub(crate) fn charge_rpc(
        &self,
        requester: &Requester,
        request: &AgentRequest,
    ) -> Result<(), Refusal> {
        if *requester == Requester::Server {
            return Ok(());
        }

        self.charge(request.policy().rate_class)
    }

    fn charge(&self, kind: Option<RateClass>) -> Result<(), Refusal> {
        let (Some(kind), Some(raft)) = (kind, self.raft()) else {
            return Ok(());
        };
        if self.request_limiter.admits(kind, R::now) {
            return Ok(());
        }

        if kind == RateClass::Write && raft.leadership().is_us() {
            Err(Refusal::LeaderRateLimited)
        } else {
            Err(Refusal::ServerRateLimited)
        }
    }

    /// Applies `limits.request_limits`, and refills the buckets.
    pub(crate) fn limit_requests(&self, limits: &RequestLimits) {
        self.request_limiter.configure(limits);
    }

    /// How many reads and writes the limits have rejected.
    pub(crate) fn rejected_requests(&self) -> [u64; 2] {
        let rejected = |kind: RateClass| {
            self.request_limiter.exceeded[kind as usize][1].load(Ordering::Relaxed)
        };
        [RateClass::Read, RateClass::Write].map(rejected)
    }

    pub(crate) fn request_limit_metrics(&self) -> Vec<Metric> {
        self.request_limiter.metrics()
    }
}
