//! The catalog's service instances.

mod row;

pub(crate) use row::{InstanceLabel, SharedService};
pub use row::{Service, TaggedAddress};

use super::IndexMarks;
use super::addresses::AddressIndex;
use super::checks::{Check, CheckTable, OwnChecks};
use super::invariants::count_names;
use super::node_key::folded;
use super::order::{Ordered, RowKey, RowOrder};
use super::recent_changes::{ChangedPlace, RecentChanges};
use super::removed_names::RemovedNames;
use imbl::OrdMap;
use muster_model::{Index, Table, Topic, Touched};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The service instances of the catalog. Service names are case-insensitive, as in Consul.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Services {
    rows: Ordered<ByNodeAndId>,
    by_name: Ordered<ByName>,
    /// Instances that have their own address, as node and ID.
    by_address: AddressIndex<(Arc<str>, Arc<str>)>,
    pub(super) names: OrdMap<Arc<str>, NameSummary>,
    /// Services whose last instance was removed.
    pub(super) gone: RemovedNames,
    /// Index of the last change to any row.
    pub(super) index: Index,
    /// Index of the last change to the list of names and tags.
    pub(super) listed: Index,
}

/// Summary of a service that has instances.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct NameSummary {
    pub(super) instances: u64,
    /// The last change of its instances, their nodes or the checks of either.
    pub(super) health: Index,
    /// The last change of its instances or their nodes.
    pub(super) rows: Index,
    /// The last change of its instances' own checks.
    pub(super) checks: Index,
    pub(super) recent: RecentChanges,
}

/// A lowercase node name, and an instance ID or `None` for all instances on the node.
pub(super) type InstancePlace<'a> = (&'a Arc<str>, Option<&'a str>);

impl NameSummary {
    fn note(&mut self, index: Index, (node, id): InstancePlace<'_>) {
        self.recent
            .note(self.instances as usize, self.health, index, node, id);
        self.health = index;
    }
}

/// By node and id.
#[derive(Debug)]
struct ByNodeAndId;

impl RowOrder for ByNodeAndId {
    type Row = Arc<Service>;
    fn key(row: &Arc<Service>) -> RowKey<'_> {
        (&row.home.folded, &row.id, "")
    }
}

/// An entry of the by-service index: an instance with its own checks.
#[derive(Debug, Clone, PartialEq)]
struct IndexedInstance {
    row: Arc<Service>,
    own: OwnChecks,
}

/// By name, node and id.
#[derive(Debug)]
struct ByName;

impl RowOrder for ByName {
    type Row = IndexedInstance;
    fn key(seat: &IndexedInstance) -> RowKey<'_> {
        key_by_name(&seat.row)
    }
}

fn key_by_name(row: &Service) -> RowKey<'_> {
    (row.folded_name(), &row.home.folded, &row.id)
}

fn place(row: &Service) -> (Arc<str>, Arc<str>) {
    (row.home.folded.clone(), row.id.clone())
}

impl Services {
    /// Looks up an instance by lowercase node name and ID.
    pub fn at(&self, folded: &str, id: &str) -> Option<&Arc<Service>> {
        self.rows.get((folded, id, ""))
    }

