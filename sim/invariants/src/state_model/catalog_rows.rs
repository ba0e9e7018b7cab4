//! The model of the catalog's rows.

use muster_model::{NodeId, ServiceSpec};
use muster_state::checks::CheckSpec;
use muster_state::nodes::NodeSpec;
use muster_state::{CatalogCommand, NodeUpdate};
use std::collections::BTreeMap;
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
        self.instances(service)
            .filter(move |spec| !critical(spec))
            .map(|spec| self.name_of(spec))
    }

    fn name_of(&self, spec: &ServiceSpec) -> String {
        format!("{}:{}", self.node.name, spec.port)
    }

    /// The instances of a service on this node.
    pub fn instances(&self, service: &str) -> impl Iterator<Item = &ServiceSpec> {
        let all = self.services.values();
        all.filter(move |spec| spec.name.eq_ignore_ascii_case(service))
    }
}

fn fold(name: &str) -> String {
    name.to_lowercase()
}
