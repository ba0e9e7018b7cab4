//! The journal in words, and the findings that need its memory.

use super::Inquiry;
use super::words::{argument, counted, excerpt, listed, rfc3339, span};
use muster_acl::{Resource, Rights};
use muster_api::explain::{Severity, TimelineEvent};
use muster_model::SessionId;
use muster_model::{FormatLevel, IncidentKind, Index, Timestamp};
use muster_state::State;
use muster_state::checks::SERF_HEALTH;
use muster_state::journal::{
    AccessChange, AccessObject, JournalEntry, JournalEvent, RemovalCause, SessionEnd,
};
use muster_state::nodes::fold;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// So many elections or failures of one node within [`FLAP_WINDOW`] are a finding. A rolling restart of three servers
/// can take three elections.
const FLAP_ELECTIONS: usize = 4;
const FLAP_FAILURES: usize = 3;
/// How far back elections, failures and restores count as recent.
pub const FLAP_WINDOW: Duration = Duration::from_secs(600);
/// How far back an explanation of a service or a node looks.
pub const MEMORY: Duration = Duration::from_hours(24);
const MAX_REMOVALS: usize = 5;

const ELECTION: &str = "election";
const NODE_FAILED: &str = "node-failed";
const INSTANCE_REMOVED: &str = "instance-removed";
const NODE_REMOVED: &str = "node-removed";
const LOCK_LOST: &str = "lock-lost";
const RESTORE: &str = "restore";
/// A recovery by `peers.json` raises the term by this much, as `raft/peers_file` does.
const TERMS_PER_EPOCH: u64 = 1_000_000_000;

/// Which entries of the journal a caller wants.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JournalRequest {
    /// How far back to look.
    pub since: Duration,
    /// In place of `since`, for a server that knows it.
    pub from: Option<Timestamp>,
    /// Only those about this service's instances.
    pub service: Option<String>,
    /// Only those about this node.
    pub node: Option<String>,
    /// Only those about this lock.
    pub lock: Option<String>,
    /// Only the newest so many.
    pub limit: Option<usize>,
}

/// A server's answer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JournalExcerpt {
    /// Oldest first.
    pub events: Vec<TimelineEvent>,
    /// Whether the format level allows a journal.
    pub is_kept: bool,
    /// Set if entries of the requested time may have been dropped.
    pub complete_since: Option<Timestamp>,
}

impl JournalRequest {
    /// The entries that match, and that `rights` may read.
    pub fn answer(&self, state: &State, rights: &Rights, now: Timestamp) -> JournalExcerpt {
        let is_recent = |at: Timestamp| match self.from {
            Some(from) => at >= from,
            None => now.since(at) <= self.since,
        };
        let is_named = |wanted: &Option<String>, name: &Option<String>| {
            wanted
                .as_deref()
                .is_none_or(|wanted| name.as_deref().map(fold) == Some(fold(wanted)))
        };

        let is_of_lock = |event: &JournalEvent| match (&self.lock, event) {
            (None, _) => true,
            (Some(wanted), JournalEvent::LockLost { key, .. }) => **key == *wanted.as_bytes(),
            (Some(_), _) => false,
        };

        let entries = state.journal().entries();
        let visible = entries.filter(|it| {
            is_recent(it.at) && is_of_lock(&it.event) && is_visible(&it.event, rights)
        });
        let recoveries = recoveries(state);
        let reads_authors = rights.allows(Resource::Acl.read(), "");

        let mut events = Vec::new();
        for entry in visible {
            let event = describe(entry, reads_authors);
            if recoveries.contains(&entry.index) {
                events.push(TimelineEvent {
                    kind: "recovery".to_owned(),
                    summary: "The servers were recovered by peers.json. Writes that only lost servers had are gone.".to_owned(),
                    ..event.clone()
                });
            }
            events.push(event);
        }

        // A restore concerns every service and node.
        events.retain(|it| {
            it.kind == RESTORE
                || is_named(&self.service, &it.service) && is_named(&self.node, &it.node)
        });
        events.sort_by_key(|event| event.index);
        events.drain(
            ..events
                .len()
                .saturating_sub(self.limit.unwrap_or(usize::MAX)),
        );

        JournalExcerpt {
            events,
            is_kept: state.format() >= FormatLevel::JOURNAL,
            complete_since: state.journal().complete_since().filter(|at| is_recent(*at)),
        }
    }
}

