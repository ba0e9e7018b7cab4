//! A reference model of the catalog: replays applied commands on plain maps, independently of the product's tables.

use muster_model::{NodeId, ServiceSpec};
use muster_state::checks::CheckSpec;
use muster_state::nodes::NodeSpec;
use muster_state::{CatalogCommand, NodeUpdate};
use sim_plan::catalog::{InstanceFilter, Subject};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A node with its services and checks.
#[derive(Debug, Clone, PartialEq)]
pub struct CatalogNode {
    /// The node's own row.
    pub node: NodeSpec,
    /// Service instances by ID.
    pub services: BTreeMap<String, ServiceSpec>,
    /// Health checks by ID.
    pub checks: BTreeMap<String, CheckSpec>,
}

/// The catalog at one index. Nodes are shared with the states before and after.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Catalog {
    /// By lower-case name.
    pub nodes: BTreeMap<String, Arc<CatalogNode>>,
}

/// The rows of one node that a result depends on.
#[derive(Debug, PartialEq)]
pub struct AnswerSource<'a> {
    node: Option<&'a NodeSpec>,
    services: Vec<&'a ServiceSpec>,
    checks: Vec<&'a CheckSpec>,
}

impl AnswerSource<'_> {
    /// Whether no row of this node matters to the result.
    pub fn is_empty(&self) -> bool {
        self.node.is_none() && self.services.is_empty() && self.checks.is_empty()
    }
}

impl Catalog {
    /// Applies one command that took effect.
    pub fn apply(&mut self, command: &CatalogCommand) {
        match command {
            CatalogCommand::Register {
                node,
                update,
                service,
                checks,
            } => self.register(node, *update, service.as_ref(), checks),
            CatalogCommand::DeregisterNode { node, only_id } => {
                let key = fold(node.as_str());
                if self.nodes.get(&key).is_some_and(|catalog_node| {
                    only_id.is_none_or(|id| catalog_node.node.id == Some(id))
                }) {
                    self.nodes.remove(&key);
                }
            }
            CatalogCommand::DeregisterService { node, service } => {
                self.change(node.as_str(), |catalog_node| {
                    if catalog_node.services.remove(service).is_some() {
                        catalog_node
                            .checks
                            .retain(|_, check| check.service_id != *service);
                    }
                })
            }
            CatalogCommand::DeregisterCheck { node, check } => self
                .change(node.as_str(), |catalog_node| {
                    drop(catalog_node.checks.remove(check))
                }),
        }
    }

    fn change(&mut self, node: &str, change: impl FnOnce(&mut CatalogNode)) {
        if let Some(catalog_node) = self.nodes.get_mut(&fold(node)) {
            change(Arc::make_mut(catalog_node));
        }
    }

    fn register(
        &mut self,
        node: &NodeSpec,
        update: NodeUpdate,
        service: Option<&ServiceSpec>,
        checks: &[CheckSpec],
    ) {
        let key = fold(node.name.as_str());
        if update == NodeUpdate::Apply || !self.nodes.contains_key(&key) {
            // A known ID under a new name is a rename. A node with another ID loses the name, and its rows with it.
            let same_id = self
                .with_id(node.id)
                .map(|known| fold(known.node.name.as_str()));
            let same_name = self.nodes.remove(&key).filter(|held| {
                node.id.is_none() || held.node.id.is_none_or(|id| node.id == Some(id))
            });
            let known = same_id
                .and_then(|name| self.nodes.remove(&name))
                .or(same_name)
                .map(Arc::unwrap_or_clone);
            let node = NodeSpec {
                id: node.id.or(known.as_ref().and_then(|known| known.node.id)),
                ..node.clone()
            };
            let (services, checks) = known
                .map(|known| (known.services, known.checks))
                .unwrap_or_default();
            self.nodes.insert(
                key.clone(),
                Arc::new(CatalogNode {
                    node,
                    services,
                    checks,
                }),
            );
        }
        self.change(&key, |catalog_node| {
            catalog_node
                .services
                .extend(service.map(|spec| (spec.id.clone(), spec.clone())));
            catalog_node
                .checks
                .extend(checks.iter().map(|check| (check.id.clone(), check.clone())));
        });
    }

    /// The node with this name, in any case.
    pub fn node(&self, name: &str) -> Option<&Arc<CatalogNode>> {
        self.nodes.get(&fold(name))
    }

    /// The node with this ID; `None` without an ID.
    pub fn with_id(&self, id: Option<NodeId>) -> Option<&Arc<CatalogNode>> {
        self.nodes
            .values()
            .find(|catalog_node| id.is_some() && catalog_node.node.id == id)
    }

    /// Whether every check of an instance and of its node passes; `None` if the instance is not there.
    pub fn passes(&self, node: &str, service: &str) -> Option<bool> {
        let catalog_node = self.nodes.get(&fold(node))?;
        catalog_node
            .services
            .contains_key(service)
            .then(|| catalog_node.all_pass(service))
    }

    /// The expected DNS response: the sorted `node:port` of every non-critical instance of a service.
    pub fn named(&self, service: &str) -> Vec<String> {
        let mut lines: Vec<String> = self
            .nodes
            .values()
            .flat_map(|catalog_node| catalog_node.named(service))
            .collect();
        lines.sort();
        lines
    }

    /// `node:port` of one instance, whatever its health; `None` if it is absent.
    pub fn name_of(&self, node: &str, id: &str) -> Option<String> {
        let catalog_node = self.nodes.get(&fold(node))?;
        catalog_node
            .services
            .get(id)
            .map(|spec| catalog_node.name_of(spec))
    }

