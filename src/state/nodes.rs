//! The catalog's nodes.
//!
//! Names are unique, ignoring case, and so are IDs. Registering a known ID under a new name renames the node.

use super::addresses::AddressIndex;
use super::checks::{Check, OwnChecks, SERF_HEALTH};
use super::dotted_names::DottedNames;
use super::node_key::NodeKey;
pub use super::node_key::{fold, folded};
use super::removed_names::RemovedNames;
use super::{IndexMarks, State};
use imbl::OrdMap;
use muster_model::heap_size_by_fields;
use muster_model::simulation::if_planted;
use muster_model::{
    CatalogFields, CheckStatus, Index, NodeId, NodeName, Table, Topic, Touched, WithCatalogFields,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The registered fields of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSpec {
    /// Manually registered nodes may have no ID.
    pub id: Option<NodeId>,
    /// Unique, ignoring case.
    pub name: NodeName,
    /// An IP address or host name.
    pub address: String,
    /// Additional addresses by tag (`lan`, `wan`, ..).
    pub tagged_addresses: BTreeMap<String, String>,
    /// The user's metadata.
    pub meta: BTreeMap<String, String>,
    /// `Locality` and other optional fields.
    pub optional: CatalogFields,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "NodeSpec")]
struct NodeSpecLayout {
    id: Option<NodeId>,
    name: NodeName,
    address: String,
    tagged_addresses: BTreeMap<String, String>,
    meta: BTreeMap<String, String>,
    #[serde(default)]
    optional: CatalogFields,
}

impl WithCatalogFields for NodeSpec {
    fn parts(&self) -> (&BTreeMap<String, String>, &CatalogFields) {
        (&self.meta, &self.optional)
    }

    fn parts_mut(&mut self) -> (&mut BTreeMap<String, String>, &mut CatalogFields) {
        (&mut self.meta, &mut self.optional)
    }
}

impl Serialize for NodeSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        NodeSpecLayout::serialize(&self.for_layout(), serializer)
    }
}

impl<'de> Deserialize<'de> for NodeSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut spec = NodeSpecLayout::deserialize(deserializer)?;
        spec.take_reserved_keys();
        Ok(spec)
    }
}

/// A node in the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The registered fields.
    pub spec: NodeSpec,
    /// Index at which the node was created.
    pub create_index: Index,
    /// Index of the last modification.
    pub modify_index: Index,
}

/// A node with the indexes of its instances and checks.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct NodeSlot {
    pub(super) row: Arc<Node>,
    /// The name, shared by all rows of the node.
    pub(super) home: Arc<NodeKey>,
    /// Node-level checks only.
    pub(super) own: OwnChecks,
    /// Index of the last change to the node or its instances.
    pub(super) services: Index,
    /// Index of the last change to any check on the node, or of the node's creation.
    pub(super) checks: Index,
}

/// The nodes of the catalog.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Nodes {
    /// Keyed by lowercase name.
    pub(super) rows: OrdMap<Arc<str>, NodeSlot>,
    /// From ID to lowercase name.
    pub(super) names: OrdMap<NodeId, Arc<str>>,
    by_address: AddressIndex<Arc<str>>,
    /// Names with dots, in lower case.
    pub(super) dotted: DottedNames,
    /// Names of removed nodes.
    pub(super) gone: RemovedNames,
    /// Index of the last change.
    pub(super) index: Index,
    max_own_checks: HighWaterMark,
}

/// An upper bound that never falls. It depends on the past, so it is no part of a state's identity.
#[derive(Debug, Clone, Copy, Default)]
struct HighWaterMark(usize);

impl PartialEq for HighWaterMark {
    fn eq(&self, _: &HighWaterMark) -> bool {
        true
    }
}

/// Another node holds the name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{renaming}Node name {wanted} is reserved by node ID {holder} with name {name} ({address})"
)]
pub struct NameTaken {
    renaming: String,
    wanted: NodeName,
    holder: String,
    name: NodeName,
    address: String,
}

