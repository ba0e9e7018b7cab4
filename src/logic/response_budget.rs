//! The memory budget of the large responses that an agent is still sending.
//!
//! A list that is sent in pages takes its buffers and its row pointers, which are known when it is opened. It also pins
//! the values that the state replaces meanwhile, which grows without its doing. So a list is *refused* if the former do
//! not fit, and *cut off* if the latter no longer do. One reader may take half of the budget, and the documents that
//! readers share a quarter.

use muster_model::Instant;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The budget is the agent's memory limit divided by this.
const MEMORY_SHARE: u64 = 8;
const MIN_BYTES: u64 = 8 << 20;
const BYTES_WITHOUT_LIMIT: u64 = 1 << 30;

/// Why a list was cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CutOffCause {
    #[error("its reader has stalled")]
    Stalled,
    #[error("too many of its values were replaced while it was being read")]
    PinsTooMuch,
}

/// The open lists, each with its content `T`.
#[derive(Debug)]
pub struct ResponseBudget<T> {
    max_bytes: u64,
    document_bytes: u64,
    lists: BTreeMap<u128, BudgetedList<T>>,
}

#[derive(Debug)]
struct BudgetedList<T> {
    reader: IpAddr,
    bytes: u64,
    /// What it pinned when that was first measured. Rows from another server were never in the state.
    first_pinned: Option<u64>,
    /// What it has pinned since.
    growth: u64,
    stalls_at: Instant,
    content: T,
}

impl<T> ResponseBudget<T> {
    pub fn new(memory_limit: Option<u64>) -> ResponseBudget<T> {
        let max_bytes = memory_limit.map_or(BYTES_WITHOUT_LIMIT, |bytes| bytes / MEMORY_SHARE);
        ResponseBudget {
            max_bytes: max_bytes.max(MIN_BYTES),
            document_bytes: 0,
            lists: BTreeMap::new(),
        }
    }

    pub fn max_bytes(&self) -> u64 {
        self.max_bytes
    }

    pub fn used_bytes(&self) -> u64 {
        self.document_bytes + self.bytes_of(|_| true)
    }

