//! The agent's own counters and timers.

use crate::wire::{CacheStatus, QueryAnswer};
use muster_api::metrics::Metric;
use muster_model::Instant;
use muster_query::Query;
use muster_raft::SharedMeter;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Services with their own series. Clients can ask for any name, so the cardinality needs a limit.
const MAX_SERVICES: usize = 1_000;
/// A service with a longer name gets no series of its own.
const MAX_NAME_LEN: usize = 128;
/// A series ends when nobody has asked for its service for this long. It outlasts any blocking query.
const SERIES_LIFE: Duration = Duration::from_secs(15 * 60);
/// How often a new name causes a search for such series.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// The label of all other services.
const OTHER_SERVICES: &str = "_other";

/// An event that [`AgentMeters`] counts.
#[derive(Debug, Clone, Copy)]
pub enum AgentCount {
    /// An RPC was sent to a server.
    CallSent,
    /// A request exceeded this agent's RPC rate limit.
    CallOverRate,
    /// An RPC to a server failed.
    CallFailed,
    /// A write was rejected because its queue had no room.
    WriteOverloaded,
    /// A request was sent to another datacenter.
    CallToDatacenter,
    /// An RPC from another agent arrived.
    CallServed,
    /// An RPC could not be decoded, or its sender may not make it.
    CallRefused,
    /// This server took a query to answer from its state.
    QueryServed,
    /// This server, as a follower, caught up with the leader to answer a read itself.
    FollowerRead,
    /// A token's rights were known without asking.
    TokenAtHand,
    /// A token had to be resolved by a server.
    TokenAsked,
    /// ACLs denied the registration of this agent's node.
    NodeDenied,
    /// ACLs denied the registration of one of this agent's services.
    ServiceDenied,
    /// ACLs denied the registration of one of this agent's checks.
    CheckDenied,
    /// A cached read was answered from the cache.
    CacheHit,
    /// A cached read missed, and its result was fetched.
    CacheFetch,
    /// A cached read failed.
    CacheError,
    /// A cached read went to the servers without involving the cache.
    CacheBypass,
    /// A server confirmed a view instead of sending its rows.
    ConfirmedRead,
    /// The configuration was reloaded.
    Reload,
    /// A reload of the configuration failed.
    ReloadRefused,
}

/// The metric names, in the order of the variants.
const COUNT_METRICS: [&str; AgentCount::ReloadRefused as usize + 1] = [
    "client.rpc",
    "client.rpc.exceeded",
    "client.rpc.failed",
    "rpc.writes_shed",
    "rpc.cross-dc",
    "rpc.request",
    "rpc.request_error",
    "rpc.query",
    "rpc.follower_reads",
    "acl.token.cache_hit",
    "acl.token.cache_miss",
    "acl.blocked.node.registration",
    "acl.blocked.service.registration",
    "acl.blocked.check.registration",
    "cache.hit",
    "cache.fetch_success",
    "cache.fetch_error",
    "cache.bypass",
    "cache.confirmed",
    "agent.reloads",
    "agent.reloads.failed",
];

/// The metrics that belong to no other part of the agent.
#[derive(Debug, Default)]
pub struct AgentMeters {
    counts: [AtomicU64; COUNT_METRICS.len()],
    catalog: ServiceQueryCounts,
    health: ServiceQueryCounts,
    /// How long session renewals in this datacenter take.
    pub renewals: SharedMeter,
    read_transactions: SharedMeter,
    prepared_queries: SharedMeter,
}

