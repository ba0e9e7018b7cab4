//! What the clients of the discovery workload have sent and seen. All times are from one clock.

use muster_checker::{Index, Nanos};
use std::sync::Arc;
use std::time::Duration;

/// The time from the start of one probe of an agent to the next.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// The result that a query asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WatchedResult {
    /// The key with this number.
    Key(u32),
    /// All keys, by their prefix.
    Tree,
    /// The passing instances of the service.
    Service,
    /// The only instance of a second service, through a filter. Its tag changes as often as a key.
    Tagged,
}

/// A key or an instance in a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SightedRow {
    /// The number of the key or the instance.
    pub number: u32,
    /// A key's `ModifyIndex`; 0 for an instance.
    pub modify: Index,
    /// A key's value, or the tag of an instance that has one.
    pub value: Arc<str>,
}

impl SightedRow {
    pub(super) fn instance(number: u32) -> SightedRow {
        SightedRow {
            number,
            modify: 0,
            value: Arc::default(),
        }
    }
}

/// How a result was requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SightedBy {
    /// A default read that does not block.
    Read,
    /// A blocking query of the watcher with this number.
    Watcher(usize),
    /// An SRV query.
    Dns,
}

/// One successful response.
#[derive(Debug, Clone)]
pub(super) struct Sighting {
    pub agent: usize,
    pub by: SightedBy,
    pub result: WatchedResult,
    pub sent: Nanos,
    pub returned: Nanos,
    /// `X-Consul-Index`; 0 for DNS.
    pub index: Index,
    /// Sorted by number.
    pub rows: Vec<SightedRow>,
}

/// A client that follows one result with blocking queries, from the start of the run to its end.
#[derive(Debug, Clone, Copy)]
pub(super) struct WatcherRole {
    pub agent: usize,
    pub result: WatchedResult,
    /// Whether it sends `?stale`.
    pub is_stale: bool,
}

/// How a probe ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbeOutcome {
    /// The agent runs and reaches a leader.
    Served,
    /// The same, but it is another leader than at the last probe that succeeded.
    NewLeader,
    /// It has timed out, or reported an error.
    Failed,
    /// It accepts no connection, or rejects the request.
    Refused,
}

/// A write and a read through an agent.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaderProbe {
    pub sent: Nanos,
    pub returned: Nanos,
    pub outcome: ProbeOutcome,
}

/// An agent that the clients use.
#[derive(Debug, Clone)]
pub(super) struct ProbedAgent {
    pub name: Arc<str>,
    /// Whether its DNS interface is queried.
    pub has_dns: bool,
    /// In the order of time, without overlaps.
    pub probes: Vec<LeaderProbe>,
}

/// An update of an instance's TTL check.
#[derive(Debug, Clone, Copy)]
pub(super) struct TtlUpdate {
    pub sent: Nanos,
    /// When the response came, or the client gave up.
    pub returned: Nanos,
    pub is_passing: bool,
    pub is_acknowledged: bool,
}

/// An instance of the service.
#[derive(Debug, Clone)]
pub(super) struct ReportingInstance {
    /// The agent that it is registered at.
    pub agent: usize,
    pub ttl: Duration,
    /// In the order of time, without overlaps.
    pub updates: Vec<TtlUpdate>,
}

/// Everything that the judge gets. Agents, watchers and instances are numbered by their positions.
#[derive(Debug, Default)]
pub(super) struct DiscoveryEvidence {
    pub agents: Vec<ProbedAgent>,
    pub watchers: Vec<WatcherRole>,
    pub instances: Vec<ReportingInstance>,
    /// In the order of their responses.
    pub sightings: Vec<Sighting>,
}