impl Nodes {
    /// Looks up a node by case-insensitive name.
    pub fn get(&self, name: &str) -> Option<&Arc<Node>> {
        self.rows.get(&fold(name)).map(|slot| &slot.row)
    }

    /// Looks up a node by lowercase name.
    pub fn at(&self, folded: &str) -> Option<&Arc<Node>> {
        self.rows.get(folded).map(|slot| &slot.row)
    }

    /// Looks up a node and its node-level checks by lowercase name.
    pub fn with_checks(&self, folded: &str) -> Option<(&Arc<Node>, &[Arc<Check>])> {
        self.rows
            .get(folded)
            .map(|slot| (&slot.row, slot.own.as_slice()))
    }

    /// The node with that id.
    pub fn with_id(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.at(self.names.get(&id)?)
    }

    /// Looks up a node by name, then by ID, then by a unique ID prefix of at least two characters.
    pub fn find(&self, text: &str) -> Option<&Arc<Node>> {
        self.find_among(text, |_| true)
    }

    /// Like [`find`](Nodes::find), among the nodes for which `counts` is true.
    pub fn find_among(&self, text: &str, counts: impl Fn(&Node) -> bool) -> Option<&Arc<Node>> {
        self.get(text).filter(|node| counts(node)).or_else(|| {
            let mut within = self
                .names
                .range(NodeId::beginning(text)?)
                .filter_map(|(_, name)| self.at(name))
                .filter(|node| counts(node));
            within.next().filter(|_| within.next().is_none())
        })
    }

    /// Whether [`find`](Nodes::find) would look for an id.
    pub fn may_be_id(&self, text: &str) -> bool {
        NodeId::beginning(text).is_some()
    }

