//! Which results are dropped. An entry is in one of three states:
//!
//! - *held*: a waiting query, a view or a computation needs it. It goes only under pressure, and last.
//! - *recent*: it was used within [`KEPT_FOR`]. It stays while there is room.
//! - *idle*: it stays only if a reader may want it again, and within a small bound.

use crate::{LONG_FROM, ROW_BYTES};
use muster_model::Instant;
use muster_model::memory::{MemoryLedger, MemoryOwner};
use std::any::Any;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a result is kept after its last use, if there is room. Watchers send their next query within this time.
pub const KEPT_FOR: Duration = Duration::from_secs(1);
/// After this long without a use, even a result that is still current is dropped.
const MAX_IDLE_TIME: Duration = Duration::from_secs(10 * 60);
/// How often a store looks whether holders have left.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// What the idle entries of a store may keep alive, and the part of its capacity that bounds it too.
const MAX_IDLE_BYTES: usize = 32 << 20;
const IDLE_SHARE: usize = 8;
/// What the entries of a store may take that nobody holds, however much memory there is.
const MAX_UNHELD_BYTES: usize = 48 << 20;
/// A store that has grown by this much looks for entries to drop, without waiting for its next sweep.
const MAX_UNSWEPT_BYTES: usize = 8 << 20;
/// Under pressure a sweep frees this part of the capacity more than it must, which spreads its cost over many results.
const SLACK_SHARE: usize = 8;

/// When an entry was last used.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LastUse {
    at: Instant,
    /// Unique in its store, and rising.
    pub(super) number: u64,
}

/// An entry that a sweep may drop.
#[derive(Debug, Clone, Copy)]
pub(super) struct EvictionCandidate {
    pub(super) used: LastUse,
    pub(super) is_held: bool,
    /// What dropping it releases in the ledger.
    pub(super) bytes: usize,
    /// What it may keep alive once the state has changed. `None` if it is not worth keeping while it is idle.
    pub(super) idle_bytes: Option<usize>,
}

/// The result of a sweep.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct EvictionVerdict {
    /// By [`LastUse::number`].
    pub(super) victims: BTreeSet<u64>,
    /// When the next sweep is due. `None` if no entry is left.
    pub(super) next_sweep: Option<Duration>,
}

/// Orders the uses of one store, and chooses its victims.
#[derive(Debug)]
pub(super) struct Eviction {
    pub(super) ledger: MemoryLedger,
    owner: MemoryOwner,
    uses: u64,
    unswept_bytes: usize,
}

impl Eviction {
    pub(super) fn new(ledger: MemoryLedger, owner: MemoryOwner) -> Eviction {
        Eviction {
            ledger,
            owner,
            uses: 0,
            unswept_bytes: 0,
        }
    }

    pub(super) fn next_use(&mut self, now: Instant) -> LastUse {
        self.uses += 1;
        LastUse {
            at: now,
            number: self.uses,
        }
    }

    /// Counts `bytes` that the store is about to add. Returns whether it must sweep first.
    pub(super) fn note_growth(&mut self, bytes: usize) -> bool {
        self.unswept_bytes += bytes;

        let slack = self.ledger.capacity(self.owner) / SLACK_SHARE;
        let is_short = self.unswept_bytes > slack && self.ledger.room(self.owner) < bytes;
        is_short || self.unswept_bytes > MAX_UNSWEPT_BYTES
    }

    /// Keeps the held entries first, and then the most recently used ones.
    pub(super) fn sweep(
        &mut self,
        now: Instant,
        mut candidates: Vec<EvictionCandidate>,
    ) -> EvictionVerdict {
        self.unswept_bytes = 0;
        candidates.sort_unstable_by_key(|it| Reverse((it.is_held, it.used.number)));

        let capacity = self.ledger.capacity(self.owner);
        let evictable: usize = candidates.iter().map(|it| it.bytes).sum();
        let pinned = self.ledger.used(self.owner).saturating_sub(evictable);

        let mut room = capacity.saturating_sub(pinned);
        let mut unheld_room = MAX_UNHELD_BYTES;
        let mut idle_room = MAX_IDLE_BYTES.min(capacity / IDLE_SHARE);
        let mut verdict = EvictionVerdict::default();
        let mut is_first_unheld = true;

        for candidate in candidates {
            let idle_time = now.since(candidate.used.at);
            let mut lifetime = HOLD_CHECK_INTERVAL;
            let mut fits = true;

            if !candidate.is_held {
                // The newest result stays whatever its size, because its other readers are about to ask for it.
                let is_newest = std::mem::take(&mut is_first_unheld);
                if is_newest {
                    room = room.saturating_sub(capacity / SLACK_SHARE);
                }
                fits = take(&mut unheld_room, candidate.bytes) || is_newest;
                lifetime = KEPT_FOR;
            }
            if !candidate.is_held && idle_time >= KEPT_FOR {
                let idle_bytes = candidate.idle_bytes.filter(|_| idle_time < MAX_IDLE_TIME);
                fits &= idle_bytes.is_some_and(|bytes| take(&mut idle_room, bytes));
                lifetime = MAX_IDLE_TIME.saturating_sub(idle_time);
            }

            if fits && take(&mut room, candidate.bytes) {
                let sooner = verdict.next_sweep.map_or(lifetime, |it| it.min(lifetime));
                verdict.next_sweep = Some(sooner.max(KEPT_FOR));
            } else {
                verdict.victims.insert(candidate.used.number);
            }
        }

        // What the victims have held, such as the rows of other forms, is found by the next sweep.
        if !verdict.victims.is_empty() {
            verdict.next_sweep = Some(KEPT_FOR);
        }
        verdict
    }
}