/// The indexes of the first elections after recoveries by `peers.json`.
fn recoveries(state: &State) -> Vec<Index> {
    let elections = state
        .journal()
        .entries()
        .filter_map(|entry| match entry.event {
            JournalEvent::Elected { term, .. } => Some((entry.index, term / TERMS_PER_EPOCH)),
            _ => None,
        });

    let elections = Vec::from_iter(elections);
    let steps = elections.windows(2).filter(|pair| pair[0].1 < pair[1].1);
    steps.map(|pair| pair[1].0).collect()
}

fn is_visible(event: &JournalEvent, rights: &Rights) -> bool {
    let reads = |resource: Resource, name: &str| rights.allows(resource.read(), name);

    match event {
        JournalEvent::NodeFailed(node)
        | JournalEvent::NodeReturned(node)
        | JournalEvent::NodeRemoved(node) => reads(Resource::Node, node.as_str()),
        JournalEvent::InstanceRemoved { node, service, .. } => {
            reads(Resource::Node, node.as_str()) && reads(Resource::Service, service)
        }
        // The count includes keys below the prefix.
        JournalEvent::KeysDeleted { prefix, .. } => {
            rights.reads_all(Resource::Key) || rights.require_tree(prefix).is_ok()
        }
        JournalEvent::LockLost { key, node, .. } => {
            rights.require(Resource::Key.read(), &**key).is_ok()
                && reads(Resource::Session, node.as_str())
        }
        JournalEvent::Access { object, .. } => match object {
            AccessObject::Token
            | AccessObject::Policy
            | AccessObject::Role
            | AccessObject::AuthMethod
            | AccessObject::BindingRule => reads(Resource::Acl, ""),
            AccessObject::Node
            | AccessObject::JoinToken
            | AccessObject::CaRoot
            | AccessObject::GossipKey => reads(Resource::Operator, ""),
        },
        JournalEvent::Elected { .. }
        | JournalEvent::Restored
        | JournalEvent::Incident { .. }
        | JournalEvent::ServerAdded(_)
        | JournalEvent::ServerRemoved(_) => reads(Resource::Operator, ""),
    }
}