    /// All nodes, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.rows.values().map(|slot| &slot.row)
    }

    /// The lowercase node names, in order.
    pub fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.rows.keys()
    }

    /// The first node, by name, at that address.
    pub fn at_address(&self, address: IpAddr) -> Option<&Arc<Node>> {
        self.all_at_address(address).next()
    }

    /// All nodes at an address, by name.
    pub fn all_at_address(&self, address: IpAddr) -> impl Iterator<Item = &Arc<Node>> {
        self.by_address.at(address).filter_map(|name| self.at(name))
    }

    /// One of the nodes whose names, in lower case, end with a dot and `end`.
    pub fn below(&self, end: &str) -> Option<&Arc<Node>> {
        self.all_below(end).next()
    }

    /// All nodes whose lowercase names end with a dot and `end`.
    pub fn all_below(&self, end: &str) -> impl Iterator<Item = &Arc<Node>> + use<'_> {
        self.dotted
            .below(&fold(end))
            .filter_map(|name| self.at(&name))
    }

    /// Number of nodes.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Index of the last change to any row.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Index marks for a read of a node, looked up with [`find`](Nodes::find), and its instances.
    pub fn marks_of_found(&self, text: &str) -> IndexMarks {
        let folded = fold(text);
        match self.rows.get(&folded) {
            Some(slot) => IndexMarks::at(slot.services),
            // Any added or removed node can change what an ID resolves to.
            None if self.may_be_id(text) => {
                let found = self
                    .find(text)
                    .and_then(|node| self.rows.get(&fold(node.spec.name.as_str())));
                IndexMarks::at(found.map_or(self.index, |slot| slot.services.max(self.index)))
            }
            None => self.marks_of_none(&folded),
        }
    }

    /// Index marks for a read of all checks on the node with lowercase name `folded`.
    pub fn marks_of_checks(&self, folded: &str) -> IndexMarks {
        self.rows.get(folded).map_or_else(
            || self.marks_of_none(folded),
            |slot| IndexMarks::at(slot.checks),
        )
    }

    /// Index marks for a read of a node with its instances and checks. The name is lowercase.
    pub fn marks_of_whole(&self, folded: &str) -> IndexMarks {
        self.rows.get(folded).map_or_else(
            || self.marks_of_none(folded),
            |slot| IndexMarks::at(slot.services.max(slot.checks)),
        )
    }

    fn marks_of_none(&self, folded: &str) -> IndexMarks {
        IndexMarks {
            index: self.gone.last(),
            changed: self.gone.at(folded),
        }
    }

    fn insert(&mut self, node: Node, home: Arc<NodeKey>, own: OwnChecks, checks: Index) {
        if let Some(id) = node.spec.id {
            self.names.insert(id, home.folded.clone());
        }
        self.gone.returned(&home.folded);
        let services = node.modify_index;
        self.put(NodeSlot {
            row: Arc::new(node),
            home,
            own,
            services,
            checks,
        });
    }

    /// No node has more checks of its own than this.
    pub fn max_own_checks(&self) -> usize {
        self.max_own_checks.0
    }

    pub(super) fn set_own(&mut self, folded: &str, own: OwnChecks) {
        self.max_own_checks.0 = self.max_own_checks.0.max(own.as_slice().len());
        if let Some(slot) = self.rows.get_mut(folded) {
            slot.own = own;
        }
    }

    /// Inserts or replaces a node.
    pub(super) fn put(&mut self, slot: NodeSlot) {
        let (folded, row) = (slot.home.folded.clone(), slot.row.clone());
        if let Some(old) = self.rows.insert(folded.clone(), slot) {
            self.by_address
                .take(old.row.spec.lan_addresses(), folded.clone());
        }
        self.dotted.put(&folded);
        self.by_address.put(row.spec.lan_addresses(), folded);
    }

    /// Removes a node's row, but not its instances and checks.
    pub(super) fn take(&mut self, slot: &NodeSlot, index: Index, touched: &mut Touched) {
        self.rows.remove(&slot.home.folded);
        self.dotted.take(&slot.home.folded);
        self.by_address
            .take(slot.row.spec.lan_addresses(), slot.home.folded.clone());
        if let Some(id) = slot.row.spec.id {
            self.names.remove(&id);
        }
        self.gone.note(&slot.home.folded, index);
        self.note(index, &slot.home.folded, touched);
        touched.add(Topic::NodeChecks(slot.home.folded.clone()));
    }

    fn note(&mut self, index: Index, folded: &Arc<str>, touched: &mut Touched) {
        self.index = index;
        touched.add(Topic::Node(folded.clone()));
        touched.add(Topic::Table(Table::Nodes));
    }

    /// Records a change to an instance on the node.
    pub(super) fn note_service(&mut self, index: Index, folded: &Arc<str>, touched: &mut Touched) {
        if let Some(slot) = self.rows.get_mut(folded) {
            slot.services = index;
        }
        touched.add(Topic::Node(folded.clone()));
    }

    /// Records a change to any check on the node.
    pub(super) fn note_check(&mut self, index: Index, folded: &Arc<str>, touched: &mut Touched) {
        if let Some(slot) = self.rows.get_mut(folded) {
            slot.checks = index;
        }
        touched.add(Topic::NodeChecks(folded.clone()));
    }
}

/// The planned effect of a registration on the node table.
#[derive(Debug)]
pub(super) struct NodeChange {
    /// A node that loses its name and is removed with all its rows.
    pub(super) replaced: Option<NodeSlot>,
    /// The existing node, possibly under another name.
    pub(super) existing: Option<NodeSlot>,
    /// The new row; `None` if unchanged.
    pub(super) spec: Option<NodeSpec>,
}

impl NodeChange {
    /// A plan that leaves an existing node unchanged.
    pub(super) fn of(existing: NodeSlot) -> NodeChange {
        NodeChange {
            replaced: None,
            existing: Some(existing),
            spec: None,
        }
    }
}

