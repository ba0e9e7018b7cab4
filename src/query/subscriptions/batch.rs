//! Collects the updates of one batch.

use super::BATCH_BYTES;
use super::wire::{ViewStamp, ViewState, ViewUpdate};
use muster_model::Index;
use muster_model::simulation::{bound, is_at_bound};
use std::collections::BTreeSet;

/// The content of a batch.
#[derive(Debug, PartialEq, Eq)]
pub struct PublishedChange {
    /// The updates to send.
    pub news: Vec<ViewUpdate>,
    /// The highest index that they reflect.
    pub index: Index,
}

/// A batch that [`Publisher::fill`](super::Publisher::fill) is filling.
#[derive(Debug)]
pub struct BatchBuilder {
    change: PublishedChange,
    numbers: BTreeSet<u64>,
    delta_bytes: usize,
    /// The view whose delta is being encoded.
    pub(super) pending: Option<(u64, ViewStamp)>,
}

impl BatchBuilder {
    /// An empty batch from a server that has applied `index`.
    pub fn new(index: Index) -> BatchBuilder {
        let news = Vec::new();
        BatchBuilder {
            change: PublishedChange { news, index },
            numbers: BTreeSet::new(),
            delta_bytes: 0,
            pending: None,
        }
    }

    /// Whether an update of the view `number` may be added.
    pub(super) fn has_room_for(&self, number: u64) -> bool {
        let is_full = is_at_bound("view-batch", self.delta_bytes, BATCH_BYTES, 1);
        !is_full && !self.numbers.contains(&number)
    }

    pub(super) fn is_full(&self) -> bool {
        self.delta_bytes >= bound("view-batch", BATCH_BYTES, 1)
    }

    pub(super) fn reflect(&mut self, index: Index) {
        self.change.index = self.change.index.max(index);
    }

    pub(super) fn push(&mut self, number: u64, verdict: ViewState) {
        self.numbers.insert(number);
        self.delta_bytes += verdict.delta_bytes();
        self.change.news.push(ViewUpdate { number, verdict });
    }

    /// The updates. They count as sent: a lost batch ends the subscription.
    pub fn finish(self) -> PublishedChange {
        assert!(self.pending.is_none(), "every delta is encoded");
        self.change
    }
}
