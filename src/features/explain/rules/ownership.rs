//! Compares the catalog with each agent's own registrations, and names the mistakes about who owns one.

use super::words::{argument, counted, listed};
use super::{AgentEvidence, Inquiry};
use muster_api::explain::Severity;
use muster_leader::reconcile::SERVERS;
use muster_model::{ServiceSpec, TagAuthority};
use muster_query::{Instance, WholeNode};
use muster_state::checks::{Check, SERF_HEALTH};
use muster_state::nodes::fold;
use muster_state::services::Service;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// An instance as checksums, since gossip has no ACLs and little room: its ID, its address and port, and its tags if
/// the agent owns them. The last field is whether one of its own checks is critical.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceDigest(u32, u32, Option<u32>, bool);

impl InstanceDigest {
    fn of_spec(spec: &ServiceSpec, is_critical: bool) -> InstanceDigest {
        let owns_tags = spec.tag_authority == TagAuthority::Agent;
        let tags = owns_tags.then(|| checksum(&spec.tags.join("\n")));
        let place = checksum(&format!("{} {}", spec.address, spec.port));
        InstanceDigest(checksum(&spec.id), place, tags, is_critical)
    }

    fn of_row(ListedInstance { row, is_critical }: &ListedInstance) -> InstanceDigest {
        let tags = Vec::from_iter(row.tags().iter().map(|tag| &**tag));
        let tags = checksum(&tags.join("\n"));
        let place = checksum(&format!("{} {}", row.address(), row.port()));
        InstanceDigest(checksum(row.id()), place, Some(tags), *is_critical)
    }

    /// Of IDs, addresses and ports alone: in the rest, the catalog may differ by right.
    fn sum(all: impl Iterator<Item = InstanceDigest>) -> u32 {
        let sum_of = |InstanceDigest(id, place, ..)| {
            crc32fast::hash(&[id, place].map(u32::to_le_bytes).concat())
        };
        all.map(sum_of).fold(0, u32::wrapping_add)
    }

    /// How the catalog's `row` differs from this, the agent's own, with the two values.
    fn difference(self, row: InstanceDigest) -> Option<(MismatchKind, (u32, u32))> {
        if self.1 != row.1 {
            return Some((MismatchKind::Address, (row.1, self.1)));
        }
        if self.3 && !row.3 {
            return Some((MismatchKind::Status, (0, 0)));
        }

        let (listed, own) = row.2.zip(self.2)?;
        (listed != own).then_some((MismatchKind::Tags, (listed, own)))
    }
}

fn checksum(text: &str) -> u32 {
    crc32fast::hash(text.as_bytes())
}

/// The instances that an agent has: all of them, or those of the service that it was asked for.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnInstances {
    sum: u32,
    /// If they fit into the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub each: Option<Vec<InstanceDigest>>,
}

impl OwnInstances {
    /// `critical` has the IDs of the instances with a critical check.
    pub fn of<'a>(
        specs: impl Iterator<Item = &'a ServiceSpec>,
        critical: &BTreeSet<&str>,
    ) -> OwnInstances {
        let digest = |it: &ServiceSpec| InstanceDigest::of_spec(it, critical.contains(&*it.id));
        let each = Vec::from_iter(specs.filter(|it| it.name != SERVERS).map(digest));
        OwnInstances {
            sum: InstanceDigest::sum(each.iter().copied()),
            each: Some(each),
        }
    }
}

/// An instance as the catalog has it.
#[derive(Debug, Clone)]
pub struct ListedInstance {
    row: Arc<Service>,
    /// Whether one of its own checks is.
    is_critical: bool,
}

impl ListedInstance {
    /// The instance, which is critical if one of its own checks is.
    pub fn of_instance(instance: &Instance) -> ListedInstance {
        let mut critical = critical_instances(&instance.checks);
        ListedInstance {
            row: instance.service.clone(),
            is_critical: critical.any(|id| id == instance.service.id()),
        }
    }