fn describe(entry: &JournalEntry, reads_authors: bool) -> TimelineEvent {
    let (kind, node, mut summary) = match &entry.event {
        JournalEvent::Access {
            object,
            name,
            change,
        } => {
            let (kind, summary) = describe_access(*object, name, *change);
            (kind, None, summary)
        }
        JournalEvent::Elected { leader, term } => (
            ELECTION,
            Some(leader),
            format!("{leader} became the leader in term {term}."),
        ),
        JournalEvent::NodeFailed(node) => (NODE_FAILED, Some(node), format!("Node {node} failed.")),
        JournalEvent::NodeReturned(node) => (
            "node-returned",
            Some(node),
            format!("Node {node} is alive again."),
        ),
        JournalEvent::NodeRemoved(node) => (
            NODE_REMOVED,
            Some(node),
            format!("Node {node} left, or was removed from the catalog."),
        ),
        JournalEvent::InstanceRemoved {
            node, id, cause, ..
        } => {
            let summary = format!(
                "Instance {id} on {node} was deregistered: {}.",
                reason(*cause)
            );
            (INSTANCE_REMOVED, Some(node), summary)
        }
        JournalEvent::KeysDeleted { prefix, count } => {
            let summary = format!(
                "A recursive delete removed {} with the prefix {:?}. The last index before it is {}.",
                counted(*count as usize, "key"),
                String::from_utf8_lossy(prefix),
                entry.index - 1
            );
            ("keys-deleted", None, summary)
        }
        JournalEvent::LockLost {
            key,
            others,
            node,
            cause,
        } => {
            let more = if *others > 0 {
                format!(" and {others} more")
            } else {
                String::new()
            };

            // The key of a semaphore's contender is named after its session, and is meant to end with it.
            let key = String::from_utf8_lossy(key);
            let contended = key
                .rsplit_once('/')
                .filter(|(_, name)| SessionId::parse(name).is_ok());
            let summary = match (contended, cause) {
                (Some((prefix, _)), SessionEnd::Destroyed) if *others == 0 => {
                    format!(
                        "A session on {node} was destroyed, and so left the semaphore {prefix:?}."
                    )
                }
                _ => format!(
                    "A session on {node} lost the lock {key:?}{more}: {}.",
                    end_of_session(cause)
                ),
            };
            (LOCK_LOST, Some(node), summary)
        }
        JournalEvent::Restored => (
            RESTORE,
            None,
            "The state was replaced by a snapshot.".to_owned(),
        ),
        JournalEvent::Incident { node, code } => {
            let kind = IncidentKind::ALL.iter().find(|kind| kind.code() == &**code);
            let what = kind.map_or("reported an incident", |kind| kind.summary());
            ("incident", Some(node), format!("Server {node} {what}."))
        }
        JournalEvent::ServerAdded(node) => (
            "server-added",
            Some(node),
            format!("Server {node} was added to Raft."),
        ),
        JournalEvent::ServerRemoved(node) => (
            "server-removed",
            Some(node),
            format!("Server {node} was removed from Raft."),
        ),
    };
    let instance = match &entry.event {
        JournalEvent::InstanceRemoved { service, id, .. } => Some((service, id)),
        _ => None,
    };

    let author = entry.author.as_ref().filter(|_| reads_authors);
    if let Some(author) = author {
        let (accessor, description) = (author.accessor, excerpt(&author.description));
        summary = format!("{summary} By the token {accessor}{description}.");
    }

    TimelineEvent {
        author: author.map(|it| it.accessor.to_string()),
        time: entry.at.rfc3339(),
        index: entry.index,
        kind: kind.to_owned(),
        summary,
        node: node.map(ToString::to_string),
        service: instance.map(|(service, _)| service.to_string()),
        service_id: instance.map(|(_, id)| id.to_string()),
    }
}

/// The kind and the summary.
fn describe_access(
    object: AccessObject,
    name: &str,
    change: AccessChange,
) -> (&'static str, String) {
    use AccessChange::{Created, Deleted, Rotated, RotationFinished, Updated};

    let noun = match (object, change) {
        (AccessObject::Node, _) => return ("revocation", format!("Node {name} was revoked.")),
        (AccessObject::JoinToken, _) if name.is_empty() => {
            return (
                "revocation",
                "All unused join tokens were revoked.".to_owned(),
            );
        }
        (AccessObject::JoinToken, _) => {
            return ("revocation", format!("The join token {name} was revoked."));
        }
        (AccessObject::CaRoot, RotationFinished) => {
            return (
                "ca-rotation",
                "The CA rotation has finished: the previous root is no longer trusted.".to_owned(),
            );
        }
        (AccessObject::CaRoot, _) => {
            return (
                "ca-rotation",
                format!("A CA rotation to the root {name} has begun."),
            );
        }
        (AccessObject::GossipKey, _) => {
            let summary = match change {
                Created => "A gossip key was installed.",
                Deleted => "A gossip key was removed.",
                Updated | Rotated | RotationFinished => {
                    "The gossip key was rotated: another key is primary."
                }
            };
            return ("key-rotation", summary.to_owned());
        }
        (AccessObject::Token, _) => "ACL token",
        (AccessObject::Policy, _) => "ACL policy",
        (AccessObject::Role, _) => "ACL role",
        (AccessObject::AuthMethod, _) => "auth method",
        (AccessObject::BindingRule, _) => "binding rule",
    };

    let verb = match change {
        Created => "created",
        Deleted => "deleted",
        Updated | Rotated | RotationFinished => "updated",
    };
    ("acl-change", format!("The {noun} {name} was {verb}."))
}

const fn reason(cause: RemovalCause) -> &'static str {
    match cause {
        RemovalCause::Agent => "its agent removed it",
        RemovalCause::Deregistered => "a request to its agent asked for that",
        RemovalCause::Critical => {
            "a check was critical for longer than DeregisterCriticalServiceAfter"
        }
        RemovalCause::Container => "its container stopped",
        RemovalCause::Unregistered => {
            "its agent has no such registration, so anti-entropy removed it. It was registered only in the catalog, or \
             was dropped from the agent's configuration"
        }
        RemovalCause::TokenDenied => "it was critical, and its token may no longer write it",
        RemovalCause::Catalog => "a request to the catalog asked for that",
        RemovalCause::Node => "its node left or was removed",
    }
}

