//! An in-memory cache of the newest entries, which serves almost every read.

use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use muster_model::simulation::is_at_bound;
use std::collections::VecDeque;
use std::ops::Range;

/// The cache's size in encoded bytes, or a quarter of Raft's share of memory. It keeps at least one entry of any size.
const BYTES: usize = 8 << 20;
/// The cache's size in entries.
const ENTRIES: usize = 16 << 10;

/// The newest entries in order.
#[derive(Debug)]
pub(super) struct LogTail<E> {
    /// The index of the first cached entry.
    first: u64,
    entries: VecDeque<(E, usize)>,
    bytes: usize,
    max_bytes: usize,
    charge: MemoryCharge,
}

impl<E: Clone> LogTail<E> {
    pub(super) fn new(ledger: &MemoryLedger) -> LogTail<E> {
        LogTail {
            first: 0,
            entries: VecDeque::new(),
            bytes: 0,
            max_bytes: BYTES.min(ledger.share(MemoryOwner::Raft) / 4),
            charge: ledger.charge(MemoryOwner::Raft, 0),
        }
    }

    /// Appends entry `index`. If it does not follow the last one, the cache is cleared first.
    pub(super) fn push(&mut self, index: u64, entry: E, bytes: usize) {
        if index != self.first + self.entries.len() as u64 {
            self.entries.clear();
            self.bytes = 0;
            self.first = index;
        }
        self.entries.push_back((entry, bytes));
        self.bytes += bytes;
        while self.entries.len() > 1
            && (self.bytes > self.max_bytes
                || is_at_bound("log-cache", self.entries.len(), ENTRIES + 1, 4))
        {
            self.pop_front();
        }
        self.update_charge();
    }

    fn update_charge(&mut self) {
        let slots = self.entries.len() * size_of::<(E, usize)>();
        self.charge.resize(self.bytes + slots);
    }

    /// The cached indexes.
    pub(super) fn range(&self) -> Range<u64> {
        self.first..self.first + self.entries.len() as u64
    }

    fn pop_front(&mut self) {
        if let Some((_, bytes)) = self.entries.pop_front() {
            self.bytes -= bytes;
            self.first += 1;
        }
    }

    /// Drops entry `index` and all later ones.
    pub(super) fn truncate_from(&mut self, index: u64) {
        while self.first + self.entries.len() as u64 > index
            && let Some((_, bytes)) = self.entries.pop_back()
        {
            self.bytes -= bytes;
        }
        self.update_charge();
    }

    /// Drops all entries up to `index`.
    pub(super) fn purge(&mut self, index: u64) {
        while self.first <= index && !self.entries.is_empty() {
            self.pop_front();
        }
        self.update_charge();
    }

    /// Clones the entries of `range` that fit in `bound` bytes, at least one. `None` if its first is not cached.
    pub(super) fn read(&self, range: Range<u64>, bound: usize) -> Option<Vec<E>> {
        let skip = usize::try_from(range.start.checked_sub(self.first)?).ok()?;
        if skip >= self.entries.len() {
            return None;
        }
        let wanted = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(usize::MAX);
        let mut sum = 0;
        let fits = |(_, bytes): &&(E, usize)| {
            sum += bytes;
            sum == *bytes || sum <= bound
        };
        Some(
            self.entries
                .iter()
                .skip(skip)
                .take(wanted)
                .take_while(fits)
                .map(|(entry, _)| entry.clone())
                .collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{BYTES, LogTail, MemoryLedger, MemoryOwner};

    fn tail(range: std::ops::RangeInclusive<u64>) -> LogTail<u64> {
        let mut tail = LogTail::new(&MemoryLedger::default());
        range.for_each(|index| tail.push(index, index * 10, 100));
        tail
    }

    #[test]
    fn kept_entries_are_read_and_others_are_not() {
        assert_eq!(tail(5..=9).read(6..9, 1000), Some(vec![60, 70, 80]));
        assert_eq!(tail(5..=9).read(8..20, 1000), Some(vec![80, 90]));
        assert_eq!(tail(5..=9).read(4..6, 1000), None);
        assert_eq!(tail(5..=9).read(10..11, 1000), None);
    }

    #[test]
    fn a_read_ends_at_its_bound_but_not_before_its_first_entry() {
        assert_eq!(tail(5..=9).read(5..10, 250), Some(vec![50, 60]));
        assert_eq!(tail(5..=9).read(5..10, 1), Some(vec![50]));
    }

    #[test]
    fn truncated_and_purged_entries_are_gone() {
        let mut tail = tail(5..=9);
        tail.truncate_from(8);
        tail.purge(5);
        assert_eq!(tail.read(6..10, 1000), Some(vec![60, 70]));
        assert_eq!(tail.read(5..6, 1000), None);
        tail.push(8, 1, 1);
        assert_eq!(tail.read(7..9, 1000), Some(vec![70, 1]));
        tail.truncate_from(3);
        assert_eq!(tail.read(6..10, 1000), None);
        tail.push(3, 3, 1);
        assert_eq!(tail.read(3..4, 1000), Some(vec![3]));
    }

    #[test]
    fn the_oldest_entries_go_when_the_bytes_run_out() {
        let mut tail = LogTail::new(&MemoryLedger::default());
        (1..=5u64).for_each(|index| tail.push(index, index, BYTES / 2));
        assert_eq!(tail.read(3..4, 1), None);
        assert_eq!(tail.read(4..6, usize::MAX), Some(vec![4, 5]));
        tail.push(6, 6, BYTES * 3);
        assert_eq!(tail.read(6..7, 1), Some(vec![6]));
    }

    #[test]
    fn a_small_machine_keeps_less_and_counts_it() {
        let ledger = MemoryLedger::new(Some(128 << 20));
        let mut tail = LogTail::new(&ledger);
        (1..=9u64).for_each(|index| tail.push(index, index, 400_000));
        assert_eq!(tail.range(), 8..10);
        assert!(ledger.used(MemoryOwner::Raft) >= 800_000);

        tail.purge(9);
        assert_eq!(ledger.used(MemoryOwner::Raft), 0);
    }
}
