//! Turns evidence into a [`Diagnosis`]. The driver collects it, already filtered for the token.
//!
//! Nothing here learns whether ACLs removed a row. A hint about permissions follows from [`Rights`] alone, so it is the
//! same whether or not something is hidden.

mod backups;
mod checks;
mod codes;
mod dns;
mod doctor;
mod incidents;
mod join;
mod leader;
mod limits;
mod lock;
mod log;
mod node;
mod own_faults;
mod ownership;
mod ports;
mod reach;
mod roles;
mod service;
mod srv_counts;
mod synced_nodes;
mod timeline;
mod vitals;
mod words;

pub use codes::code_reference;
pub use join::{GossipKeySource, JoinFailure};
pub use leader::CallFailureKind;
pub use leader::{RaftOpinion, SLOW_LINK, ServerEvidence};
pub use limits::{FleetLimit, LimitUse};
pub use lock::{LockEvidence, semaphore_of};
pub use own_faults::OwnFault;
pub use ownership::{InstanceDigest, ListedInstance, OwnInstances, RowMismatch, row_mismatches};
pub use ports::{DialledPorts, PortFailure, instance_address};
pub use reach::{DialledAgent, DnsProbe};
pub use roles::{LockQuery, lock_query_names};
pub use service::{CHURN_READS, ServiceEvidence};
pub use srv_counts::SrvCounts;
pub(crate) use synced_nodes::sync_lock_of;
pub(crate) use timeline::JournalExcerpt;
pub use timeline::{FLAP_WINDOW, JournalRequest, MEMORY};
pub(crate) use vitals::Exposure;
pub use vitals::{AgentEvidence, AgentVitals, LockTimers, ServerVitals, UnsyncedRow};
pub use words::{listed, suggestion};

use codes::OUTAGES;
use muster_acl::{Resource, Rights};
use muster_api::explain::{Diagnosis, Finding, Severity};
use muster_api::vitals::LoggedProblem;
use muster_gossip::{Member, MemberStatus};
use muster_model::{Preference, Timestamp};
use muster_query::CallerPlace;
use muster_state::nodes::fold;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const MAX_FINDINGS: usize = 100;

/// The place of a finding among [`OUTAGES`], or after them.
fn impact_rank(finding: &Finding) -> usize {
    let place = OUTAGES.iter().position(|it| it.code == finding.code);
    place.unwrap_or(OUTAGES.len())
}

/// A diagnosis in the making, with the evidence that all subjects share.
pub struct Inquiry {
    /// The time of the diagnosis, by this agent's clock.
    pub now: Timestamp,
    /// The rights of the token that asks.
    pub rights: Rights,
    /// The gossip members that the token may read, by folded name.
    pub members: BTreeMap<Arc<str>, Member>,
    /// `dns_config.only_passing` of this agent.
    pub only_passing: bool,
    /// `dns_config.prefer` of this agent, if the subject is in its datacenter.
    pub prefer: Option<(Preference, CallerPlace)>,
    /// The entries about the subject, if a server has answered.
    pub journal: Option<JournalExcerpt>,
    /// Why this agent's last join failed, if it did.
    pub join_failure: Option<JoinFailure>,
    /// Where this agent's gossip key comes from.
    pub key_source: GossipKeySource,
    /// Whether Consul's agents own nodes of the catalog.
    pub is_migrating: bool,
    /// Where the catalog and an agent's own list have differed twice in a row.
    pub mismatches: Vec<RowMismatch>,
    /// The folded names of the nodes that have no agent.
    external_nodes: BTreeSet<String>,
    /// Whether this agent's configuration names no agent to join.
    pub lacks_join_addresses: bool,
    /// This agent's node name.
    pub own_node: String,
    /// The problems in this agent's log, if the token may read it.
    pub own_log: Vec<LoggedProblem>,
    /// The members whose gossip addresses were dialled.
    pub dialled: Vec<DialledAgent>,
    /// Whether no other agent has answered this one over UDP, although several were asked.
    pub hears_no_udp: bool,
    /// The host names that the served instances have in place of an address.
    aliases: BTreeSet<String>,
    /// Whether one of them is outside the DNS domain.
    has_foreign_alias: bool,
    /// This agent's DNS domain.
    pub domain: String,
    /// The findings and the verdict so far.
    pub diagnosis: Diagnosis,
}

