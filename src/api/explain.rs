//! `/v1/explain/`: a verdict, its evidence, and what to do next.

use super::date;
use muster_model::Timestamp;
use serde::{Deserialize, Serialize};

/// What to explain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExplainSubject {
    /// Which instances of a service are served, and why the others are not.
    Service {
        /// The service's name.
        name: String,
        /// The tags that an instance must have.
        tags: Vec<String>,
    },
    /// The health of the node with this name.
    Node(String),
    /// Which server leads, or why none does.
    Leader,
    /// Who holds the lock or semaphore at this key or prefix.
    Lock(String),
    /// How this agent resolves a DNS name.
    Dns(String),
    /// Everything that endangers the datacenter, for `muster doctor`.
    Cluster,
    /// What has happened within this time.
    Timeline(std::time::Duration),
}

/// A request for a [`Diagnosis`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainRequest {
    /// What to explain.
    pub subject: ExplainSubject,
    /// Sends no gossip query and measures no link, so that a display can repeat the request every second.
    pub is_quick: bool,
    /// The datacenter; `None` is the agent's own.
    pub dc: Option<String>,
}

/// How bad a finding is, from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// A fact or a suggestion.
    #[default]
    Ok,
    /// There is too little evidence.
    Unknown,
    /// It works, but with less capacity or safety.
    Warning,
    /// It does not work, or is about to stop working.
    Critical,
}

/// One piece of evidence.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Finding {
    /// How bad it is.
    pub severity: Severity,
    /// A stable name for its kind, such as `check-failing`.
    pub code: String,
    /// What was found. It may contain any characters of users' names and check output.
    pub summary: String,
    /// The node that it is about.
    pub node: Option<String>,
    /// The instance that it is about.
    #[serde(rename = "ServiceID")]
    pub service_id: Option<String>,
    /// When it began, in RFC 3339.
    pub since: Option<String>,
    /// What to do; may be empty.
    pub next_step: String,
}

/// The answer to an [`ExplainRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Diagnosis {
    /// The state of the subject as a whole.
    pub status: Severity,
    /// The answer in one line.
    pub verdict: String,
    /// The evidence, worst first.
    pub findings: Vec<Finding>,
    /// The number of further findings beyond the limit.
    pub omitted: usize,
    /// The sources that could not be asked, each with the reason.
    pub not_asked: Vec<String>,
    /// When the evidence was collected, in RFC 3339.
    pub time: String,
    /// How far the catalog and keys may be behind, if no leader confirmed them.
    pub stale_millis: Option<u64>,
    /// The servers by name, for the leader and the cluster. Empty without `operator:read`.
    pub servers: Vec<ServerSummary>,
    /// The counters of the agent that answered, if `servers` is filled and it is a client agent.
    pub agent_load: Option<LoadCounters>,
    /// For the timeline: what has happened, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<TimelineEvent>,
}

/// One entry of the journal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TimelineEvent {
    /// When the leader recorded it, in RFC 3339.
    pub time: String,
    /// The index at which it did.
    pub index: u64,
    /// A stable name for its kind, such as `election`.
    pub kind: String,
    /// What has happened. It may contain any characters of users' names.
    pub summary: String,
    /// The node that it is about.
    pub node: Option<String>,
    /// The service that it is about.
    pub service: Option<String>,
    /// The instance that it is about.
    #[serde(rename = "ServiceID")]
    pub service_id: Option<String>,
}

/// One server, as it describes itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServerSummary {
    /// Its node name.
    pub name: String,
    /// Its node ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its RPC address.
    pub address: String,
    /// `leader`, `follower`, `non-voter`, `leaderless` or `unreachable`.
    pub role: String,
    /// Whether it counts towards the quorum.
    pub voter: bool,
    /// Whether it responded to this agent.
    pub reachable: bool,
    /// Whether a server with another ID has taken its name.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
    /// Its release; empty if gossip does not know it.
    pub version: String,
    /// When it became the leader, in RFC 3339.
    pub leader_since: Option<String>,
    /// The log entries by which it trails the leader.
    pub lag: Option<u64>,
    /// The recent median time of an `fsync` of its log.
    pub fsync_micros: Option<u64>,
    /// Its counters.
    pub load: Option<LoadCounters>,
}

/// An agent's work since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct LoadCounters {
    /// Its monotonic clock, for computing rates.
    pub clock_millis: u64,
    /// Commands committed as the leader.
    pub commits: u64,
    /// Reads answered from its state.
    pub reads: u64,
    /// DNS queries answered or forwarded.
    #[serde(rename = "DNSQueries")]
    pub dns_queries: u64,
    /// Blocking queries that are waiting now.
    pub blocking_queries: u64,
}

impl Finding {
    /// Sets what to do next.
    #[doc(hidden)]
    pub fn advise(&mut self, next_step: impl Into<String>) -> &mut Finding {
        self.next_step = next_step.into();
        self
    }

    /// `service_id` is empty for the node itself.
    #[doc(hidden)]
    pub fn about(&mut self, node: &str, service_id: &str) -> &mut Finding {
        (self.node, self.service_id) = (
            Some(node.to_owned()),
            Some(service_id.to_owned()).filter(|id| !id.is_empty()),
        );
        self
    }

    /// Sets since when it holds.
    #[doc(hidden)]
    pub fn began(&mut self, at: Option<Timestamp>) -> &mut Finding {
        self.since = at.map(|at| date::rfc3339(at.as_unix_nanos() / 1_000_000_000));
        self
    }
}