    pub fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }

    /// The share of all documents together.
    pub fn max_document_bytes(&self) -> u64 {
        self.max_bytes / 4
    }

    /// Makes room for a shared document, if there is any.
    pub fn reserve_document(&mut self, bytes: u64) -> bool {
        let fits = self.document_bytes + bytes <= self.max_document_bytes()
            && self.used_bytes() + bytes <= self.max_bytes;
        if fits {
            self.document_bytes += bytes;
        }
        fits
    }

    /// Corrects a reservation, or ends it with a size of 0.
    pub fn resize_document(&mut self, before: u64, after: u64) {
        self.document_bytes = self.document_bytes - before + after;
    }

    /// Opens a list, or returns its content. One that exceeds a reader's share counts as that share, so that a list of
    /// any size can be read.
    pub fn open(
        &mut self,
        id: u128,
        reader: IpAddr,
        bytes: u64,
        stalls_at: Instant,
        content: T,
    ) -> Result<(), T> {
        let bytes = bytes.min(self.share());
        let of_reader = self.bytes_of(|list| list.reader == reader);
        if of_reader + bytes > self.share() || self.used_bytes() + bytes > self.max_bytes {
            return Err(content);
        }

        let list = BudgetedList {
            reader,
            bytes,
            first_pinned: None,
            growth: 0,
            stalls_at,
            content,
        };
        self.lists.insert(id, list);
        Ok(())
    }

    /// Records that its reader wants more. `None` if the list is no longer open.
    pub fn read(&mut self, id: u128, stalls_at: Instant) -> Option<&T> {
        let list = self.lists.get_mut(&id)?;
        list.stalls_at = stalls_at;
        Some(&list.content)
    }

    pub fn close(&mut self, id: u128) -> Option<T> {
        Some(self.lists.remove(&id)?.content)
    }

    /// Removes the lists that must be cut off. `pinned_by` measures the bytes that only a list keeps in memory.
    pub fn sweep(
        &mut self,
        now: Instant,
        pinned_by: impl Fn(&T) -> u64,
    ) -> Vec<(IpAddr, CutOffCause, T)> {
        let stalled = self.lists.extract_if(.., |_, list| list.stalls_at <= now);
        let mut cut: Vec<_> = stalled
            .map(|(_, list)| (list.reader, CutOffCause::Stalled, list.content))
            .collect();

        let share = self.share();
        for list in self.lists.values_mut() {
            let pinned = pinned_by(&list.content);
            if list.first_pinned.is_none() {
                list.bytes = share.min(list.bytes + pinned);
            }
            list.growth = pinned.saturating_sub(*list.first_pinned.get_or_insert(pinned));
        }

        while let Some(id) = self.worst_offender() {
            let list = self.lists.remove(&id).expect("it was just found");
            cut.push((list.reader, CutOffCause::PinsTooMuch, list.content));
        }
        cut
    }

    /// The list that has grown the most, among those that exceed a limit.
    fn worst_offender(&self) -> Option<u128> {
        let mut by_reader: BTreeMap<IpAddr, u64> = BTreeMap::new();
        for list in self.lists.values() {
            *by_reader.entry(list.reader).or_default() += list.bytes + list.growth;
        }
        let is_full = self.used_bytes() > self.max_bytes;

        let offenders = self.lists.iter().filter(|(_, list)| {
            list.growth > 0 && (is_full || by_reader[&list.reader] > self.share())
        });
        offenders
            .max_by_key(|(_, list)| list.growth)
            .map(|(id, _)| *id)
    }

    fn share(&self) -> u64 {
        self.max_bytes / 2
    }

    fn bytes_of(&self, counts: impl Fn(&BudgetedList<T>) -> bool) -> u64 {
        let lists = self.lists.values().filter(|list| counts(list));
        lists.map(|list| list.bytes + list.growth).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const MIB: u64 = 1 << 20;

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    /// Of 100 MiB.
    fn budget() -> ResponseBudget<u128> {
        ResponseBudget::new(Some(800 * MIB))
    }

    fn open(budget: &mut ResponseBudget<u128>, id: u128, reader: u8, mebibytes: u64) -> bool {
        let reader = IpAddr::from([10, 0, 0, reader]);
        budget.open(id, reader, mebibytes * MIB, at(60), id).is_ok()
    }

    fn swept(budget: &mut ResponseBudget<u128>, seconds: u64, pinned: &[u64]) -> Vec<u128> {
        let cut = budget.sweep(at(seconds), |id| pinned[*id as usize] * MIB);
        cut.into_iter().map(|(.., id)| id).collect()
    }

    #[test]
    fn no_reader_takes_the_whole_budget_however_large_its_list() {
        let mut budget = budget();
        assert!(open(&mut budget, 0, 1, 1_000));
        assert!(!open(&mut budget, 1, 1, 1));

        assert!(budget.reserve_document(20 * MIB) && !budget.reserve_document(6 * MIB));
        assert!(open(&mut budget, 1, 2, 30) && !open(&mut budget, 2, 3, 1));

        budget.resize_document(20 * MIB, 0);
        assert!(open(&mut budget, 2, 3, 1));
        assert_eq!(budget.close(0), Some(0));
        assert_eq!(budget.used_bytes(), 31 * MIB);
    }

    #[test]
    fn only_a_reader_that_takes_no_page_stalls() {
        let mut budget = budget();
        assert!(open(&mut budget, 0, 1, 1) && open(&mut budget, 1, 1, 1));
        assert!(budget.read(1, at(90)).is_some());

        assert!(swept(&mut budget, 59, &[0, 0]).is_empty());
        assert_eq!(swept(&mut budget, 60, &[0, 0]), [0]);
        assert!(budget.read(0, at(120)).is_none());
    }

    #[test]
    fn the_list_that_pins_the_most_is_cut_off_at_its_readers_share_or_the_total() {
        let mut budget = budget();
        for (id, reader) in [(0, 1), (1, 1), (2, 2), (3, 3)] {
            assert!(open(&mut budget, id, reader, 1));
        }
        assert!(swept(&mut budget, 1, &[0; 4]).is_empty());

        assert_eq!(swept(&mut budget, 2, &[30, 20, 40, 0]), [0]);
        assert_eq!(swept(&mut budget, 3, &[0, 20, 45, 40]), [2]);
    }

    #[test]
    fn rows_from_another_server_count_but_are_not_cut_off() {
        let mut budget = budget();
        assert!(open(&mut budget, 0, 1, 1));

        assert!(swept(&mut budget, 1, &[200]).is_empty());
        assert!(swept(&mut budget, 2, &[200]).is_empty());
        assert!(!open(&mut budget, 1, 1, 1) && open(&mut budget, 1, 2, 1));
    }
}