impl Inquiry {
    /// An inquiry without findings. It keeps those `members` that `rights` may read.
    pub fn new(now: Timestamp, rights: Rights, members: &[Member]) -> Inquiry {
        let is_visible = |one: &&Member| {
            one.status != MemberStatus::None
                && rights.allows(Resource::Node.read(), one.name().as_str())
        };
        let members = members
            .iter()
            .filter(is_visible)
            .map(|one| (fold(one.name().as_str()), one.clone()))
            .collect();
        Inquiry {
            now,
            rights,
            members,
            only_passing: false,
            prefer: None,
            journal: None,
            join_failure: None,
            key_source: GossipKeySource::default(),
            is_migrating: false,
            mismatches: Vec::new(),
            external_nodes: BTreeSet::new(),
            lacks_join_addresses: false,
            own_node: String::new(),
            own_log: Vec::new(),
            dialled: Vec::new(),
            hears_no_udp: false,
            aliases: BTreeSet::new(),
            has_foreign_alias: false,
            domain: String::new(),
            diagnosis: Diagnosis::default(),
        }
    }

    /// Records that rows come from a server that last had a leader `age` ago.
    pub fn used_stale(&mut self, age: Duration) {
        self.diagnosis.stale_millis = self
            .diagnosis
            .stale_millis
            .max(Some(age.as_millis() as u64));
    }

    /// Notes, once, a source of evidence that is missing from the diagnosis.
    pub fn could_not_ask(&mut self, source: String) {
        if !self.diagnosis.not_asked.contains(&source) {
            self.diagnosis.not_asked.push(source);
        }
    }

    /// The verdict if the rows about `name` could not be read.
    pub fn undecided(&mut self, name: &str) {
        self.add(
            Severity::Unknown,
            "no-evidence",
            "No server of its datacenter answered.".to_owned(),
        )
        .advise(
            "Run 'muster doctor' here, and 'muster explain leader' at an agent of that datacenter.",
        );
        self.conclude(
            Severity::Unknown,
            format!("The state of {name} is unknown."),
        );
    }

    fn add(&mut self, severity: Severity, code: &str, summary: String) -> &mut Finding {
        debug_assert!(codes::is_listed(code), "{code} is not in codes.rs");
        self.add_unlisted(severity, code, summary)
    }

    /// For an incident, whose code may be that of a later release.
    fn add_unlisted(&mut self, severity: Severity, code: &str, summary: String) -> &mut Finding {
        self.diagnosis.findings.push_mut(Finding {
            severity,
            code: code.to_owned(),
            summary,
            ..Finding::default()
        })
    }

    fn conclude(&mut self, status: Severity, verdict: String) {
        (self.diagnosis.status, self.diagnosis.verdict) = (status, verdict);
    }

    fn worst(&self) -> Severity {
        self.diagnosis
            .findings
            .iter()
            .map(|finding| finding.severity)
            .max()
            .unwrap_or_default()
    }

    /// Says that rows of `resource` may be missing, if the token's rules allow that. Returns whether they do.
    fn hint_at_hidden(&mut self, resource: Resource, effect: &str) -> bool {
        let is_limited = !self.rights.reads_all(resource);
        if is_limited {
            let summary = format!(
                "The token does not have {} on every {}: {effect}.",
                resource.read(),
                resource.as_str()
            );
            self.add(Severity::Ok, "limited-token", summary)
                .advise(format!(
                    "To see all, use a token with {}_prefix \"\" {{ policy = \"read\" }}.",
                    resource.as_str()
                ));
        }
        is_limited
    }

    /// The diagnosis, with the worst findings first and their number limited. A stale one is never `Ok`.
    pub fn finish(mut self) -> Diagnosis {
        if let Some(millis) = self.diagnosis.stale_millis {
            let age = words::span(Duration::from_millis(millis));
            self.could_not_ask(format!(
                "the leader: this is a server's state of {age} ago; see 'muster explain leader'"
            ));
        }
        let mut diagnosis = self.diagnosis;
        if diagnosis.stale_millis.is_some() {
            diagnosis.status = diagnosis.status.max(Severity::Unknown);
        }
        diagnosis
            .findings
            .sort_by_key(|finding| (Reverse(finding.severity), impact_rank(finding)));
        diagnosis.omitted += diagnosis.findings.len().saturating_sub(MAX_FINDINGS);
        diagnosis.findings.truncate(MAX_FINDINGS);
        Diagnosis {
            time: words::rfc3339(self.now),
            ..diagnosis
        }
    }
}

/// Muster's release, from a member's tag `build`.
pub fn release_of(member: &Member) -> &str {
    member.profile.release().unwrap_or_default()
}
