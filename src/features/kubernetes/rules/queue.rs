//! The order in which rows are compared with the catalog's.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Instance IDs, each at most once.
#[derive(Debug, Default)]
pub(super) struct RowQueue {
    by_place: BTreeMap<i64, Arc<str>>,
    places: BTreeMap<Arc<str>, i64>,
}

impl RowQueue {
    /// An ID that is queued keeps its place.
    pub(super) fn push_back(&mut self, id: Arc<str>) {
        if !self.places.contains_key(&id) {
            let last = self.by_place.last_key_value();
            self.insert(last.map_or(0, |(place, _)| place + 1), id);
        }
    }

    /// An ID that is queued moves.
    pub(super) fn push_front(&mut self, id: Arc<str>) {
        let first = self.by_place.first_key_value();
        self.insert(first.map_or(0, |(place, _)| place - 1), id);
    }

    fn insert(&mut self, place: i64, id: Arc<str>) {
        if let Some(former) = self.places.insert(id.clone(), place) {
            self.by_place.remove(&former);
        }
        self.by_place.insert(place, id);
    }

    pub(super) fn front(&self) -> Option<&Arc<str>> {
        self.by_place.values().next()
    }

    pub(super) fn pop_front(&mut self) {
        if let Some((_, id)) = self.by_place.pop_first() {
            self.places.remove(&id);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// In alphabetical order.
    pub(super) fn ids(&self) -> impl Iterator<Item = &Arc<str>> {
        self.places.keys()
    }

    pub(super) fn check_invariants(&self) {
        assert_eq!(self.by_place.len(), self.places.len());
    }
}