/// Plans a registration without changing the state.
pub(super) fn plan(state: &State, spec: &NodeSpec) -> Result<NodeChange, NameTaken> {
    let slots = &state.nodes.rows;
    let folded = fold(spec.name.as_str());
    let mut same_id = spec
        .id
        .and_then(|id| slots.get(state.nodes.names.get(&id)?))
        .cloned();
    if_planted!("rename-keeps-row" => same_id = None);
    let same_name = slots.get(&folded).cloned();
    let renamed = same_id
        .as_ref()
        .is_some_and(|slot| slot.home.folded != folded);
    let mut existing = same_id.clone().or_else(|| same_name.clone());
    let mut replaced = None;
    if let (Some(id), Some(holder)) = (spec.id, same_name)
        && holder.row.spec.id != Some(id)
    {
        match claim(state, spec, id, &holder.row, renamed)? {
            NameConflict::Adopt => {}
            NameConflict::Replace => {
                replaced = Some(holder);
                existing = same_id;
            }
        }
    }
    let id = spec.id.or_else(|| existing.as_ref()?.row.spec.id);
    let spec = NodeSpec { id, ..spec.clone() };
    let same = existing.as_ref().is_some_and(|slot| slot.row.spec == spec);
    Ok(NodeChange {
        replaced,
        existing,
        spec: (!same).then_some(spec),
    })
}

/// How to resolve a registration of a taken name with another ID.
enum NameConflict {
    /// The existing row has no ID, so it was registered ahead of the agent, which adopts it.
    Adopt,
    /// The existing node failed. It is removed with its rows, and the new one takes the name.
    Replace,
}

fn claim(
    state: &State,
    spec: &NodeSpec,
    id: NodeId,
    holder: &Node,
    renaming: bool,
) -> Result<NameConflict, NameTaken> {
    let name = &holder.spec.name;
    if holder.spec.id.is_none() && !renaming {
        return Ok(NameConflict::Adopt);
    }
    if state
        .checks
        .get(name.as_str(), SERF_HEALTH)
        .is_some_and(|check| *check.status() == CheckStatus::Critical)
    {
        return Ok(NameConflict::Replace);
    }
    Err(NameTaken {
        renaming: if renaming {
            format!("Error while renaming Node ID: {id} ({}): ", spec.address)
        } else {
            String::new()
        },
        wanted: spec.name.clone(),
        holder: holder.spec.id.map_or_else(String::new, |id| id.to_string()),
        name: name.clone(),
        address: holder.spec.address.clone(),
    })
}

/// Gives the node with the lowercase name `folded` an ID that no node has. It keeps its other rows.
pub(super) fn change_id(
    state: &mut State,
    index: Index,
    folded: &str,
    id: NodeId,
    touched: &mut Touched,
) {
    assert!(state.nodes.with_id(id).is_none(), "IDs are unique");
    let Some(slot) = state.nodes.rows.get(folded).cloned() else {
        return;
    };

    let mut spec = slot.row.spec.clone();
    if let Some(former) = spec.id.replace(id) {
        state.nodes.names.remove(&former);
    }
    write(state, index, Some(&slot), spec, touched);
}

/// Writes a node's row and returns its key. If the key changed, the caller moves the node's other rows.
pub(super) fn write(
    state: &mut State,
    index: Index,
    existing: Option<&NodeSlot>,
    spec: NodeSpec,
    touched: &mut Touched,
) -> Arc<NodeKey> {
    let same_home = existing.filter(|slot| slot.home.name == spec.name);
    let home = same_home.map_or_else(
        || Arc::new(NodeKey::from(spec.name.clone())),
        |slot| slot.home.clone(),
    );
    if let Some(old) = existing.filter(|slot| slot.home.folded != home.folded) {
        state.nodes.take(old, index, touched);
        // The agent reports its coordinate again under the new name.
        state.coordinates.forget(&old.home.folded, index, touched);
    }
    let same_slot = existing.filter(|slot| slot.home.folded == home.folded);
    let (own, checks) = same_slot.map_or((OwnChecks::None, index), |slot| {
        (slot.own.clone(), slot.checks)
    });
    let create_index = existing.map_or(index, |slot| slot.row.create_index);
    state.nodes.insert(
        Node {
            spec,
            create_index,
            modify_index: index,
        },
        home.clone(),
        own,
        checks,
    );
    state.nodes.note(index, &home.folded, touched);
    if same_slot.is_none() {
        touched.add(Topic::NodeChecks(home.folded.clone()));
    }
    home
}

heap_size_by_fields!(NodeSpec { name, address, tagged_addresses, meta, optional; id });
heap_size_by_fields!(Node { spec; create_index, modify_index });
