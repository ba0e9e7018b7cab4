//! Memoization of visited configurations: by 128-bit fingerprints, or exactly.

use std::collections::BTreeSet;

/// Whether a configuration is new.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visit {
    /// Not visited before.
    New,
    /// Visited before, without success.
    Known,
    /// The table is full.
    Full,
}

/// A set of visited configurations: the placed steps and the resulting state.
pub trait Seen: Default {
    /// Inserts a configuration by its fingerprint or as a `whole`, unless the set already has `room` entries.
    fn visit(&mut self, fingerprint: u128, whole: impl FnOnce() -> Vec<u64>, room: usize) -> Visit;
}

/// Fingerprints in an open-addressed table of 16-byte cells; the fingerprint is its own hash.
///
/// A table that may not grow starts over when it fills. That is sound: a forgotten configuration is explored again.
#[derive(Debug, Default)]
pub struct Fingerprints {
    cells: Vec<u128>,
    used: usize,
    max_bytes: Option<usize>,
}

const FIRST_CELLS: usize = 64;

impl Seen for Fingerprints {
    fn visit(&mut self, fingerprint: u128, _: impl FnOnce() -> Vec<u64>, room: usize) -> Visit {
        if self.used * 2 >= self.cells.len() {
            if self.cells.len() / 2 >= room {
                return Visit::Full;
            }
            self.make_room();
        }

        let fingerprint = fingerprint.max(1);
        let cell = find(&self.cells, fingerprint);
        if self.cells[cell] == fingerprint {
            return Visit::Known;
        }
        self.cells[cell] = fingerprint;
        self.used += 1;
        Visit::New
    }
}

impl Fingerprints {
    /// The size of the table.
    pub fn bytes(&self) -> usize {
        size_of_val(&self.cells[..])
    }

    /// Stops the table from growing beyond `max_bytes`.
    pub fn limit(&mut self, max_bytes: usize) {
        self.max_bytes = Some(max_bytes);
    }

    /// Frees the table.
    pub fn forget(&mut self) {
        self.cells = Vec::new();
        self.used = 0;
    }

    fn make_room(&mut self) {
        // While it grows, the old table exists beside one of twice its size.
        if self.max_bytes.is_none_or(|max| 3 * self.bytes() <= max) {
            self.grow();
        } else if self.used * 4 >= self.cells.len() * 3 {
            self.cells.fill(0);
            self.used = 0;
        }
    }

    fn grow(&mut self) {
        let old = std::mem::take(&mut self.cells);
        self.cells = vec![0; (old.len() * 2).max(FIRST_CELLS)];
        for fingerprint in old.into_iter().filter(|f| *f != 0) {
            let cell = find(&self.cells, fingerprint);
            self.cells[cell] = fingerprint;
        }
    }
}

/// The cell that holds `fingerprint`, or the empty one where it belongs. A quarter of the cells or more are empty.
fn find(cells: &[u128], fingerprint: u128) -> usize {
    let mask = cells.len() - 1;
    let mut at = fingerprint as usize & mask;
    while cells[at] != 0 && cells[at] != fingerprint {
        at = (at + 1) & mask;
    }
    at
}

/// Stores whole configurations, so there are no collisions.
#[derive(Debug, Default)]
pub struct Exact {
    been: BTreeSet<Box<[u64]>>,
    /// How many fingerprints would fit into the same memory.
    used: usize,
}

impl Seen for Exact {
    fn visit(&mut self, _: u128, whole: impl FnOnce() -> Vec<u64>, room: usize) -> Visit {
        if self.used >= room {
            return Visit::Full;
        }
        let whole = whole();
        let size = 1 + whole.len() / 6;
        if !self.been.insert(whole.into()) {
            return Visit::Known;
        }
        self.used += size;
        Visit::New
    }
}

#[cfg(test)]
mod tests {
    use super::{Exact, Fingerprints, Seen, Visit};
    use crate::store::scatter;

    fn remembers<S: Seen>() {
        let mut seen = S::default();
        let mut visit = |n: u64| seen.visit(scatter([n, 0, 0]), || vec![n], 1_000);
        assert!((0..200).all(|n| visit(n) == Visit::New && visit(n) == Visit::Known));
        assert!((0..200).all(|n| visit(n) == Visit::Known));
        assert_eq!((200..2_000).map(visit).last(), Some(Visit::Full));
    }

    #[test]
    fn both_memories_know_where_they_have_been_until_they_are_full() {
        remembers::<Fingerprints>();
        remembers::<Exact>();
    }

    #[test]
    fn a_limited_table_forgets_instead_of_growing() {
        let mut seen = Fingerprints::default();
        seen.limit(10_000);

        for n in 0..5_000 {
            let mut visit = || seen.visit(scatter([n, 0, 0]), Vec::new, usize::MAX);
            assert_eq!(visit(), Visit::New);
            assert_ne!(visit(), Visit::Full);
        }
        assert_eq!(seen.bytes(), 4_096);
    }
}