    /// All instances on `node`.
    pub fn all_on(node: &WholeNode) -> impl Iterator<Item = ListedInstance> {
        let critical = BTreeSet::from_iter(critical_instances(&node.checks));
        node.services.iter().map(move |row| ListedInstance {
            row: row.clone(),
            is_critical: critical.contains(row.id()),
        })
    }
}

fn critical_instances(checks: &[Arc<Check>]) -> impl Iterator<Item = &str> {
    let critical = checks.iter().filter(|it| it.status().is_critical());
    critical.map(|it| it.service_id())
}

/// How the catalog differs from an agent's own list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowMismatch {
    /// The name of the agent's node.
    pub node: String,
    /// Empty if the catalog lacks it, or the agent's list was too long to tell.
    pub id: String,
    kind: MismatchKind,
    /// The checksums of both sides. One that changes belongs to a deployment in progress.
    sums: (u32, u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MismatchKind {
    OnlyInCatalog,
    OnlyAtAgent,
    Address,
    Status,
    Tags,
    Unspecified,
}

/// Where `rows` differ from the lists of `agents`, which must have been asked for the same instances.
pub fn row_mismatches<'a>(
    agents: impl Iterator<Item = &'a AgentEvidence>,
    rows: &[ListedInstance],
) -> Vec<RowMismatch> {
    let mut by_node: BTreeMap<&str, Vec<&ListedInstance>> = BTreeMap::new();
    for it in rows.iter().filter(|it| **it.row.name() != *SERVERS) {
        by_node.entry(it.row.folded_node()).or_default().push(it);
    }

    let mut mismatches = Vec::new();
    for agent in agents {
        let rows = by_node.remove(&*fold(&agent.node)).unwrap_or_default();
        mismatches.extend(mismatches_at(agent, &rows));
    }
    mismatches
}

fn mismatches_at(agent: &AgentEvidence, rows: &[&ListedInstance]) -> Vec<RowMismatch> {
    let AgentEvidence { node, vitals, .. } = agent;
    let Some(own) = &vitals.instances else {
        return Vec::new();
    };
    // What the agent could not write has findings of its own.
    let is_synced = vitals.unsynced.is_empty() && vitals.more_unsynced == 0;
    let mismatch = |id: &str, (kind, sums)| RowMismatch {
        node: node.clone(),
        id: id.to_owned(),
        kind,
        sums,
    };

    let Some(each) = &own.each else {
        let sum = InstanceDigest::sum(rows.iter().map(|it| InstanceDigest::of_row(it)));
        let found = (MismatchKind::Unspecified, (sum, own.sum));
        return Vec::from_iter((is_synced && sum != own.sum).then(|| mismatch("", found)));
    };

    let mut unlisted = BTreeMap::from_iter(each.iter().map(|it| (it.0, *it)));
    let mut mismatches = Vec::new();
    for it in rows {
        let listed = InstanceDigest::of_row(it);
        let found = match unlisted.remove(&listed.0) {
            Some(own) => own.difference(listed),
            None => Some((MismatchKind::OnlyInCatalog, (listed.1, 0))),
        };
        let found = found.filter(|(kind, _)| is_synced || *kind != MismatchKind::Status);
        mismatches.extend(found.map(|found| mismatch(it.row.id(), found)));
    }

    if is_synced && !unlisted.is_empty() {
        let sums = (0, InstanceDigest::sum(unlisted.into_values()));
        mismatches.push(mismatch("", (MismatchKind::OnlyAtAgent, sums)));
    }
    mismatches
}

