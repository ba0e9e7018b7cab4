//! Tombstones for catalog names, which give blocking queries on a missing name an index.

use imbl::{OrdMap, OrdSet};
use muster_model::Index;
use std::sync::Arc;

/// Number of removed names tracked. Of older ones only the highest index is kept.
/// With one index for all of them, as in Consul, every removal would wake the queries on all missing names.
pub(super) const REMEMBERED: usize = 4096;

/// The removal indexes of the last [`REMEMBERED`] names removed from a table. A blocking query on an evicted name wakes
/// up spuriously once.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct RemovedNames {
    by_name: OrdMap<Arc<str>, Index>,
    by_age: OrdSet<(Index, Arc<str>)>,
    /// The highest index among evicted names.
    forgotten: Index,
    /// Index of the last removal.
    last: Index,
}

impl RemovedNames {
    /// The removal index of the missing `name`. If it is not tracked, an upper bound, which is 0 if nothing was
    /// evicted.
    pub(super) fn at(&self, name: &str) -> Index {
        self.by_name.get(name).copied().unwrap_or(self.forgotten)
    }

    /// Index of the last removal, or 0.
    pub(super) fn last(&self) -> Index {
        self.last
    }

    /// Records the removal of `name`.
    pub(super) fn note(&mut self, name: &Arc<str>, index: Index) {
        self.returned(name);
        self.by_name.insert(name.clone(), index);
        self.by_age.insert((index, name.clone()));
        self.last = index;
        if self.by_name.len() > REMEMBERED
            && let Some((index, name)) = self.by_age.remove_min()
        {
            self.by_name.remove(&name);
            self.forgotten = index;
        }
    }

    /// Drops the tombstone of a name that exists again.
    pub(super) fn returned(&mut self, name: &Arc<str>) {
        if let Some(index) = self.by_name.remove(name) {
            self.by_age.remove(&(index, name.clone()));
        }
    }

    /// The tracked names, oldest first, for a snapshot.
    pub(super) fn iter(&self) -> impl Iterator<Item = &(Index, Arc<str>)> {
        self.by_age.iter()
    }

    /// The highest evicted index and the last removal index, for a snapshot.
    pub(super) fn marks(&self) -> (Index, Index) {
        (self.forgotten, self.last)
    }

    /// Loads one name from a snapshot. Returns whether it is in order.
    pub(super) fn restore(&mut self, name: Arc<str>, index: Index) -> bool {
        let ascends = self
            .by_age
            .get_max()
            .is_none_or(|last| *last < (index, name.clone()));
        let new = self.by_name.insert(name.clone(), index).is_none();
        self.by_age.insert((index, name));
        self.last = self.last.max(index);
        ascends && new && self.by_name.len() <= REMEMBERED
    }

    /// Loads the result of `marks` from a snapshot.
    pub(super) fn restore_marks(&mut self, (forgotten, last): (Index, Index)) {
        (self.forgotten, self.last) = (forgotten, last);
    }
}

#[cfg(test)]
mod tests {
    use super::{REMEMBERED, RemovedNames};

    #[test]
    fn a_name_forgotten_is_told_as_the_latest_that_was() {
        let mut departed = RemovedNames::default();
        assert_eq!((departed.at("a"), departed.last()), (0, 0));
        for index in 1..=REMEMBERED as u64 + 2 {
            departed.note(&format!("name-{index}").into(), index);
        }
        assert_eq!(
            (
                departed.at("name-1"),
                departed.at("name-2"),
                departed.at("never")
            ),
            (2, 2, 2)
        );
        assert_eq!(
            (departed.at("name-3"), departed.last()),
            (3, REMEMBERED as u64 + 2)
        );
        assert_eq!(departed.iter().count(), REMEMBERED);
    }

    #[test]
    fn a_name_that_came_back_takes_no_room() {
        let mut departed = RemovedNames::default();
        departed.note(&"a".into(), 5);
        departed.note(&"a".into(), 7);
        assert_eq!((departed.at("a"), departed.iter().count()), (7, 1));
        departed.returned(&"a".into());
        assert_eq!(
            (departed.at("a"), departed.iter().count(), departed.last()),
            (0, 0, 7)
        );
    }
}
