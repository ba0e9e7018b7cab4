//! `limits.request_limits`: the rate limit on the reads and writes that a server accepts.
//!
//! Each server that a request passes charges it once. The cluster's own work is recognized by the kind of request, so
//! no agent has to mark it as exempt.

use super::rpc_rate::WARN_EVERY;
use crate::wire::Refusal;
use crate::wire::policy::RateClass;
use arc_swap::ArcSwapOption;
use muster_api::metrics::Metric;
use muster_config::{RequestLimitMode, RequestLimits, RequestRate};
use muster_model::Instant;
use muster_raft::Raft;
use muster_route::rate_limit::RateLimit;
use muster_runtime::Runtime;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A server's token buckets, and the counts of requests that found them empty.
#[derive(Default)]
pub struct RequestLimiter {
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

    /// Charges a request of this `kind` on a server. Renewals, subscriptions and operations have none.
    pub fn charge<R: Runtime>(
        &self,
        raft: Option<&Raft<R>>,
        kind: Option<RateClass>,
    ) -> Result<(), Refusal> {
        let (Some(kind), Some(raft)) = (kind, raft) else {
            return Ok(());
        };
        if self.admits(kind, R::now) {
            return Ok(());
        }

        if kind == RateClass::Write && raft.leadership().is_us() {
            Err(Refusal::LeaderRateLimited)
        } else {
            Err(Refusal::ServerRateLimited)
        }
    }

    /// How many reads and writes the limits have rejected.
    pub fn rejected(&self) -> [u64; 2] {
        let rejected = |kind: RateClass| self.exceeded[kind as usize][1].load(Ordering::Relaxed);
        [RateClass::Read, RateClass::Write].map(rejected)
    }

    /// Applies `limits.request_limits`, and refills the buckets.
    pub fn configure(&self, limits: &RequestLimits) {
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

    pub fn metrics(&self) -> Vec<Metric> {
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
