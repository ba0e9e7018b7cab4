//! Why the instances of a service are served or hidden.

use super::checks::TTL_EXPIRED;
use super::reach::address_fault;
use super::words::{argument, counted, excerpt, listed, suggestion};
use super::{AgentEvidence, DialledPorts, Inquiry, LockQuery, UnsyncedRow};
use muster_acl::{Resource, Rights};
use muster_api::explain::{Finding, Severity};
use muster_gossip::MemberStatus;
use muster_leader::reconcile::SERVERS;
use muster_node::antientropy::SyncObstacle;
use muster_node::local::{Lint, lint_kinds};
use muster_query::{CheckHistory, Instance};
use muster_state::checks::{Check, SERF_HEALTH, StatusChange};
use muster_state::nodes::fold;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// A check flaps if its status changed this often within [`FLAP_WINDOW`].
const FLAP_CHANGES: usize = 6;
const FLAP_WINDOW: Duration = Duration::from_secs(600);

/// How often an instance that has just changed is read within a second.
pub const CHURN_READS: usize = 5;

/// What is known about a service and its instances.
pub struct ServiceEvidence {
    /// The service's name.
    pub name: String,
    /// The tags that the caller has asked for.
    pub tags: Vec<String>,
    /// All instances, whatever their tags and health.
    pub instances: Vec<Instance>,
    /// The checks that affect its instances, with their recent status changes.
    pub histories: Vec<CheckHistory>,
    /// The agents' registrations that differ from the catalog.
    pub unsynced: Vec<UnsyncedRow>,
    /// The agents whose configuration may not be in effect.
    pub misconfigured: Vec<AgentEvidence>,
    /// Which addresses of its instances accept connections.
    pub ports: DialledPorts,
    /// The node and the ID of each instance that was another in each of [`CHURN_READS`] reads.
    pub churning: Vec<(String, String)>,
    /// The names of all services, if this one has no instance.
    pub others: Vec<Arc<str>>,
    /// The rights of the agent's DNS token.
    pub dns: Rights,
    /// The prepared queries that follow a lock to its instances.
    pub lock_queries: Vec<LockQuery>,
}

type ChangesByCheck<'a> = BTreeMap<(&'a str, &'a str), &'a [StatusChange]>;