impl Inquiry {
    pub(super) fn report_mismatches(&mut self) {
        for RowMismatch { node, id, kind, .. } in self.mismatches.clone() {
            let sync = format!(
                "If it stays, the agent cannot sync: run 'muster explain node {}', and check its agent token.",
                argument(&node)
            );
            let (code, summary, advice) = match kind {
                MismatchKind::OnlyInCatalog => (
                    "not-at-agent",
                    format!("The catalog has {id} on {node}, but the agent there does not have it, so nothing checks it."),
                    format!("If it should exist, register it with that agent: anti-entropy removes what is only in the catalog. {sync}"),
                ),
                MismatchKind::OnlyAtAgent => (
                    "only-at-agent",
                    format!("The agent on {node} has an instance that the catalog lacks. Anti-entropy will register it again."),
                    "To remove it for good, deregister it at that agent, not in the catalog. /v1/agent/services there lists it.".to_owned(),
                ),
                MismatchKind::Status => (
                    "differs-from-agent",
                    format!("A check of {id} is critical at its agent on {node}, but not in the catalog."),
                    format!("Stop what writes that check to the catalog: anti-entropy reverts it only later. {sync}"),
                ),
                MismatchKind::Address => (
                    "differs-from-agent",
                    format!("The catalog has another address or port for {id} than its agent on {node} has."),
                    format!("Change it at that agent: anti-entropy reverts changes in the catalog. {sync}"),
                ),
                MismatchKind::Tags => (
                    "differs-from-agent",
                    format!("The catalog has other tags for {id} than its agent on {node} has."),
                    format!("Change them at that agent, or set enable_tag_override: anti-entropy reverts them otherwise. {sync}"),
                ),
                MismatchKind::Unspecified => (
                    "differs-from-agent",
                    format!("The catalog's instances on {node} differ from those of its agent. Which ones was not checked."),
                    "Compare /v1/agent/services there with /v1/catalog/node-services, or run 'muster explain service'.".to_owned(),
                ),
            };
            self.add(Severity::Warning, code, summary)
                .about(&node, &id)
                .advise(advice);
        }
    }

    /// Whether the instance's agent has nothing at its address and port.
    pub(super) fn is_misplaced(&self, instance: &Instance) -> bool {
        let row = &instance.service;
        let kinds = [MismatchKind::OnlyInCatalog, MismatchKind::Address];
        let mut mismatches = self.mismatches.iter().filter(|it| kinds.contains(&it.kind));
        mismatches.any(|it| it.id == row.id() && *fold(&it.node) == *row.folded_node())
    }

    /// One program behind several registrations gets that many shares of the traffic, and has that many verdicts.
    pub(super) fn report_duplicates(&mut self, instances: &[Instance]) {
        let mut places: BTreeMap<(&str, i64), Vec<&Service>> = BTreeMap::new();
        for Instance { node, service, .. } in instances {
            let address = match service.address() {
                "" => node.spec.address.as_str(),
                own => own,
            };
            let is_local =
                address == "localhost" || address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
            if !address.is_empty() && !is_local && service.port() != 0 {
                let rows = places.entry((address, service.port())).or_default();
                rows.push(service);
            }
        }

        for ((address, port), rows) in places {
            if rows.len() < 2 {
                continue;
            }

            let name = |row: &&Service| format!("{} on {}", row.id(), row.node());
            let summary = format!(
                "The instance at {address}:{port} is registered {}: {}.",
                counted(rows.len(), "time"),
                listed(Vec::from_iter(rows.iter().map(name)))
            );
            self.add(Severity::Warning, "duplicate-instance", summary).advise(
                "Unless that is a virtual IP, keep one registration. A load balancer in front of the agents causes \
                 this, and so does an ID that changes at each start.",
            );
        }
    }

    /// `instances` have changed between each of `reads` reads within a second.
    pub(super) fn report_churn(&mut self, instances: &[(String, String)], reads: usize) {
        for (node, id) in instances {
            let summary = format!(
                "{id} on {node} keeps changing: it was another in each of {reads} reads within a second. Every change \
                 wakes all who watch the service."
            );
            self.add(Severity::Warning, "instance-churning", summary).about(node, id).advise(
                "Look for programs that register it in a loop with different values, such as two with one ID. The audit log \
                 of that agent names them.",
            );
        }
    }

    /// Whether the catalog has `rows` as those of a live agent that gossip does not know.
    pub(super) fn is_stranded(&self, rows: &WholeNode) -> bool {
        let liveness = rows.checks.iter().find(|check| check.id() == SERF_HEALTH);
        let is_unknown =
            |node: &str| !self.members.is_empty() && !self.members.contains_key(&fold(node));

        !self.is_migrating
            && liveness.is_some_and(|it| it.status().is_passing() && is_unknown(it.node().as_str()))
    }