fn end_of_session(cause: &SessionEnd) -> String {
    match cause {
        SessionEnd::Destroyed => "it was destroyed without a release".to_owned(),
        SessionEnd::Expired => "it was not renewed within its TTL".to_owned(),
        SessionEnd::CheckFailed(check) if &**check == SERF_HEALTH => "its node failed".to_owned(),
        SessionEnd::CheckFailed(check) => format!("its check {check} became critical"),
        SessionEnd::CheckRemoved(check) if &**check != SERF_HEALTH => {
            format!("its check {check} was deregistered")
        }
        SessionEnd::CheckRemoved(_) | SessionEnd::NodeRemoved => {
            "its node left or was removed".to_owned()
        }
        SessionEnd::Migration => "a migration ended it".to_owned(),
    }
}

impl Inquiry {
    /// Lists the journal's events of the last `since`, and notes why some may be missing.
    pub fn explain_timeline(&mut self, since: Duration) {
        let Some(journal) = self.journal.take() else {
            return self.undecided("the journal");
        };

        if !journal.is_kept {
            let verdict = "There is no journal until the upgrade is finalized.".to_owned();
            self.add(Severity::Unknown, "no-journal", verdict.clone())
                .advise("See 'muster operator upgrade status'.");
            return self.conclude(Severity::Unknown, verdict);
        }
        if let Some(at) = journal.complete_since {
            let summary = format!(
                "The journal is full: events before {} may be missing.",
                rfc3339(at)
            );
            self.add(Severity::Ok, "journal-full", summary);
        }
        for resource in [Resource::Node, Resource::Service, Resource::Key] {
            self.hint_at_hidden(resource, "some events may be hidden");
        }
        if !self.rights.allows(Resource::Operator.read(), "") {
            self.could_not_ask(
                "elections, restores and repairs: they need a token with operator:read".to_owned(),
            );
        }
        if !self.rights.allows(Resource::Acl.read(), "") {
            self.could_not_ask(
                "changes of ACLs, and authors: they need a token with acl:read".to_owned(),
            );
        }

        let verdict = format!(
            "{} in the last {}.",
            counted(journal.events.len(), "event"),
            span(since)
        );
        self.conclude(Severity::Ok, verdict);
        self.diagnosis.events = journal.events;
    }

    fn remembered(
        &self,
        kind: &'static str,
        within: Duration,
    ) -> impl DoubleEndedIterator<Item = &TimelineEvent> {
        let events = self.journal.iter().flat_map(|journal| &journal.events);
        events.filter(move |event| event.kind == kind && self.now.since(time_of(event)) <= within)
    }

    pub(super) fn judge_elections(&mut self) {
        let elections = Vec::from_iter(self.remembered(ELECTION, FLAP_WINDOW));
        let [first, .., last] = elections[..] else {
            return;
        };
        if elections.len() < FLAP_ELECTIONS {
            return;
        }

        let summary = format!(
            "The leader is unstable: there were {} within {}, the last {} ago.",
            counted(elections.len(), "election"),
            span(time_of(last).since(time_of(first))),
            span(self.now.since(time_of(last)))
        );
        self.add(Severity::Warning, "leader-flapping", summary).advise(
            "See 'muster timeline'. Unless servers were restarted on purpose, check their CPU, disks and links.",
        );
    }

    pub(super) fn judge_flapping_nodes(&mut self) {
        let mut failures: BTreeMap<String, usize> = BTreeMap::new();
        for node in self
            .remembered(NODE_FAILED, FLAP_WINDOW)
            .filter_map(|it| it.node.clone())
        {
            *failures.entry(node).or_default() += 1;
        }

        for (node, count) in failures
            .into_iter()
            .filter(|(_, count)| *count >= FLAP_FAILURES)
        {
            self.report_flapping_node(&node, count);
        }
    }

