//! The memory budget of the large responses that an agent is still sending.
//!
//! A list that is sent in pages takes its buffers and its row pointers, which are known when it is opened. It also pins
//! the values that the state replaces meanwhile, which grows without its doing. So a list is *refused* if the former do
//! not fit, and *cut off* if the latter no longer do. One reader may take half of the budget, and the documents that
//! readers share a quarter.
//!
//! A reply that travels between agents whole takes its encoded size, which is measured first.

use muster_model::Instant;
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The budget is the share of [`MemoryOwner::Responses`], and at least this.
const MIN_BYTES: u64 = 8 << 20;

/// The budget of an agent with this memory limit.
pub fn max_response_bytes(memory_limit: Option<u64>) -> u64 {
    let bytes = MemoryOwner::Responses.share_of(memory_limit) as u64;
    bytes.max(MIN_BYTES)
}

/// A result that would never fit the budget. It was measured, and not built.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the result is too large: it would take more than {} MiB of this agent's memory; ask for fewer rows, or raise the \
     agent's memory limit",
    max_bytes >> 20
)]
pub struct ResultTooLarge {
    /// The limit that the result exceeds.
    pub max_bytes: usize,
}

/// Why a list was cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CutOffCause {
    /// Its reader has stalled.
    #[error("its reader has stalled")]
    Stalled,
    /// It keeps too many values in memory that were replaced while it was being read.
    #[error("too many of its values were replaced while it was being read")]
    PinsTooMuch,
}

/// The open lists, each with its content `T`.
#[derive(Debug)]
pub struct ResponseBudget<T> {
    max_bytes: u64,
    charge: MemoryCharge,
    document_bytes: u64,
    lists: BTreeMap<u128, BudgetedList<T>>,
    /// The bytes of whole replies, by reader.
    replies: BTreeMap<IpAddr, u64>,
    /// The rows that wait for room, by identity: how many readers wait with them, and the bytes that they hold.
    waiting: BTreeMap<usize, (usize, u64)>,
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
    /// An empty budget that counts in `ledger`.
    pub fn new(ledger: &MemoryLedger) -> ResponseBudget<T> {
        ResponseBudget {
            max_bytes: max_response_bytes(Some(ledger.limit() as u64)),
            charge: ledger.charge(MemoryOwner::Responses, 0),
            replies: BTreeMap::new(),
            waiting: BTreeMap::new(),
            document_bytes: 0,
            lists: BTreeMap::new(),
        }
    }

    /// The size of the budget.
    pub fn max_bytes(&self) -> u64 {
        self.max_bytes
    }

    /// What documents, replies and open lists take of the budget.
    pub fn used_bytes(&self) -> u64 {
        self.document_bytes + self.replies.values().sum::<u64>() + self.bytes_of(|_| true)
    }

