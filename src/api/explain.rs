//! `/v1/explain/`: a verdict, its evidence, and what to do next.

use super::date;
use muster_model::Timestamp;
use muster_model::memory::{MemoryLedger, MemoryOwner};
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
    /// The same from a time on.
    TimelineFrom(Timestamp),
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
    /// The service that it is about, if it is about a whole one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Whether the caller has accepted it, which makes it a note.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accepted: bool,
}

/// One row of an agent's memory ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct OwnerMemory {
    /// What the memory is used for, such as `connections`.
    pub owner: String,
    /// What is charged to it.
    pub used_bytes: u64,
    /// What it may use now.
    pub capacity_bytes: u64,
    /// How often it has lacked room since the agent's start.
    pub refused: u64,
}

impl OwnerMemory {
    /// A row for every owner.
    pub fn all_of(ledger: &MemoryLedger) -> Vec<OwnerMemory> {
        let rows = MemoryOwner::ALL.map(|owner| OwnerMemory {
            owner: owner.name().to_owned(),
            used_bytes: ledger.used(owner) as u64,
            capacity_bytes: ledger.capacity(owner) as u64,
            refused: ledger.refusals(owner),
        });
        rows.into()
    }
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
    /// For the cluster: the memory of the agent that answered, by owner.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub memory: Vec<OwnerMemory>,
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
    /// The accessor of the token that has asked for it. It needs `acl:read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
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

impl Diagnosis {
    /// Makes notes of the problems that `accepted` names, each as `CODE` or `CODE:NAME` with a node or a service.
    /// The status and the verdict then follow from the rest.
    pub fn accept(&mut self, accepted: &[&str]) {
        let is_problem = |finding: &Finding| finding.severity >= Severity::Warning;
        // Findings are sorted, so only then can a problem be among those that were left out.
        let may_hide_problems = self.omitted > 0 && self.findings.last().is_some_and(is_problem);

        let mut count = 0;
        for finding in &mut self.findings {
            if is_problem(finding) && accepted.iter().any(|name| finding.is_named(name)) {
                (finding.severity, finding.accepted) = (Severity::Ok, true);
                count += 1;
            }
        }
        if count == 0 {
            return;
        }
        self.findings
            .sort_by_key(|finding| std::cmp::Reverse(finding.severity));

        let worst = self.findings.first();
        let is_complete = self.not_asked.is_empty() && !may_hide_problems;
        let least = if is_complete {
            Severity::Ok
        } else {
            Severity::Unknown
        };
        self.status = worst.map_or(least, |it| it.severity.max(least));

        let left = self.findings.iter().filter(|it| is_problem(it)).count();
        self.verdict = match (worst, left) {
            (Some(worst), 1) => format!("1 problem, and {count} accepted. {}", worst.summary),
            (Some(worst), 2..) => {
                format!("{left} problems, and {count} accepted. {}", worst.summary)
            }
            _ if self.status == Severity::Ok => {
                format!("No problem found besides {count} accepted.")
            }
            _ => format!(
                "No problem found besides {count} accepted, but not everything could be asked."
            ),
        };
    }
}

impl Finding {
    /// Whether it has the code of `CODE` or `CODE:NAME`, and is about the node or service of that name.
    pub fn is_named(&self, name: &str) -> bool {
        let Some((code, subject)) = name.split_once(':') else {
            return self.code == name;
        };
        let mut subjects = self.node.iter().chain(&self.service);
        self.code == code && subjects.any(|it| it.eq_ignore_ascii_case(subject))
    }

    /// Sets the service that it is about.
    pub fn of_service(&mut self, name: &str) -> &mut Finding {
        self.service = Some(name.to_owned());
        self
    }

    /// Sets what to do next.
    pub fn advise(&mut self, next_step: impl Into<String>) -> &mut Finding {
        self.next_step = next_step.into();
        self
    }

    /// `service_id` is empty for the node itself.
    pub fn about(&mut self, node: &str, service_id: &str) -> &mut Finding {
        (self.node, self.service_id) = (
            Some(node.to_owned()),
            Some(service_id.to_owned()).filter(|id| !id.is_empty()),
        );
        self
    }

    /// Sets since when it holds.
    pub fn began(&mut self, at: Option<Timestamp>) -> &mut Finding {
        self.since = at.map(|at| date::rfc3339(at.as_unix_nanos() / 1_000_000_000));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_accepted_problem_is_a_note_and_hides_no_other() {
        let warning = |code: &str, node: &str| Finding {
            severity: Severity::Warning,
            code: code.to_owned(),
            node: Some(node.to_owned()),
            ..Finding::default()
        };
        let status = |accepted: &[&str], omitted| {
            let mut diagnosis = Diagnosis {
                status: Severity::Warning,
                findings: vec![
                    warning("open-rpc", "s1"),
                    warning("node-dead", "a"),
                    warning("node-dead", "b"),
                ],
                omitted,
                ..Diagnosis::default()
            };
            diagnosis.accept(accepted);
            diagnosis.status
        };

        assert_eq!(status(&["open-rpc", "node-dead:A"], 0), Severity::Warning);
        assert_eq!(status(&["open-rpc", "node-dead"], 0), Severity::Ok);
        assert_eq!(status(&["open-rpc", "node-dead"], 1), Severity::Unknown);
    }
}
