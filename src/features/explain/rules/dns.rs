//! Why a DNS name resolves or does not.

use super::words::{argument, counted, listed, suggestion};
use super::{Inquiry, LockQuery, ServiceEvidence};
use muster_acl::{Resource, Rights};
use muster_api::explain::Severity;
use muster_query::{Instance, NotExecuted, PreparedResult};
use muster_state::nodes::Node;
use std::collections::BTreeSet;
use std::net::IpAddr;

pub(super) const SET_TOKEN: &str = "Give the agent a token with the templated policy builtin/dns: 'muster acl set-agent-token dns TOKEN'.";

/// What an empty result proves. DNS has a token of its own, which may see more.
fn absence(is_limited: bool) -> (Severity, &'static str) {
    if is_limited {
        (Severity::Unknown, "may not resolve")
    } else {
        (Severity::Critical, "does not resolve")
    }
}

impl Inquiry {
    /// Warns that this agent's DNS token is unknown or expired.
    pub fn report_unknown_dns_token(&mut self) {
        self.add(
            Severity::Warning,
            "dns-token",
            "DNS on this agent answers SERVFAIL: its token is unknown or expired.".to_owned(),
        )
        .advise(SET_TOKEN);
    }

    /// Concludes with an `outcome` for `name` that is already known, and the advice for its code.
    pub fn explain_settled_name(
        &mut self,
        name: &str,
        (severity, code): (Severity, &str),
        outcome: &str,
    ) {
        let next_step = match code {
            "dns-disabled" => "Set ports.dns, and restart the agent.",
            "dns-token" => SET_TOKEN,
            "recursors-failing" => super::reach::CHECK_RECURSORS,
            "outside-domain" => "Use a name in the domain, or set recursors.",
            "unknown-datacenter" => "See 'muster catalog datacenters' and 'muster members -wan'.",
            "wan-join-failing" => super::own_faults::CHECK_WAN_JOIN,
            "bad-name" => "Before the domain, use [TAG.]SERVICE.service, NODE.node or QUERY.query.",
            _ => "",
        };
        self.add(severity, code, format!("{name} {outcome}"))
            .advise(next_step);
        self.conclude(severity, format!("{name} {outcome}"));
    }

    /// Concludes that `name` has an unknown datacenter, and suggests a similar one of the `known`.
    pub fn explain_unknown_datacenter(&mut self, name: &str, datacenter: &str, known: &[String]) {
        let outcome = format!(
            "does not resolve: no datacenter is named {datacenter}.{}",
            suggestion(datacenter, known)
        );
        self.explain_settled_name(name, (Severity::Critical, "unknown-datacenter"), &outcome);
    }

    /// Concludes that `name` does not resolve because this server's WAN join fails.
    pub fn explain_unjoined_datacenter(&mut self, name: &str, datacenter: &str) {
        let outcome = format!(
            "does not resolve: this server does not know {datacenter}, and its WAN join fails."
        );
        self.explain_settled_name(name, (Severity::Critical, "wan-join-failing"), &outcome);
    }

    /// Removes the instances that the DNS token may not read, and reports that.
    pub fn apply_dns_token(
        &mut self,
        evidence: &ServiceEvidence,
        served: &mut Vec<&Instance>,
        severity: Severity,
    ) {
        let may_read = |resource: Resource, name: &str| evidence.dns.allows(resource.read(), name);
        let nodes: BTreeSet<_> = served
            .iter()
            .map(|one| one.service.node().as_str())
            .filter(|node| !may_read(Resource::Node, node))
            .collect();
        let lacks = match may_read(Resource::Service, &evidence.name) {
            true if nodes.is_empty() => return,
            true => format!("node:read on {}", listed(&nodes)),
            false => format!("service:read on {}", evidence.name),
        };
        served.retain(|one| {
            may_read(Resource::Service, &evidence.name)
                && !nodes.contains(one.service.node().as_str())
        });
        self.add(
            severity,
            "dns-token",
            format!("DNS on this agent leaves instances out: its token lacks {lacks}."),
        )
        .advise(SET_TOKEN);
    }

    /// Explains whether the DNS name of a service resolves, and why.
    pub fn explain_service_name(&mut self, name: &str, evidence: &ServiceEvidence) {
        let mut served = self.explain_service(evidence);
        let healthy = served.len();
        self.apply_dns_token(evidence, &mut served, Severity::Critical);
        let addresses: BTreeSet<_> = self
            .preferred(&served)
            .into_iter()
            .map(|one| {
                // DNS does not answer a name with a CNAME for itself.
                let address = one.service.address().trim_end_matches('.');
                if address.is_empty() || address.eq_ignore_ascii_case(name.trim_end_matches('.')) {
                    &one.node.spec.address
                } else {
                    one.service.address()
                }
            })
            .collect();
        if name.starts_with('_') {
            self.warn_of_missing_ports();
        }

        let health = &self.diagnosis.verdict;
        let (status, verdict) = match (served.len(), healthy) {
            (0, 0) if !self.rights.reads_all(Resource::Node) => (
                Severity::Unknown,
                format!("{name} may not resolve: {health}"),
            ),
            (0, 0) => (
                Severity::Critical,
                format!("{name} does not resolve: {health}"),
            ),
            (0, _) => (
                Severity::Critical,
                format!("{name} does not resolve: the agent's DNS token lacks a permission."),
            ),
            _ => (
                self.worst().min(Severity::Warning),
                format!("{name} resolves to {}: {health}", listed(addresses)),
            ),
        };
        self.conclude(status, verdict);
    }

