//! The model of the catalog's indexes and rejections. The rows themselves are a [`Catalog`].
//!
//! Commands are applied to the rows first. Versions, sessions and coordinates then follow from what differs.

use super::{RowVersion, StateModel};
use crate::state_model::{Catalog, CatalogNode};
use muster_model::Index;
use muster_state::checks::{CheckSpec, SERF_HEALTH};
use muster_state::coordinates::Located;
use muster_state::nodes::NodeSpec;
use muster_state::{CatalogCommand, NodeUpdate, State};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The versions of a node's rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeVersions {
    /// Of the node itself.
    pub node: RowVersion,
    /// Of its instances, by ID.
    pub services: BTreeMap<String, RowVersion>,
    /// Of its checks, by ID.
    pub checks: BTreeMap<String, RowVersion>,
}

impl StateModel {
    pub(super) fn change_catalog(&mut self, index: Index, command: &CatalogCommand) {
        let (before, versions) = (self.catalog.clone(), self.versions.clone());
        self.catalog.apply(command);
        let is_in = |catalog: &Catalog, (key, node): &(&String, &Arc<CatalogNode>)| {
            catalog
                .nodes
                .get(*key)
                .is_some_and(|it| Arc::ptr_eq(it, node))
        };
        let changed = |of: &Catalog, against: &Catalog| -> Vec<(String, Arc<CatalogNode>)> {
            of.nodes
                .iter()
                .filter(|row| !is_in(against, row))
                .map(|(key, node)| (key.clone(), node.clone()))
                .collect()
        };
        // One command leaves at most one new or changed node.
        let (old, new) = (
            changed(&before, &self.catalog),
            changed(&self.catalog, &before).pop(),
        );
        let predecessor = new.as_ref().and_then(|(key, node)| {
            let same_id = old
                .iter()
                .find(|(_, old)| old.node.id.is_some() && old.node.id == node.node.id);
            same_id.or_else(|| {
                old.iter()
                    .find(|(name, old)| name == key && old.node.id.is_none())
            })
        });
        // Removed nodes first: a renamed one may take over the name that their sessions refer to.
        for (key, node) in old.iter().filter(|row| Some(*row) != predecessor) {
            self.follow_node(index, node, None);
            self.note_node_change(index, Some(node), None);
            self.versions.remove(key);
            self.coordinates.remove(key);
        }
        let Some((key, node)) = new else { return };
        self.note_node_change(index, predecessor.map(|(_, old)| &**old), Some(&node));
        if let Some((old_key, old)) = predecessor {
            self.follow_node(index, old, Some(&node));
            self.versions.remove(old_key);
            if *old_key != key {
                self.coordinates.remove(old_key);
            }
        }
        let known = predecessor.map(|(key, node)| (&**node, &*versions[key]));
        self.versions
            .insert(key, Arc::new(versions_of(&node, known, index)));
    }

    pub(super) fn rejects_catalog(&self, command: &CatalogCommand) -> bool {
        let CatalogCommand::Register {
            node,
            update,
            checks,
            ..
        } = command
        else {
            return false;
        };
        if *update == NodeUpdate::Apply && self.is_name_taken(node) {
            return true;
        }
        let mut after = self.catalog.clone();
        after.apply(command);
        let has = |id: &String| {
            id.is_empty()
                || after
                    .node(node.name.as_str())
                    .is_some_and(|node| node.services.contains_key(id))
        };
        !checks.iter().all(|check| has(&check.service_id))
    }

    /// A node keeps its name until it has failed. One without an ID is adopted, unless that would merge two nodes.
    fn is_name_taken(&self, node: &NodeSpec) -> bool {
        let Some(holder) = self
            .catalog
            .node(node.name.as_str())
            .filter(|holder| node.id.is_some() && holder.node.id != node.id)
        else {
            return false;
        };
        let is_adopted = holder.node.id.is_none() && self.catalog.with_id(node.id).is_none();
        !is_adopted
            && holder
                .checks
                .get(SERF_HEALTH)
                .is_none_or(|check| check.status.as_str() != "critical")
    }

    pub(super) fn locate(&mut self, located: &Located) {
        if let Some(rows) = self.catalog.node(located.node.as_str()) {
            let name = rows.node.name.as_str();
            self.coordinates
                .insert(name.to_lowercase(), located.coordinate);
            self.coordinate_names
                .insert(name.to_lowercase(), name.to_owned());
        }
    }

    /// Copies the catalog of a product state.
    pub(super) fn copy_catalog(&mut self, state: &State) {
        let version = |created, modified| RowVersion { created, modified };
        for row in state.nodes().iter() {
            let key = row.spec.name.as_str().to_lowercase();
            let mut node = CatalogNode {
                node: row.spec.clone(),
                services: BTreeMap::new(),
                checks: BTreeMap::new(),
            };
            let mut versions = NodeVersions {
                node: version(row.create_index, row.modify_index),
                ..NodeVersions::default()
            };
            for service in state.services().on(&key) {
                node.services
                    .insert(service.id().to_owned(), service.spec());
                versions.services.insert(
                    service.id().to_owned(),
                    version(service.create_index(), service.modify_index()),
                );
            }
            for check in state.checks().on(&key) {
                node.checks.insert(check.id().to_owned(), check.spec());
                versions.checks.insert(
                    check.id().to_owned(),
                    version(check.create_index(), check.modify_index()),
                );
            }
            self.catalog.nodes.insert(key.clone(), Arc::new(node));
            self.versions.insert(key, Arc::new(versions));
        }
    }
}

/// A row is modified when anything that it shows changes. All rows show their node's name.
fn versions_of(
    node: &CatalogNode,
    known: Option<(&CatalogNode, &NodeVersions)>,
    index: Index,
) -> NodeVersions {
    let next = |before: Option<&RowVersion>, is_same: &dyn Fn(&CatalogNode) -> bool| match known
        .zip(before)
    {
        Some(((old, _), before)) if old.node.name == node.node.name && is_same(old) => *before,
        _ => RowVersion::after(before.copied(), index),
    };
    let versions = known.map(|(_, versions)| versions);
    let service = |id: &String| {
        (
            id.clone(),
            next(versions.and_then(|it| it.services.get(id)), &|old| {
                old.services.get(id) == node.services.get(id)
            }),
        )
    };
    let check = |(id, spec): (&String, &CheckSpec)| {
        let is_same = |old: &CatalogNode| {
            old.checks.get(id) == Some(spec) && label(old, spec) == label(node, spec)
        };
        (
            id.clone(),
            next(versions.and_then(|it| it.checks.get(id)), &is_same),
        )
    };
    NodeVersions {
        node: next(versions.map(|it| &it.node), &|old| old.node == node.node),
        services: node.services.keys().map(service).collect(),
        checks: node.checks.iter().map(check).collect(),
    }
}

/// The name and tags of its service, which a check repeats.
fn label<'a>(node: &'a CatalogNode, check: &CheckSpec) -> Option<(&'a str, &'a [String])> {
    node.services
        .get(&check.service_id)
        .map(|service| (&*service.name, &*service.tags))
}