impl Inquiry {
    /// Returns the instances that are served.
    pub fn explain_service<'a>(&mut self, evidence: &'a ServiceEvidence) -> Vec<&'a Instance> {
        let ServiceEvidence {
            name, instances, ..
        } = evidence;
        let changes: ChangesByCheck<'_> = evidence
            .histories
            .iter()
            .map(|row| (row.check.place(), &row.changes[..]))
            .collect();
        self.report_mismatches();
        self.report_duplicates(instances);
        self.report_churn(&evidence.churning, CHURN_READS);

        let mut served = self.match_tags(evidence);
        served.retain(|instance| self.judge_instance(instance, &changes));
        self.note_tag_checks(evidence);
        self.note_preference(&served);
        for query in &evidence.lock_queries {
            self.note_lock_query(query, instances);
        }

        let mut total = instances.len();
        let places: BTreeSet<_> = instances
            .iter()
            .map(|one| (one.service.folded_node(), one.service.id()))
            .collect();
        for row in &evidence.unsynced {
            let is_listed = places.contains(&(&*fold(&row.node), row.id.as_str()));
            let is_missing = !is_listed && fold(&row.service) == fold(name);
            if is_missing || is_listed && row.obstacle != SyncObstacle::Pending {
                self.report_unsynced(row);
            }
            total += usize::from(is_missing);
        }
        self.report_weak_checks(
            served
                .iter()
                .filter_map(|one| Some((weakness(name, &one.checks)?, one.service.id()))),
            Severity::Ok,
        );
        let whole = evidence
            .tags
            .first()
            .map(|tag| fold(&format!("{tag}.{name}")));
        let dotted = evidence
            .others
            .iter()
            .find(|other| Some(fold(other)) == whole)
            .map(|other| &**other);
        if let Some(dotted) =
            dotted.or(Some(name.as_str()).filter(|name| name.contains('.') && total > 0))
        {
            self.add(
                Severity::Ok,
                "dotted-name",
                format!("DNS takes what is before the last dot of the service {dotted} for a tag."),
            )
            .advise(format!(
                "Ask for _{dotted}._tcp.service instead, or rename the service."
            ));
        }
        let is_limited =
            self.hint_at_hidden(Resource::Node, "instances on other nodes are not counted");
        let mut closed = 0;
        for instance in &served {
            self.judge_address(instance);
            // A row that its agent does not have explains a closed port.
            if !self.is_misplaced(instance) {
                closed += usize::from(self.judge_port(instance, &evidence.ports.failures));
            }
        }
        self.note_missing_ports(&served);
        self.note_replaced_instances(instances);
        for instance in instances {
            self.note_open_port(instance, &evidence.ports);
        }

        let removal = self.report_removals(|node, id| places.contains(&(&*fold(node), id)));
        if let Some(removal) = removal.filter(|_| total == 0) {
            self.add(
                Severity::Critical,
                "not-registered",
                format!("The catalog shows no instance of {name} any more."),
            )
            .advise("Remove the cause of its removal, and register it again.");
            self.conclude(
                Severity::Critical,
                format!("{name} has no instance. {removal}"),
            );
            return served;
        }
        if total == 0 {
            self.judge_own_faults(&evidence.misconfigured);
            let (state, advice) = if is_limited {
                (
                    "has no instance that this token may read",
                    "Ask again with a token that has node:read on every node. Not checked: whether it is registered on a node \
                     that this token may not read.",
                )
            } else {
                (
                    "is not registered",
                    "Check the name and the datacenter, or register it with 'muster services register'. If a file defines it, run \
                     'muster validate' on that agent's configuration. Not checked: whether an agent has refused its \
                     registration, such as for a token without service:write.",
                )
            };
            let summary = format!("The catalog shows no instance of {name}.");
            self.add(Severity::Critical, "not-registered", summary)
                .advise(advice);

            let hint = match suggestion(name, &evidence.others) {
                none if none.is_empty() => self.restore_hint(),
                similar => similar,
            };
            self.conclude(Severity::Critical, format!("{name} {state}.{hint}"));
            return served;
        }
        let (status, count) = match served.len() {
            0 => (Severity::Critical, "none is".to_owned()),
            count => (
                self.worst().min(Severity::Warning),
                format!("{count} {}", if count == 1 { "is" } else { "are" }),
            ),
        };
        let tagged = if evidence.tags.is_empty() {
            String::new()
        } else {
            format!(" with the tag {}", listed(&evidence.tags))
        };
        let doubt = match closed {
            0 => String::new(),
            _ => format!(
                " This agent cannot connect to {}.",
                counted(closed, "served instance")
            ),
        };
        self.conclude(
            status,
            format!(
                "{name} has {}, {count} served{tagged}.{doubt}",
                counted(total, "instance")
            ),
        );
        served
    }

    fn match_tags<'a>(&mut self, evidence: &'a ServiceEvidence) -> Vec<&'a Instance> {
        let has =
            |one: &Instance, tag: &str| one.service.tags().iter().any(|own| fold(own) == fold(tag));
        let (tagged, others): (Vec<_>, Vec<_>) = evidence
            .instances
            .iter()
            .partition(|one| evidence.tags.iter().all(|tag| has(one, tag)));
        if tagged.is_empty() && !others.is_empty() {
            let known = Vec::from_iter(
                others
                    .iter()
                    .flat_map(|one| one.service.tags())
                    .collect::<BTreeSet<_>>(),
            );
            let summary = match evidence
                .tags
                .iter()
                .find(|tag| !others.iter().any(|one| has(one, tag)))
            {
                Some(tag) => format!("No instance has the tag {tag}.{}", suggestion(tag, &known)),
                None => format!(
                    "No instance has all of the tags {}.",
                    listed(&evidence.tags)
                ),
            };
            let in_use = if known.is_empty() {
                "none".to_owned()
            } else {
                listed(&known)
            };
            self.add(Severity::Critical, "no-such-tag", summary)
                .advise(format!(
                    "Change the query, or the tags with 'muster services update'. Tags in use: {in_use}. An agent reverts tags \
                     that are set through the catalog, unless the service has enable_tag_override."
                ));
        } else if !others.is_empty() {
            self.add(
                Severity::Ok,
                "other-tags",
                format!(
                    "Without the tag: {}.",
                    listed(others.iter().map(|one| one.service.id()))
                ),
            );
        }
        tagged
    }

    /// Reports what is wrong with an instance, and returns whether it is served.
    fn judge_instance(&mut self, instance: &Instance, changes: &ChangesByCheck<'_>) -> bool {
        let (id, node) = (instance.service.id(), instance.service.node().as_str());
        self.note_external_node(instance.service.folded_node(), instance.checks.iter());

        let is_critical = instance
            .checks
            .iter()
            .any(|check| check.status().is_critical());
        self.note_unrun_checks(instance.checks.iter());
        let is_served = !instance.checks.iter().any(|check| self.is_hidden_by(check));
        // The other checks of a dead node show only what was last known.
        let is_dead = instance
            .checks
            .iter()
            .any(|check| check.id() == SERF_HEALTH && check.status().is_critical());
        for check in instance
            .checks
            .iter()
            .filter(|check| !is_dead || check.id() == SERF_HEALTH)
        {
            let history = changes.get(&check.place()).copied().unwrap_or_default();
            if !check.status().is_passing() && check.status().is_critical() == is_critical {
                self.blame(check, id, history.first().map(|change| change.at))
                    .about(node, id);
            }
            let flaps = history
                .iter()
                .filter(|change| self.now.since(change.at) < FLAP_WINDOW)
                .count();
            if flaps >= FLAP_CHANGES && check.id() == SERF_HEALTH {
                let is_known =
                    |it: &Finding| it.code == "node-flapping" && it.node.as_deref() == Some(node);
                if !self.diagnosis.findings.iter().any(is_known) {
                    self.report_flapping_node(node, flaps / 2);
                }
            } else if flaps >= FLAP_CHANGES {
                let expiries = history
                    .iter()
                    .filter(|it| it.output.starts_with(TTL_EXPIRED));
                let advice = if check.kind() == "ttl" && expiries.count() >= FLAP_CHANGES / 2 {
                    "Its TTL expires between heartbeats. Send them at a third of the TTL, or raise the TTL.".to_owned()
                } else if check.kind() == "ttl" || check.kind().is_empty() {
                    "Its status is reported to it: look at the program that does so.".to_owned()
                } else {
                    let name = argument(instance.service.name());
                    format!(
                        "See 'muster services history {name}', and set failures_before_critical."
                    )
                };
                self.add(
                    Severity::Warning,
                    "check-flapping",
                    format!(
                        "{id} flaps: check {} changed {flaps} times in 10 min.",
                        check.id()
                    ),
                )
                .about(node, id)
                .advise(advice);
            }
        }
        if is_served
            && self
                .members
                .get(instance.service.folded_node())
                .is_some_and(|member| member.status == MemberStatus::Failed)
        {
            self.add(
                Severity::Warning,
                "node-dead",
                format!("{id} is still served, but gossip shows that node {node} has failed."),
            )
            .about(node, id)
            .advise("Only a leader can hide it. If this lasts, run 'muster explain leader'.");
        }
        is_served
    }

    fn note_missing_ports(&mut self, served: &[&Instance]) {
        let without = served.iter().filter(|it| it.service.port() == 0);
        let ids = listed(without.map(|it| it.service.id()));

        if !ids.is_empty() {
            self.add(
                Severity::Ok,
                "no-port",
                format!("No port is registered, so SRV records have port 0: {ids}."),
            )
            .advise("If clients take the port from SRV records or the API, register it as Port.");
        }
    }

    /// Two programs on one node that register without IDs replace each other.
    fn note_replaced_instances(&mut self, instances: &[Instance]) {
        let rows = instances.iter().map(|it| &it.service);
        let replaced = rows.filter(|row| {
            *row.id() == **row.name()
                && row.id() != SERVERS
                && row.modify_index() > row.create_index()
        });
        let nodes = listed(replaced.map(|row| row.node().as_str()));

        if !nodes.is_empty() {
            let summary = format!(
                "The service's name is the instance's ID, and the instance has changed since it was first registered, on: {nodes}."
            );
            self.add(Severity::Ok, "default-id", summary).advise(
                "If several instances run on one node, give each its own ID. Not checked: whether an edit, a tag check or a second program has changed it.",
            );
        }
    }

    /// Reports an address that clients cannot use.
    fn judge_address(&mut self, instance: &Instance) {
        let (id, node) = (instance.service.id(), instance.service.node().as_str());
        let of_node = instance.node.spec.address.as_str();
        let address = Some(instance.service.address())
            .filter(|it| !it.is_empty())
            .unwrap_or(of_node);
        let is_loopback = |text: &str| {
            text == "localhost" || text.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        };

        if let Some(fault) = address_fault(address) {
            let summary = format!(
                "The address of {id}{} is {fault}, which DNS cannot serve.",
                excerpt(address)
            );
            self.add(Severity::Warning, "bad-address", summary)
                .about(node, id)
                .advise(
                    "Register only an IP address or a host name as Address, and the port as Port.",
                );
        } else if is_loopback(address) && !is_loopback(of_node) {
            let summary = format!(
                "The address of {id} is {address}, which leads there only on {node} itself."
            );
            self.add(Severity::Warning, "loopback-address", summary)
                .about(node, id)
                .advise("Register an address that other hosts reach, or none to use the node's.");
        } else {
            self.note_alias(address);
        }
    }

    /// One finding for each kind of weakness, with the names that have it.
    pub(super) fn report_weak_checks<'a>(
        &mut self,
        weak: impl Iterator<Item = (Lint, &'a str)>,
        without_check: Severity,
    ) {
        let weak: Vec<_> = weak.collect();
        for (lint, severity, code, text) in [
            (
                Lint::NoCheck,
                without_check,
                "no-check",
                "No check, so served whether it works or not",
            ),
            (
                Lint::OnlyPort,
                Severity::Ok,
                "weak-check",
                "Only a check of the port, which a hung process still passes",
            ),
            (
                Lint::OnlyHeartbeat,
                Severity::Ok,
                "weak-check",
                "Only a TTL check, which does not show that requests succeed",
            ),
        ] {
            let names: BTreeSet<_> = weak
                .iter()
                .filter(|(kind, _)| *kind == lint)
                .map(|(_, name)| name)
                .collect();
            if !names.is_empty() {
                self.add(severity, code, format!("{text}: {}.", listed(names)))
                    .advise("Add a check that sends a request, such as HTTP or gRPC.");
            }
        }
    }
}

/// Why the checks of an instance of `service` prove little. A node's checks do not count.
pub(super) fn weakness<'a>(
    service: &str,
    checks: impl IntoIterator<Item = &'a Arc<Check>>,
) -> Option<Lint> {
    lint_kinds(
        checks
            .into_iter()
            .filter(|check| !check.service_id().is_empty())
            .map(|check| check.kind()),
    )
    .filter(|_| service != SERVERS)
}