    /// Whoever asks for a name of RFC 2782 needs the port.
    fn warn_of_missing_ports(&mut self) {
        for finding in &mut self.diagnosis.findings {
            if finding.code == "no-port" {
                finding.severity = Severity::Warning;
            }
        }
    }

    /// Explains whether the DNS name of a node resolves. `dns` has the rights of the agent's DNS token.
    pub fn explain_node_name(
        &mut self,
        name: &str,
        node: &str,
        found: Option<&Node>,
        others: &[String],
        dns: &Rights,
    ) {
        let (finding, outcome) = match found {
            _ if !dns.allows(
                Resource::Node.read(),
                found.map_or(node, |found| found.spec.name.as_str()),
            ) =>
            {
                (
                    (Severity::Critical, "dns-token"),
                    format!("does not resolve: the agent's DNS token lacks node:read on {node}."),
                )
            }
            Some(found) => {
                let address = &found.spec.address;
                self.note_alias(address);
                (
                    (Severity::Ok, "resolves"),
                    format!("resolves to {address}, whatever the node's health."),
                )
            }
            None => (
                (Severity::Critical, "not-registered"),
                format!(
                    "does not resolve: no node is named {node}.{}",
                    suggestion(node, others)
                ),
            ),
        };
        self.explain_settled_name(name, finding, &outcome);
    }

    /// `found` is the node or service that has the address.
    pub fn explain_reverse_name(
        &mut self,
        name: &str,
        address: IpAddr,
        found: Option<(Resource, &str)>,
        dns: &Rights,
    ) {
        let (finding, outcome) = match found {
            Some((kind, owner)) if dns.allows(kind.read(), owner) => (
                (Severity::Ok, "resolves"),
                format!("resolves to the {} {owner}.", kind.as_str()),
            ),
            Some((kind, owner)) => (
                (Severity::Critical, "dns-token"),
                format!(
                    "does not resolve: the agent's DNS token lacks {} on {owner}.",
                    kind.read()
                ),
            ),
            None => {
                let (severity, end) = absence(!self.rights.reads_catalog());
                (
                    (severity, "not-registered"),
                    format!("{end}, unless by a recursor: the catalog does not show {address}."),
                )
            }
        };
        self.hint_at_hidden(Resource::Node, "other nodes were not searched");
        self.explain_settled_name(name, finding, &outcome);
    }

    /// `in_dns` is the number of instances of `executed` that the DNS token gets too.
    pub fn explain_query_name(
        &mut self,
        name: &str,
        query: &str,
        executed: Result<(&PreparedResult, usize), &NotExecuted>,
        others: &[String],
    ) {
        let result = executed.ok().map(|(result, _)| result);
        if let Some(query) = result.and_then(|it| LockQuery::of(query.to_owned(), false, it)) {
            self.note_lock_query(&query, &[]);
        }

        let (finding, outcome) = match executed {
            Err(NotExecuted::NotFound) => (
                (Severity::Critical, "not-registered"),
                format!(
                    "does not resolve: no prepared query is named {query}.{}",
                    suggestion(query, others)
                ),
            ),
            Err(error) => (
                (Severity::Critical, "bad-query"),
                format!("does not resolve: {error}."),
            ),
            Ok((result, 0)) if !result.instances.is_empty() => (
                (Severity::Critical, "dns-token"),
                format!(
                    "does not resolve: the agent's DNS token lacks service:read or node:read for {}.",
                    result.query.service
                ),
            ),
            Ok((result, 0)) => {
                let is_limited = self
                    .hint_at_hidden(Resource::Node, "instances on other nodes are not counted")
                    | self.hint_at_hidden(
                        Resource::Service,
                        "instances of other services are not counted",
                    );
                let ((severity, end), service) = (absence(is_limited), &result.query.service);
                let verdict = format!(
                    "{name} {end}: the prepared query shows no healthy instance of {service}."
                );
                let verdict = match self.diagnosis.findings.iter().find(|it| {
                    ["no-such-tag", "no-holder", "holder-not-served"].contains(&&*it.code)
                }) {
                    Some(cause) => format!("{verdict} {}", cause.summary),
                    None => verdict,
                };
                self.add(severity, "no-match", verdict.clone())
                    .advise(format!(
                        "Run 'muster explain service {}', and check the query's tags and metadata.",
                        argument(service)
                    ));
                return self.conclude(severity, verdict);
            }
            Ok((result, in_dns)) => (
                (Severity::Ok, "resolves"),
                format!(
                    "resolves to {} of {}.",
                    counted(in_dns, "instance"),
                    result.query.service
                ),
            ),
        };
        self.explain_settled_name(name, finding, &outcome);
    }
}
