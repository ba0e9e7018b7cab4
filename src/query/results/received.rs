//! The part of [`Lists`] that holds a client agent's copies of views.

use super::Lists;
use crate::{Answer, Query, Rows};
use muster_model::memory::{MemoryCharge, MemoryLedger, MemoryOwner};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a view takes besides its rows and its query: its places in tables, and the channel to its readers.
const VIEW_BYTES: usize = 1_536;
/// How many tables have a view's query as their key.
const COPIES_OF_QUERY: usize = 5;
/// A decoded row takes at most this many times its size in a delta. The worst is a node with two tiny maps.
const DECODED_FACTOR: usize = 128;

/// Lends the [`Lists`] to a machine. The agent shares them between tasks, and a test owns them.
pub trait ListStore: std::fmt::Debug {
    /// Calls `look`, which must be short.
    fn read<T>(&self, look: impl FnOnce(&Lists) -> T) -> T;
    /// Calls `change`, which must be short.
    fn write<T>(&mut self, change: impl FnOnce(&mut Lists) -> T) -> T;
}

impl ListStore for Lists {
    fn read<T>(&self, look: impl FnOnce(&Lists) -> T) -> T {
        look(self)
    }

    fn write<T>(&mut self, change: impl FnOnce(&mut Lists) -> T) -> T {
        change(self)
    }
}

/// Whose memory a view is, at both ends. A cached view answers in an outage, and a confirmed one only saves work.
pub(crate) fn owner_of_view(view: &Query) -> MemoryOwner {
    match view.is_confirmed_view() {
        true => MemoryOwner::Views,
        false => MemoryOwner::Outages,
    }
}

/// The views of a client agent, with their rows. Rows that views share count once.
#[derive(Debug)]
pub(crate) struct ViewCopies {
    ledger: MemoryLedger,
    views: BTreeMap<Query, KeptView>,
    /// By the address of the rows.
    rows: BTreeMap<usize, KeptRows>,
}

#[derive(Debug)]
struct KeptView {
    answer: Option<Arc<Answer>>,
    _charge: MemoryCharge,
}

#[derive(Debug)]
struct KeptRows {
    views: usize,
    size: CopySize,
    charge: MemoryCharge,
}

/// The heap size of a copy. Measuring visits every row, so it is done again only after many changes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CopySize {
    measured: usize,
    /// How many rows there were then.
    rows: usize,
    /// At most what the deltas since then have added.
    added: usize,
}

impl CopySize {
    /// The size of `rows`, to which a delta of `delta_bytes` has led from a copy of the size `old`.
    pub(crate) fn of(rows: &Rows, old: Option<CopySize>, delta_bytes: usize) -> CopySize {
        if let Some(old) = old {
            let added = old.added + delta_bytes * DECODED_FACTOR;
            // A small delta can remove most of a list.
            if added <= old.measured / 8 && rows.count().abs_diff(old.rows) <= old.rows / 8 {
                return CopySize { added, ..old };
            }
        }

        CopySize {
            // A token's grant is charged with its compiled rules, so that its view always has room.
            measured: match rows {
                Rows::Grant(_) => 0,
                _ => rows.decoded_heap_bytes(),
            },
            rows: rows.count(),
            added: 0,
        }
    }

    fn bytes(self) -> usize {
        self.measured + self.added
    }
}

impl ViewCopies {
    pub(super) fn new(ledger: MemoryLedger) -> ViewCopies {
        ViewCopies {
            ledger,
            views: BTreeMap::new(),
            rows: BTreeMap::new(),
        }
    }

    /// Adds a view without rows, if there is room. There always is for that of a token, which every request needs.
    pub(crate) fn add(&mut self, view: &Query) -> bool {
        let owner = owner_of_view(view);
        let bytes = VIEW_BYTES + COPIES_OF_QUERY * view.heap_bytes();

        let charge = match view {
            Query::Acl(_) => Some(self.ledger.charge(owner, bytes)),
            _ => self.ledger.try_charge(owner, bytes),
        };
        let Some(_charge) = charge else {
            return false;
        };

        let answer = None;
        let replaced = self
            .views
            .insert(view.clone(), KeptView { answer, _charge });
        assert!(replaced.is_none(), "a view is added once");
        true
    }

    pub(crate) fn remove(&mut self, view: &Query) {
        self.clear(view);
        self.views.remove(view);
    }

    pub(crate) fn answer(&self, view: &Query) -> Option<&Arc<Answer>> {
        self.views.get(view)?.answer.as_ref()
    }

    /// The size of `answer`, if a view has its rows.
    pub(crate) fn size_of(&self, answer: &Answer) -> Option<CopySize> {
        Some(self.rows.get(&answer.rows.address())?.size)
    }

    /// Replaces the rows of a view, if there is room. A view that has rows needs room only for their growth, so a
    /// crowd of new ones displaces none that is in use.
    pub(crate) fn fill(&mut self, view: &Query, answer: Arc<Answer>, size: CopySize) -> bool {
        let address = answer.rows.address();

        if !self.rows.contains_key(&address) {
            let owner = owner_of_view(view);
            let old = self.answer(view).map(|old| &self.rows[&old.rows.address()]);
            let charge = match old {
                Some(old) => self
                    .ledger
                    .try_replace(owner, old.charge.bytes(), size.bytes()),
                None => self.ledger.try_charge(owner, size.bytes()),
            };
            let Some(charge) = charge else {
                return false;
            };

            let views = 0;
            self.rows.insert(
                address,
                KeptRows {
                    views,
                    size,
                    charge,
                },
            );
        }

        self.rows.entry(address).and_modify(|rows| rows.views += 1);
        self.clear(view);
        self.views.get_mut(view).expect("the view was added").answer = Some(answer);
        true
    }

    /// Whether a cached view of this `size` would have room without the confirmed views.
    pub(crate) fn is_crowded_out(&self, size: CopySize) -> bool {
        let views = MemoryOwner::Views;
        let borrowed = self
            .ledger
            .used(views)
            .saturating_sub(self.ledger.share(views));
        borrowed > 0 && size.bytes() <= self.ledger.room(MemoryOwner::Outages) + borrowed
    }

    /// Drops the rows of a view.
    pub(crate) fn clear(&mut self, view: &Query) {
        let Some(answer) = self.views.get_mut(view).and_then(|it| it.answer.take()) else {
            return;
        };

        let address = answer.rows.address();
        let rows = self.rows.get_mut(&address).expect("they were counted");
        rows.views -= 1;
        if rows.views == 0 {
            self.rows.remove(&address);
        }
    }

    /// Panics unless it has exactly these `views`, and counts all their rows.
    pub(crate) fn check_invariants<'a>(&'a self, views: impl Iterator<Item = &'a Query>) {
        assert!(self.views.keys().eq(views), "each view is charged");

        let filled = self.views.values().filter(|view| view.answer.is_some());
        let counted: usize = self.rows.values().map(|rows| rows.views).sum();
        assert_eq!(counted, filled.count(), "the memory of all rows is counted");
    }
}