    pub(super) fn report_flapping_node(&mut self, node: &str, failures: usize) {
        let summary = format!(
            "Node {node} flaps: it has failed {failures} times in 10 min, which hides its instances."
        );
        self.add(Severity::Warning, "node-flapping", summary)
            .about(node, "")
            .advise(format!(
                "Check {} for CPU starvation, pauses, restarts and packet loss on its gossip port.",
                argument(node)
            ));
    }

    /// Reports the newest removals of instances that are not back. Returns the last one's summary.
    pub(super) fn report_removals(
        &mut self,
        is_back: impl Fn(&str, &str) -> bool,
    ) -> Option<String> {
        let mut removals: Vec<TimelineEvent> = Vec::new();
        for event in self.remembered(INSTANCE_REMOVED, MEMORY).rev() {
            let (node, id) = place_of(event);
            if !is_back(node, id) && removals.iter().all(|known| place_of(known) != (node, id)) {
                removals.push(event.clone());
            }
            if removals.len() == MAX_REMOVALS {
                break;
            }
        }

        let mut summaries = Vec::new();
        for event in &removals {
            let (at, (node, id)) = (time_of(event), place_of(event));
            let summary = format!(
                "{} That was {} ago.",
                event.summary,
                span(self.now.since(at))
            );
            self.add(Severity::Ok, INSTANCE_REMOVED, summary.clone())
                .about(node, id)
                .began(Some(at));
            summaries.push(summary);
        }
        summaries.into_iter().next()
    }

    /// When the node that the journal was asked about was last removed.
    pub(super) fn last_node_removal(&self) -> Option<Timestamp> {
        self.remembered(NODE_REMOVED, MEMORY)
            .next_back()
            .map(time_of)
    }

    /// Notes the last loss of the lock that the journal was asked about, and returns that note.
    pub(super) fn note_lost_lock(&mut self) -> Option<String> {
        let event = self.remembered(LOCK_LOST, MEMORY).next_back()?.clone();
        let at = time_of(&event);

        let summary = format!(
            "{} That was {} ago.",
            event.summary,
            span(self.now.since(at))
        );
        self.add(Severity::Ok, LOCK_LOST, summary.clone())
            .about(place_of(&event).0, "")
            .began(Some(at));
        Some(summary)
    }

    pub(super) fn lost_lock_at(&self) -> Option<Index> {
        Some(self.remembered(LOCK_LOST, MEMORY).next_back()?.index)
    }

    /// A sentence about the last restore, for a verdict that something is missing. Empty without one.
    pub(super) fn restore_hint(&self) -> String {
        let last = self.remembered(RESTORE, MEMORY).next_back();
        let age = last.map(|event| span(self.now.since(time_of(event))));
        age.map(|age| {
            format!(
                " A snapshot was restored {age} ago, which removes what was registered after it."
            )
        })
        .unwrap_or_default()
    }

    /// The nodes that were removed after a recent restore, and are no members.
    pub(super) fn lost_since_restore(&self) -> Vec<String> {
        let Some(restore) = self.remembered(RESTORE, FLAP_WINDOW).next_back() else {
            return Vec::new();
        };

        let removals = self
            .remembered(NODE_REMOVED, FLAP_WINDOW)
            .filter(|it| it.index > restore.index);
        let nodes = removals.filter_map(|it| it.node.clone());
        nodes
            .filter(|node| !self.members.contains_key(&fold(node)))
            .collect()
    }

    /// Notes the restores of the last minutes, which explain why data is older than expected.
    pub(super) fn note_restores(&mut self) {
        let times = self
            .remembered(RESTORE, FLAP_WINDOW)
            .map(|event| rfc3339(time_of(event)));
        let times = listed(Vec::from_iter(times));
        if !times.is_empty() {
            self.add(
                Severity::Ok,
                "restored",
                format!("The state was replaced by a snapshot at {times}."),
            );
        }
    }
}

fn time_of(event: &TimelineEvent) -> Timestamp {
    Timestamp::parse_rfc3339(&event.time).unwrap_or_default()
}

fn place_of(event: &TimelineEvent) -> (&str, &str) {
    let [node, id] = [&event.node, &event.service_id].map(|it| it.as_deref().unwrap_or_default());
    (node, id)
}