    pub(super) fn report_stranded(&mut self, nodes: &[String]) {
        if nodes.is_empty() {
            return;
        }

        let summary = format!(
            "The catalog has or had {}, whose agent is no member of this cluster: {}.",
            counted(nodes.len(), "node"),
            listed(nodes)
        );
        self.add(Severity::Warning, "node-not-joined", summary).advise(
            "Unless it was retired, run 'muster doctor' on that host. After a restore into a new cluster, each agent must \
             join it, with -secure by a new join token.",
        );
    }

    pub(super) fn report_undecrypted_gossip(&mut self, agents: &[AgentEvidence]) {
        let nodes = agents
            .iter()
            .filter(|it| it.vitals.has_undecrypted)
            .map(|it| &it.node);
        let nodes = listed(nodes);

        if !nodes.is_empty() {
            let summary = format!(
                "Gossip that cannot be decrypted has arrived in the last 2 min at {nodes}."
            );
            self.add(Severity::Warning, "gossip-undecrypted", summary)
                .advise("The log there has the sender's address. If that is an agent, it is locked out: run 'muster doctor' on it.");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AgentEvidence, ListedInstance, MismatchKind, OwnInstances, row_mismatches};
    use muster_model::{NodeName, ServiceSpec, Timestamp};
    use muster_state::nodes::NodeSpec;
    use muster_state::{CatalogCommand, Command, NodeUpdate, Stamped, State};
    use std::collections::BTreeSet;

    fn web(port: i64) -> ServiceSpec {
        ServiceSpec {
            port,
            ..ServiceSpec::new("web-1", "web")
        }
    }

    /// The catalog has a passing `web` on port 80.
    fn mismatches(own: &[ServiceSpec], critical: &[&str], unsynced: usize) -> Vec<MismatchKind> {
        let register = CatalogCommand::Register {
            node: NodeSpec {
                id: None,
                name: NodeName::parse("n1").unwrap(),
                address: "10.0.0.1".to_owned(),
                tagged_addresses: Default::default(),
                meta: Default::default(),
                optional: Default::default(),
            },
            update: NodeUpdate::Apply,
            service: Some(web(80)),
            checks: Vec::new(),
        };
        let entry = Stamped {
            optional: Default::default(),
            checksum: None,
            at: Timestamp::default(),
            command: Command::Catalog(register),
        };
        let mut state = State::default();
        let _ = state.apply(1, &entry);
        let rows = state.services().iter().map(|row| ListedInstance {
            row: row.clone(),
            is_critical: false,
        });

        let mut agent = AgentEvidence {
            node: "n1".to_owned(),
            ..AgentEvidence::default()
        };
        let critical = BTreeSet::from_iter(critical.iter().copied());
        agent.vitals.instances = Some(OwnInstances::of(own.iter(), &critical));
        agent.vitals.more_unsynced = unsynced;

        let found = row_mismatches([&agent].into_iter(), &Vec::from_iter(rows));
        found.into_iter().map(|it| it.kind).collect()
    }

    #[test]
    fn each_difference_from_the_catalog_has_its_kind() {
        let other = ServiceSpec::new("web-2", "web");

        assert_eq!(mismatches(&[web(80)], &[], 0), []);
        assert_eq!(mismatches(&[], &[], 0), [MismatchKind::OnlyInCatalog]);
        assert_eq!(mismatches(&[web(81)], &[], 0), [MismatchKind::Address]);
        assert_eq!(
            mismatches(&[web(80)], &["web-1"], 0),
            [MismatchKind::Status]
        );
        assert_eq!(
            mismatches(&[web(80), other], &[], 0),
            [MismatchKind::OnlyAtAgent]
        );
    }

    #[test]
    fn an_agent_that_cannot_sync_is_not_blamed_for_what_it_could_not_write() {
        let other = ServiceSpec::new("web-2", "web");

        assert_eq!(mismatches(&[web(80), other], &["web-1"], 1), []);
        assert_eq!(mismatches(&[web(81)], &[], 1), [MismatchKind::Address]);
    }
}