    /// The instances on the node with lowercase name `folded`, ordered by ID.
    pub fn on<'a>(&'a self, folded: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
        self.rows
            .from((folded, "", ""))
            .take_while(move |row| *row.home.folded == *folded)
    }

    /// The instances of a service, by node and id.
    pub fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Arc<Service>> {
        self.named_with_checks(name, None).map(|(row, _)| row)
    }

    /// The instances of a service with their own checks, by node and id: all of them, or those at `place`.
    pub fn named_with_checks<'a>(
        &'a self,
        name: &'a str,
        place: Option<&'a ChangedPlace>,
    ) -> impl Iterator<Item = (&'a Arc<Service>, &'a [Arc<Check>])> {
        let (name, node, id) = (
            folded(name),
            place.map(|place| &*place.node),
            place.and_then(|place| place.id.as_deref()),
        );
        let from = self
            .by_name
            .from((&name, node.unwrap_or(""), id.unwrap_or("")));
        from.map(|seat| (&seat.row, seat.own.as_slice()))
            .take_while(move |(row, _)| {
                **row.folded_name() == *name
                    && node.is_none_or(|node| row.folded_node() == node)
                    && id.is_none_or(|id| row.id() == id)
            })
    }

    /// The change log of a large service.
    pub(super) fn recent_changes(&self, name: &str) -> RecentChanges {
        self.names
            .get(&*folded(name))
            .map(|name| name.recent.clone())
            .unwrap_or_default()
    }

    /// All instances, by node and id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.rows.iter()
    }

    /// The first instance, by node and ID, whose own address is `address`.
    pub fn at_address(&self, address: IpAddr) -> Option<&Arc<Service>> {
        self.all_at_address(address).next()
    }

    /// All instances whose own address is `address`, ordered by node and ID.
    pub fn all_at_address(&self, address: IpAddr) -> impl Iterator<Item = &Arc<Service>> {
        self.by_address
            .at(address)
            .filter_map(|(node, id)| self.at(node, id))
    }

    /// Number of instances.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.rows.len() == 0
    }

    /// The names that have instances, in lower case.
    pub fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.names.keys()
    }

    /// How many instances a service has.
    pub fn count(&self, name: &str) -> u64 {
        self.names
            .get(&*folded(name))
            .map_or(0, |name| name.instances)
    }

    /// Index of the last change to any row.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Index marks for a health read of a service. A missing service reports the index at which any service was last
    /// removed.
    pub fn marks_of_health(&self, name: &str) -> IndexMarks {
        self.names.get(&*folded(name)).map_or_else(
            || self.marks_of_none(name),
            |name| IndexMarks::at(name.health),
        )
    }

    /// How many instances a service has.
    pub fn count_named(&self, name: &str) -> usize {
        self.names
            .get(&*folded(name))
            .map_or(0, |name| name.instances as usize)
    }

    /// Index marks for a read of a service's instances without checks. The reported index is that of the health read.
    pub fn marks_of_rows(&self, name: &str) -> IndexMarks {
        self.names.get(&*folded(name)).map_or_else(
            || self.marks_of_none(name),
            |name| IndexMarks {
                index: name.health,
                changed: name.rows,
            },
        )
    }

    /// Index marks for a read of the checks of a service's instances.
    pub fn marks_of_checks(&self, name: &str) -> IndexMarks {
        self.names.get(&*folded(name)).map_or_else(
            || self.marks_of_none(name),
            |name| IndexMarks {
                index: name.health,
                changed: name.checks,
            },
        )
    }

    fn marks_of_none(&self, name: &str) -> IndexMarks {
        let index = if self.gone.last() > 0 {
            self.gone.last()
        } else {
            self.index
        };
        IndexMarks {
            index,
            changed: self.gone.at(&folded(name)),
        }
    }

    /// Index marks for the list of service names and tags.
    pub fn marks_of_list(&self) -> IndexMarks {
        IndexMarks {
            index: self.index,
            changed: self.listed,
        }
    }

    /// The lowercase names of the services on the node with lowercase name `folded`.
    pub(super) fn names_on(&self, folded: &str) -> BTreeSet<Arc<str>> {
        self.on(folded)
            .map(|row| row.folded_name().clone())
            .collect()
    }

    /// [`at`](Self::at) for instances that mostly follow each other.
    pub(super) fn cursor<'a>(&'a self) -> impl FnMut(&str, &str) -> Option<&'a Arc<Service>> {
        let mut find = self.rows.cursor();
        move |folded, id| find((folded, id, ""))
    }

    /// Loads a snapshot row, and returns whether it is in order. It is found by its name only after
    /// [`set_own`](Self::set_own) or [`index_by_name`](Self::index_by_name).
    pub(super) fn append(&mut self, row: Arc<Service>) -> bool {
        self.by_address.put(row.lan_addresses(), place(&row));
        self.count_in(row.folded_name());
        self.rows.append(row)
    }

    /// Indexes all instances by name, with their checks. Inserting in that order keeps the tree's path cached.
    pub(super) fn index_by_name(&mut self, checks: &CheckTable) {
        let mut checks = checks
            .by_owner()
            .filter(|check| !check.service_id().is_empty())
            .peekable();
        let mut named: BTreeMap<&str, Vec<IndexedInstance>> = BTreeMap::new();
        for row in self.rows.iter() {
            let own = std::iter::from_fn(|| {
                checks.next_if(|check| check.home == row.home && check.service_id() == row.id())
            });
            named
                .entry(row.folded_name())
                .or_default()
                .push(IndexedInstance {
                    row: row.clone(),
                    own: own.cloned().collect(),
                });
        }
        named
            .into_values()
            .flatten()
            .for_each(|instance| drop(self.by_name.put(instance)));
    }

    /// Inserts an instance, or replaces one with the same service name, and updates the counts. The caller updates the
    /// marks.
    pub(super) fn put(&mut self, row: Arc<Service>) {
        let name = row.folded_name().clone();
        let seat = self.by_name.get(key_by_name(&row));
        let (known, own) = (
            seat.is_some(),
            seat.map(|seat| seat.own.clone()).unwrap_or_default(),
        );
        self.by_name.put(IndexedInstance {
            row: row.clone(),
            own,
        });
        if let Some(old) = self.rows.put(row.clone()) {
            self.by_address.take(old.lan_addresses(), place(&old));
        }
        self.by_address.put(row.lan_addresses(), place(&row));
        if !known {
            self.count_in(&name);
        }
    }

    /// Counts a new instance of the lowercase `name`.
    fn count_in(&mut self, name: &Arc<str>) {
        self.gone.returned(name);
        match self.names.get_mut(name) {
            Some(known) => known.instances += 1,
            None => drop(self.names.insert(
                name.clone(),
                NameSummary {
                    instances: 1,
                    ..NameSummary::default()
                },
            )),
        }
    }

    /// Sets the checks stored with an instance, if it exists.
    pub(super) fn set_own(&mut self, folded: &str, id: &str, own: OwnChecks) {
        if let Some(row) = self.at(folded, id).cloned() {
            self.by_name.put(IndexedInstance { row, own });
        }
    }

    /// Removes an instance, and its service if it was the last.
    pub(super) fn take(&mut self, row: &Arc<Service>, index: Index) {
        self.rows.remove(ByNodeAndId::key(row));
        self.by_address.take(row.lan_addresses(), place(row));
        self.by_name.remove(key_by_name(row));
        let Some(name) = self.names.get_mut(row.folded_name()) else {
            return;
        };
        name.instances -= 1;
        if name.instances == 0 {
            self.names.remove(row.folded_name());
            self.gone.note(row.folded_name(), index);
        }
    }

    /// Records a change to an instance of the lowercase `name`, or to its node.
    pub(super) fn note_rows(
        &mut self,
        name: &Arc<str>,
        place: InstancePlace<'_>,
        index: Index,
        touched: &mut Touched,
    ) {
        if let Some(name) = self.names.get_mut(name) {
            // A newly added service does not inherit the marks of an earlier one with its name.
            name.checks = if name.rows == 0 { index } else { name.checks };
            name.rows = index;
            name.note(index, place);
        }
        touched.add(Topic::Service(name.clone()));
        touched.add(Topic::ServiceHealth(name.clone()));
    }

    /// Records a change to checks that affect the instances of the lowercase `name`.
    pub(super) fn note_health(
        &mut self,
        name: &Arc<str>,
        place: InstancePlace<'_>,
        index: Index,
        whose: CheckOwner,
        touched: &mut Touched,
    ) {
        if let Some(name) = self.names.get_mut(name) {
            name.note(index, place);
            match whose {
                CheckOwner::Instance => name.checks = index,
                CheckOwner::Node => {}
            }
        }
        touched.add(Topic::ServiceHealth(name.clone()));
    }

    /// Asserts that each instance is in both indexes once, with its own checks, and is counted under its service.
    pub(super) fn check_invariants(&self, checks: &CheckTable) {
        assert_eq!(
            self.rows.len(),
            self.by_name.len(),
            "both orders hold the same instances"
        );
        for row in self.rows.iter() {
            let seat = self
                .by_name
                .get(key_by_name(row))
                .expect("an instance is found by its service's name");
            assert!(
                seat.row == *row,
                "both orders hold the same row of instance {}",
                row.id()
            );
            let own = checks.of(&row.home.folded, row.id());
            assert!(
                seat.own.as_slice().iter().eq(own),
                "instance {} stands beside its own checks",
                row.id()
            );
        }
        let counted = self
            .names
            .iter()
            .map(|(name, known)| (name, known.instances))
            .collect();
        assert_eq!(
            count_names(self.rows.iter().map(|row| row.folded_name())),
            counted,
            "names count their instances"
        );
    }

    /// Records a row change. `listed` is whether the list of names and tags may have changed.
    pub(super) fn note_table(&mut self, index: Index, listed: bool, touched: &mut Touched) {
        self.index = index;
        touched.add(Topic::Table(Table::Services));
        if listed {
            self.listed = index;
            touched.add(Topic::Table(Table::ServiceNames));
        }
    }
}

/// The level at which a check is registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CheckOwner {
    /// The check belongs to an instance of the service.
    Instance,
    /// The check belongs to the node, so it affects every instance there.
    Node,
}