fn take(room: &mut usize, bytes: usize) -> bool {
    let left = room.checked_sub(bytes);
    *room = left.unwrap_or(*room);
    left.is_some()
}

/// Entries that have left their store, and its ledger. They are freed when this is dropped.
#[derive(Debug, Default)]
#[must_use = "freeing them may take long"]
pub struct EvictedResults {
    entries: Vec<Box<dyn Any + Send>>,
    bytes: usize,
}

impl EvictedResults {
    pub(super) fn push(&mut self, entry: impl Any + Send, bytes: usize) {
        self.entries.push(Box::new(entry));
        self.bytes += bytes;
    }

    /// Whether freeing them is too much for a task that serves requests.
    pub fn is_large(&self) -> bool {
        // Freeing a row takes a fraction of the time of evaluating it.
        self.bytes / ROW_BYTES >= 8 * LONG_FROM
    }

    /// Adds those of `other`.
    pub fn append(&mut self, other: EvictedResults) {
        self.entries.extend(other.entries);
        self.bytes += other.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Sweeps entries that were used in this order, at second 0. Each is (held, MiB, worth keeping idle). There is room
    /// for 25 MiB unless `is_roomy`.
    fn survivors(is_roomy: bool, after: Duration, entries: &[(bool, usize, bool)]) -> Vec<usize> {
        let ledger = MemoryLedger::new((!is_roomy).then_some(128 << 20));
        let total: usize = entries.iter().map(|(_, mib, _)| mib * MIB).sum();
        let _charge = ledger.charge(MemoryOwner::Lists, total);

        let mut eviction = Eviction::new(ledger, MemoryOwner::Lists);
        let candidates = entries
            .iter()
            .map(|&(is_held, mib, may_idle)| EvictionCandidate {
                used: eviction.next_use(Instant::ZERO),
                is_held,
                bytes: mib * MIB,
                idle_bytes: may_idle.then_some(mib * MIB),
            });
        let candidates = candidates.collect();

        let victims = eviction.sweep(Instant::ZERO + after, candidates).victims;
        Vec::from_iter((0..entries.len()).filter(|at| !victims.contains(&(*at as u64 + 1))))
    }

    #[test]
    fn under_pressure_the_oldest_entry_goes_first_and_a_held_one_last() {
        let (held, unheld) = ((true, 10, true), (false, 10, true));
        assert_eq!(
            survivors(false, Duration::ZERO, &[held, unheld, unheld]),
            [0, 2]
        );
        assert_eq!(
            survivors(false, Duration::ZERO, &[held, held, held, unheld]),
            [1, 2]
        );
    }

    #[test]
    fn with_any_amount_of_memory_only_held_entries_grow_without_a_bound() {
        let (held, unheld) = ((true, 100, true), (false, 20, true));
        let entries = [held, held, unheld, unheld, unheld];
        assert_eq!(survivors(true, Duration::ZERO, &entries), [0, 1, 3, 4]);
        assert_eq!(
            survivors(true, Duration::ZERO, &[unheld, (false, 99, true)]),
            [0, 1]
        );
    }

    #[test]
    fn an_idle_entry_stays_if_it_is_worth_it_and_small_and_not_for_ever() {
        let entries = [
            (true, 1, false),
            (false, 2, true),
            (false, 2, true),
            (false, 1, false),
        ];
        assert_eq!(survivors(false, KEPT_FOR / 2, &entries), [0, 1, 2, 3]);
        assert_eq!(survivors(false, KEPT_FOR, &entries), [0, 2]);
        assert_eq!(survivors(true, KEPT_FOR, &entries), [0, 1, 2]);
        assert_eq!(survivors(true, MAX_IDLE_TIME, &entries), [0]);
    }
}