    /// The expected result, as one sorted line per row.
    pub fn answer(&self, subject: &Subject) -> Vec<String> {
        let mut lines: Vec<String> = match subject {
            Subject::Health { .. } | Subject::Instances { .. } | Subject::Nodes => self
                .nodes
                .values()
                .flat_map(|catalog_node| catalog_node.answer(subject))
                .collect(),
            Subject::Services => self.services(),
        };
        lines.sort();
        lines
    }

    fn services(&self) -> Vec<String> {
        let mut tags: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for spec in self
            .nodes
            .values()
            .flat_map(|catalog_node| catalog_node.services.values())
        {
            tags.entry(&spec.name)
                .or_default()
                .extend(spec.tags.iter().map(|tag| &**tag));
        }
        tags.into_iter()
            .map(|(name, tags)| services_line(name, tags))
            .collect()
    }
}

impl CatalogNode {
    /// The checks that count for an instance: its own and its node's.
    pub fn checks_of(&self, service: &str) -> impl Iterator<Item = &CheckSpec> {
        self.checks
            .values()
            .filter(move |check| check.service_id.is_empty() || check.service_id == service)
    }

    fn all_pass(&self, service: &str) -> bool {
        self.checks_of(service)
            .all(|check| check.status.is_passing())
    }

    fn named(&self, service: &str) -> impl Iterator<Item = String> {
        let critical = |spec: &ServiceSpec| {
            self.checks_of(&spec.id)
                .any(|check| check.status.as_str() == "critical")
        };
        self.instances(service, &InstanceFilter::All)
            .filter(move |spec| !critical(spec))
            .map(|spec| self.name_of(spec))
    }

    fn name_of(&self, spec: &ServiceSpec) -> String {
        format!("{}:{}", self.node.name, spec.port)
    }

    fn health_line(&self, spec: &ServiceSpec) -> String {
        let checks = self
            .checks_of(&spec.id)
            .map(|check| format!("{}={}", check.id, check.status.as_str()))
            .collect();
        health_line(
            self.node.name.as_str(),
            &spec.id,
            &spec.tags,
            spec.port,
            checks,
        )
    }

    fn instance_line(&self, spec: &ServiceSpec) -> String {
        instance_line(self.node.name.as_str(), &spec.id, &spec.tags, spec.port)
    }

    /// This node's part of the result.
    pub fn answer(&self, subject: &Subject) -> Vec<String> {
        match subject {
            Subject::Health { service, which } => self
                .instances(service, which)
                .map(|spec| self.health_line(spec))
                .collect(),
            Subject::Instances { service, which } => self
                .instances(service, which)
                .map(|spec| self.instance_line(spec))
                .collect(),
            Subject::Services => self
                .services
                .values()
                .map(|spec| format!("{} {:?}", spec.name, spec.tags))
                .collect(),
            Subject::Nodes => vec![node_line(&self.node)],
        }
    }

    /// The rows of this node whose change may wake the query, regardless of its filter.
    pub fn ground(&self, subject: &Subject) -> AnswerSource<'_> {
        match subject {
            Subject::Health { service, .. } | Subject::Instances { service, .. } => {
                let services: Vec<&ServiceSpec> =
                    self.instances(service, &InstanceFilter::All).collect();
                let of_any = |check: &&CheckSpec| {
                    check.service_id.is_empty()
                        || services.iter().any(|spec| spec.id == check.service_id)
                };
                let checks = if services.is_empty() {
                    Vec::new()
                } else {
                    self.checks.values().filter(of_any).collect()
                };
                AnswerSource {
                    node: Some(&self.node).filter(|_| !services.is_empty()),
                    services,
                    checks,
                }
            }
            Subject::Services => AnswerSource {
                node: None,
                services: self.services.values().collect(),
                checks: Vec::new(),
            },
            Subject::Nodes => AnswerSource {
                node: Some(&self.node),
                services: Vec::new(),
                checks: Vec::new(),
            },
        }
    }

    fn instances(
        &self,
        service: &str,
        which: &InstanceFilter,
    ) -> impl Iterator<Item = &ServiceSpec> {
        let of = move |spec: &&ServiceSpec| {
            spec.name == service
                && match which {
                    InstanceFilter::All => true,
                    InstanceFilter::Passing => self.all_pass(&spec.id),
                    InstanceFilter::Tagged(tag) | InstanceFilter::Filtered(tag) => {
                        spec.tags.iter().any(|has| **has == **tag)
                    }
                }
        };
        self.services.values().filter(of)
    }
}

/// An instance with its checks in one line.
pub fn health_line(
    node: &str,
    id: &str,
    tags: &[String],
    port: i64,
    mut checks: Vec<String>,
) -> String {
    checks.sort();
    format!(
        "{} [{}]",
        instance_line(node, id, tags, port),
        checks.join(" ")
    )
}

/// An instance in one line.
pub fn instance_line(node: &str, id: &str, tags: &[String], port: i64) -> String {
    format!("{node}/{id}:{port} {{{}}}", tags.join(","))
}

/// A service with the tags of its instances in one line.
pub fn services_line(name: &str, tags: BTreeSet<&str>) -> String {
    format!(
        "{name} {{{}}}",
        tags.into_iter().collect::<Vec<_>>().join(",")
    )
}

fn node_line(node: &NodeSpec) -> String {
    format!(
        "{} {} {}",
        node.name,
        node.id.map_or_else(String::new, |id| id.to_string()),
        node.address
    )
}

fn fold(name: &str) -> String {
    name.to_lowercase()
}
