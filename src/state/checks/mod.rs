//! The catalog's node and service health checks.

mod history;
mod masked;
mod own;
mod row;
mod spec;

pub(super) use history::StoredHistory;
pub use history::{CheckHistories, StatusChange};
pub(crate) use own::OwnChecks;
pub use row::Check;
pub(crate) use row::CheckShape;
pub use spec::{CheckSpec, SERF_HEALTH};

use super::node_key::fold;
use super::order::{Ordered, RowKey, RowOrder};
use muster_model::{CatalogStatus, Index};
use std::sync::Arc;

/// The checks of the catalog.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CheckTable {
    rows: Ordered<ById>,
    by_owner: Ordered<ByOwner>,
    /// Non-passing checks: usually few, and often queried.
    failing: Ordered<ById>,
    /// [Masked](Check::masked) copies of the checks whose definitions hold secrets. All results point to these.
    masked: Ordered<ByOwningService>,
    /// Index of the last change to any row.
    pub(super) index: Index,
}

/// By node and id.
#[derive(Debug)]
struct ById;

impl RowOrder for ById {
    type Row = Arc<Check>;
    fn key(row: &Arc<Check>) -> RowKey<'_> {
        (&row.home.folded, &row.id, "")
    }
}

/// By node, instance (none first) and id.
#[derive(Debug)]
struct ByOwner;

impl RowOrder for ByOwner {
    type Row = Arc<Check>;
    fn key(row: &Arc<Check>) -> RowKey<'_> {
        (&row.home.folded, row.service_id(), &row.id)
    }
}

/// By service (none first), node and id.
#[derive(Debug)]
struct ByOwningService;

impl RowOrder for ByOwningService {
    type Row = Arc<Check>;
    fn key(row: &Arc<Check>) -> RowKey<'_> {
        row.place_by_service()
    }
}

impl CheckTable {
    /// Looks up a check by node name (case-insensitive) and ID.
    pub fn get(&self, node: &str, id: &str) -> Option<&Arc<Check>> {
        self.at(&fold(node), id)
    }

    /// Looks up a check by lowercase node name and ID.
    pub fn at(&self, folded: &str, id: &str) -> Option<&Arc<Check>> {
        self.rows.get((folded, id, ""))
    }

    /// All checks on the node with lowercase name `folded`, ordered by ID.
    pub fn on<'a>(&'a self, folded: &'a str) -> impl Iterator<Item = &'a Arc<Check>> {
        self.rows
            .from((folded, "", ""))
            .take_while(move |row| *row.home.folded == *folded)
    }

    /// The checks of one instance, or of the node itself if `service_id` is empty, ordered by ID. `folded` is the
    /// lowercase node name.
    pub fn of<'a>(
        &'a self,
        folded: &'a str,
        service_id: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Check>> {
        let from = self.by_owner.from((folded, service_id, ""));
        from.take_while(move |row| *row.home.folded == *folded && row.service_id() == service_id)
    }

    /// All checks, by node and id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.rows.iter()
    }

    /// The checks with this status, ordered by node and ID.
    pub fn standing<'a>(
        &'a self,
        status: &'a CatalogStatus,
    ) -> impl Iterator<Item = &'a Arc<Check>> {
        let (passing, failing) = match status.is_passing() {
            true => (Some(self.rows.iter()), None),
            false => (None, Some(self.failing.iter())),
        };
        let all = passing
            .into_iter()
            .flatten()
            .chain(failing.into_iter().flatten());
        all.filter(move |row| row.status() == status)
    }

    /// The checks that are not passing, ordered by node and ID.
    pub fn failing(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.failing.iter()
    }

    /// The [masked](Check::masked) copy of a row of this table. `None` if its definition holds no secret.
    pub fn masked(&self, row: &Check) -> Option<&Arc<Check>> {
        if row.definition().is_empty() {
            return None;
        }
        self.masked.get(row.place_by_service())
    }

    /// Whether the definition of any check holds a secret.
    pub fn has_secrets(&self) -> bool {
        self.masked.len() > 0
    }

    /// The same for the checks of the service with lowercase name `folded`. The empty name stands for those of nodes.
    pub fn has_secrets_of_service(&self, folded: &str) -> bool {
        let first = self.masked.from((folded, "", "")).next();
        first.is_some_and(|row| row.place_by_service().0 == folded)
    }

    /// The same for the own checks of the node with lowercase name `folded`.
    pub fn has_secrets_of_node(&self, folded: &str) -> bool {
        let first = self.masked.from(("", folded, "")).next();
        first.is_some_and(|row| row.service_id().is_empty() && row.folded_node() == folded)
    }

    /// Number of checks.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.rows.len() == 0
    }

    /// Index of the last change to any row.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Asserts that all indexes hold the same checks, and that `failing` has the non-passing ones.
    pub(super) fn check_invariants(&self) {
        assert!(
            self.rows.len() == self.by_owner.len(),
            "both orders hold the same checks"
        );
        for row in self.rows.iter() {
            assert_eq!(
                self.by_owner.get(ByOwner::key(row)),
                Some(row),
                "check {} is found by what it belongs to",
                row.id()
            );
            let failing = self.failing.get(ById::key(row));
            assert_eq!(
                failing,
                Some(row).filter(|row| !row.status().is_passing()),
                "check {} is among the failing if it is",
                row.id()
            );
        }
        assert!(
            self.failing
                .iter()
                .all(|row| self.rows.get(ById::key(row)) == Some(row)),
            "no failing check is left of one that is gone"
        );

        let mut masked = 0;
        for row in self.rows.iter() {
            let copy = self.masked(row).map(|copy| &**copy);
            assert_eq!(copy, row.masked().as_ref(), "a masked copy is current");
            masked += usize::from(copy.is_some());
        }
        assert_eq!(masked, self.masked.len(), "a masked copy has its check");
    }

    /// All checks, by node, instance (none first) and ID.
    pub(super) fn by_owner(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.by_owner.iter()
    }

    /// Loads a snapshot row. Returns whether it is in order.
    pub(super) fn append(&mut self, row: Arc<Check>) -> bool {
        if !row.status().is_passing() {
            self.failing.put(row.clone());
        }
        self.put_masked(&row);
        self.by_owner.put(row.clone());
        self.rows.append(row)
    }

    /// Inserts a row, replacing one with the same ID and owner. One with another owner must be removed first.
    pub(super) fn put(&mut self, row: Arc<Check>) {
        if row.status().is_passing() {
            self.failing.remove(ById::key(&row));
        } else {
            self.failing.put(row.clone());
        }
        self.by_owner.put(row.clone());

        // Its service may have had another name.
        if let Some(old) = self.rows.put(row.clone()) {
            self.take_masked(&old);
        }
        self.put_masked(&row);
    }

    fn put_masked(&mut self, row: &Check) {
        if let Some(masked) = row.masked() {
            self.masked.put(Arc::new(masked));
        }
    }

    fn take_masked(&mut self, row: &Check) {
        if !row.definition().is_empty() {
            self.masked.remove(row.place_by_service());
        }
    }

    pub(super) fn take(&mut self, row: &Arc<Check>) {
        self.failing.remove(ById::key(row));
        self.by_owner.remove(ByOwner::key(row));
        if let Some(old) = self.rows.remove(ById::key(row)) {
            self.take_masked(&old);
        }
    }
}