impl AgentMeters {
    /// Counts one event.
    pub fn count(&self, what: AgentCount) {
        self.counts[what as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// How often the event was counted since the start.
    pub fn total(&self, what: AgentCount) -> u64 {
        self.counts[what as usize].load(Ordering::Relaxed)
    }

    /// The timer for this kind of query, if it has one.
    pub fn meter_of(&self, query: &Query) -> Option<&SharedMeter> {
        match query {
            Query::Txn { .. } => Some(&self.read_transactions),
            Query::ExecutePrepared { .. } => Some(&self.prepared_queries),
            _ => None,
        }
    }

    /// Counts a read of an HTTP client; `answered` is `None` if it failed.
    pub fn count_read(
        &self,
        now: fn() -> Instant,
        query: &Query,
        is_cached: bool,
        answered: Option<&QueryAnswer>,
    ) {
        if is_cached {
            self.count(match answered.map(|answered| answered.origin) {
                Some(CacheStatus::Held { .. }) => AgentCount::CacheHit,
                Some(CacheStatus::Fetched) => AgentCount::CacheFetch,
                Some(CacheStatus::Servers) => AgentCount::CacheBypass,
                None => AgentCount::CacheError,
            });
        }
        let (counts, service, choice) = match query {
            Query::CatalogService { service, choice } => (&self.catalog, service, choice),
            Query::HealthService { service, choice } => (&self.health, service, choice),
            _ => return,
        };
        if let Some(answered) = answered {
            counts.add(
                now(),
                service,
                [
                    true,
                    !choice.tags.is_empty(),
                    answered.answer.rows.count() == 0,
                ],
            );
        }
    }

    /// All counters and timers, as metrics.
    pub fn metrics(&self, now: Instant) -> Vec<Metric> {
        let counts = self
            .counts
            .iter()
            .zip(COUNT_METRICS)
            .map(|(count, name)| Metric::total(name, count.load(Ordering::Relaxed)));
        let mut metrics: Vec<Metric> = counts.collect();
        metrics.push(self.renewals.metric("session.renew", now));
        metrics.push(self.read_transactions.metric("txn.read", now));
        metrics.push(self.prepared_queries.metric("prepared-query.execute", now));
        metrics.extend(self.catalog.metrics(now, "catalog"));
        metrics.extend(self.health.metrics(now, "health"));
        metrics
    }
}

#[derive(Debug, Default)]
struct ServiceQueryCounts(Mutex<ServiceSeries>);

#[derive(Debug, Default)]
struct ServiceSeries {
    /// The time of the last query, and the counts: all queries, those with a tag, and those without a result.
    by_name: BTreeMap<String, (Instant, [u64; 3])>,
    expired_at: Instant,
}

impl ServiceSeries {
    fn expire(&mut self, now: Instant) {
        self.expired_at = now;
        self.by_name
            .retain(|_, (asked, _)| now.since(*asked) < SERIES_LIFE);
    }
}

impl ServiceQueryCounts {
    fn add(&self, now: Instant, service: &str, counted: [bool; 3]) {
        let add = |(asked, counts): &mut (Instant, [u64; 3])| {
            *asked = now;
            for (count, one) in counts.iter_mut().zip(counted) {
                *count += u64::from(one);
            }
        };

        let mut series = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = series.by_name.get_mut(service) {
            return add(known);
        }
        if now.since(series.expired_at) >= EXPIRY_INTERVAL {
            series.expire(now);
        }

        let has_room = series.by_name.len() < MAX_SERVICES && service.len() <= MAX_NAME_LEN;
        let name = if has_room { service } else { OTHER_SERVICES };
        add(series.by_name.entry(name.to_owned()).or_default());
    }

    fn metrics(&self, now: Instant, api: &str) -> Vec<Metric> {
        let mut series = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        series.expire(now);
        let services = series.by_name.clone();
        drop(series);

        let mut metrics = Vec::new();
        for (service, (_, counts)) in services {
            let moved = ["query", "query-tag", "not-found"]
                .into_iter()
                .zip(counts)
                .filter(|(_, count)| *count > 0);
            metrics.extend(moved.map(|(what, count)| {
                Metric::total(&format!("{api}.service.{what}"), count).labelled("service", &service)
            }));
        }
        metrics
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Instant, MAX_NAME_LEN, MAX_SERVICES, OTHER_SERVICES, SERIES_LIFE, ServiceQueryCounts,
    };
    use muster_api::metrics::Metric;

    #[test]
    fn services_beyond_the_bounds_are_counted_together() {
        let counts = ServiceQueryCounts::default();
        (0..MAX_SERVICES + 5).for_each(|number| {
            counts.add(Instant::ZERO, &number.to_string(), [true, false, false])
        });
        counts.add(
            Instant::ZERO,
            &"x".repeat(MAX_NAME_LEN + 1),
            [true, false, false],
        );
        counts.add(Instant::ZERO, "0", [true, false, true]);
        let metrics = counts.metrics(Instant::ZERO, "health");
        assert_eq!(metrics.len(), MAX_SERVICES + 2);
        for (name, service, count) in [
            ("query", OTHER_SERVICES, 6),
            ("query", "0", 2),
            ("not-found", "0", 1),
        ] {
            assert!(
                metrics.contains(
                    &Metric::total(&format!("health.service.{name}"), count)
                        .labelled("service", service)
                ),
                "{name}"
            );
        }
    }

    #[test]
    fn names_that_nobody_asks_for_make_room_for_new_ones() {
        let counts = ServiceQueryCounts::default();
        let ask = |at, service: &str| counts.add(at, service, [true, false, false]);
        (0..MAX_SERVICES).for_each(|number| ask(Instant::ZERO, &number.to_string()));
        ask(Instant::ZERO + SERIES_LIFE / 2, "7");

        let now = Instant::ZERO + SERIES_LIFE;
        ask(now, "new");
        let series = |service, count| {
            Metric::total("health.service.query", count).labelled("service", service)
        };
        assert_eq!(
            counts.metrics(now, "health"),
            [series("7", 2), series("new", 1)]
        );
        assert_eq!(counts.metrics(now + SERIES_LIFE, "health"), []);
    }
}