    /// Whether no list is open. Documents and replies do not count.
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
            self.update_charge();
        }
        fits
    }

    /// Corrects a reservation, or ends it with a size of 0.
    pub fn resize_document(&mut self, before: u64, after: u64) {
        self.document_bytes = self.document_bytes - before + after;
        self.update_charge();
    }

    /// Makes room for a whole reply, if there is any. A reader's only response may exceed its share.
    pub fn reserve_reply(&mut self, reader: IpAddr, bytes: u64) -> bool {
        let of_reader = self.bytes_of_reader(reader);
        let is_within_share = of_reader == 0 || of_reader + bytes <= self.share();

        let fits = is_within_share && self.used_bytes() + bytes <= self.max_bytes;
        if fits {
            *self.replies.entry(reader).or_default() += bytes;
            self.update_charge();
        }
        fits
    }

    /// Returns the room that [`reserve_reply`](Self::reserve_reply) has made.
    pub fn release_reply(&mut self, reader: IpAddr, bytes: u64) {
        let reserved = self.replies.entry(reader).or_default();
        *reserved -= bytes;
        if *reserved == 0 {
            self.replies.remove(&reader);
        }
        self.update_charge();
    }

    /// Returns whether a reader may wait for room with these `rows`, which hold `bytes` meanwhile. All waiting rows
    /// together may hold as much as the budget.
    pub fn begin_wait(&mut self, rows: usize, bytes: u64) -> bool {
        let held: u64 = self.waiting.values().map(|(_, bytes)| bytes).sum();
        if held > 0 && held + bytes > self.max_bytes && !self.waiting.contains_key(&rows) {
            return false;
        }

        let (readers, _) = self.waiting.entry(rows).or_insert((0, bytes));
        *readers += 1;
        true
    }

    /// Ends one wait that [`begin_wait`](Self::begin_wait) has allowed. Panics if there is none.
    pub fn end_wait(&mut self, rows: usize) {
        let (readers, _) = self.waiting.get_mut(&rows).expect("a wait ends once");
        *readers -= 1;
        if *readers == 0 {
            self.waiting.remove(&rows);
        }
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
        let of_reader = self.bytes_of_reader(reader);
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
        self.update_charge();
        Ok(())
    }

    /// Records that its reader wants more. `None` if the list is no longer open.
    pub fn read(&mut self, id: u128, stalls_at: Instant) -> Option<&T> {
        let list = self.lists.get_mut(&id)?;
        list.stalls_at = stalls_at;
        Some(&list.content)
    }

    /// Removes the list `id` and returns its content; `None` if it is not open.
    pub fn close(&mut self, id: u128) -> Option<T> {
        let list = self.lists.remove(&id)?;
        self.update_charge();
        Some(list.content)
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
        self.update_charge();
        cut
    }

    /// Counts a response that found no room in time.
    pub fn note_refusal(&self) {
        self.charge.ledger().note_refusal(MemoryOwner::Responses);
    }

    fn update_charge(&mut self) {
        self.charge.resize(self.used_bytes() as usize);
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

    fn bytes_of_reader(&self, reader: IpAddr) -> u64 {
        let replies = self.replies.get(&reader).copied().unwrap_or_default();
        replies + self.bytes_of(|list| list.reader == reader)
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
        ResponseBudget::new(&MemoryLedger::new(Some(800 * MIB)))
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
    fn whole_replies_count_in_full_and_only_a_single_one_exceeds_a_readers_share() {
        let mut budget = budget();
        let [one, other] = [1, 2].map(|host| IpAddr::from([10, 0, 0, host]));
        assert!(!budget.reserve_reply(one, 101 * MIB));
        assert!(budget.reserve_reply(one, 70 * MIB));
        assert!(!budget.reserve_reply(one, MIB) && !open(&mut budget, 0, 1, 1));
        assert!(!budget.reserve_reply(other, 31 * MIB) && budget.reserve_reply(other, 30 * MIB));

        budget.release_reply(one, 70 * MIB);
        assert_eq!(budget.used_bytes(), 30 * MIB);
    }

    #[test]
    fn waiting_rows_are_bounded_and_shared_ones_count_once() {
        let mut budget = budget();
        assert!((0..50).all(|_| budget.begin_wait(1, 60 * MIB)));
        assert!(!budget.begin_wait(2, 60 * MIB) && budget.begin_wait(3, 40 * MIB));

        (0..50).for_each(|_| budget.end_wait(1));
        assert!(budget.begin_wait(2, 60 * MIB));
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

    #[test]
    fn the_ledger_shows_what_is_pending() {
        let ledger = MemoryLedger::default();
        let mut budget = ResponseBudget::new(&ledger);
        let reader = IpAddr::from([10, 0, 0, 1]);

        assert!(budget.reserve_document(1) && budget.reserve_reply(reader, 20));
        budget.open(7, reader, 300, Instant::ZERO, ()).unwrap();
        assert_eq!(ledger.used(MemoryOwner::Responses), 321);

        budget.resize_document(1, 0);
        budget.release_reply(reader, 20);
        budget.close(7);
        assert_eq!(ledger.used(MemoryOwner::Responses), 0);
    }
}
