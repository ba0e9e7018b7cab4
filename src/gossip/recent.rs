//! Deduplicates recent events and queries by Lamport time. Anything older than the buffer is rejected.

use super::lamport::MAX_LAMPORT;
use std::collections::BTreeMap;

/// Buffer size (Serf's event buffer). When full, the oldest entry is evicted and the floor rises to its time.
pub(super) const MAX_RECENT: usize = 512;

/// Lamport time, then the ID as a tie-breaker.
pub(super) type EventTime = (u64, u128);

/// The newest [`MAX_RECENT`] events or queries.
#[derive(Debug)]
pub(super) struct RecentEvents<T> {
    held: BTreeMap<EventTime, T>,
    floor: u64,
}

impl<T> RecentEvents<T> {
    /// An empty buffer that rejects times up to and including `floor`.
    pub fn above(floor: u64) -> RecentEvents<T> {
        RecentEvents {
            held: BTreeMap::new(),
            floor: floor.min(MAX_LAMPORT),
        }
    }

    /// Times up to and including this one are rejected.
    pub fn floor(&self) -> u64 {
        self.floor
    }

    /// Rejects times up to and including `floor` from now on.
    pub fn raise_floor(&mut self, floor: u64) {
        self.floor = self.floor.max(floor.min(MAX_LAMPORT));
    }

    /// Whether this entry is unseen and above the floor.
    pub fn lacks(&self, place: EventTime) -> bool {
        place.0 > self.floor && place.0 <= MAX_LAMPORT && !self.held.contains_key(&place)
    }

    /// Inserts an entry unless it is a duplicate or too old. Returns whether it was inserted.
    pub fn take(&mut self, place: EventTime, what: T) -> bool {
        if !self.lacks(place) {
            return false;
        }
        self.held.insert(place, what);
        if self.held.len() > MAX_RECENT
            && let Some(((oldest, _), _)) = self.held.pop_first()
        {
            self.raise_floor(oldest);
        }
        true
    }

    /// All entries, in Lamport order.
    pub fn iter(&self) -> impl Iterator<Item = (&EventTime, &T)> {
        self.held.iter()
    }

    /// The entries with Lamport time `at`.
    pub fn of_time(&self, at: u64) -> impl Iterator<Item = (&EventTime, &T)> {
        self.held.range((at, 0)..=(at, u128::MAX))
    }

    pub fn check_invariants(&self) {
        assert!(
            self.held.len() <= MAX_RECENT,
            "what is remembered is bounded"
        );
        assert!(self.floor <= MAX_LAMPORT, "the floor is a time");
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_RECENT, RecentEvents};
    use proptest::prelude::{any, prop_assert, proptest};
    use std::collections::BTreeSet;

    #[test]
    fn what_is_older_than_all_that_is_remembered_is_not_taken() {
        let mut recent = RecentEvents::above(0);
        assert!((1..=MAX_RECENT as u64).all(|at| recent.take((at + 10, 0), ())));
        assert!(
            recent.take((5, 0), ()),
            "there is no floor yet, but it is the first to go"
        );
        assert!(!recent.take((5, 1), ()) && !recent.take((5, 0), ()));
        assert!(recent.take((6, 0), ()));
    }

    proptest! {
        #[test]
        fn nothing_is_taken_twice_however_much_comes_between(places in proptest::collection::vec((1..2000u64, 0..3u128), 0..3000), floors in proptest::collection::vec(any::<u16>(), 0..3)) {
            let (mut recent, mut taken) = (RecentEvents::above(0), BTreeSet::new());
            for (n, place) in places.into_iter().enumerate() {
                if n % 997 == 0 && let Some(floor) = floors.get(n / 997) {
                    recent.raise_floor(u64::from(*floor) % 500);
                }
                if recent.take(place, ()) {
                    prop_assert!(taken.insert(place), "{place:?} twice");
                }
                recent.check_invariants();
            }
        }
    }
}
