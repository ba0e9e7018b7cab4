//! KV tombstones.
//!
//! A deletion leaves a tombstone, so that the index of a prefix rises when a key under it is deleted. Tombstones are
//! reaped by age and total size. The highest reaped index is kept, so a blocking query with an older index returns
//! instead of missing a deletion.

use super::Kv;
use crate::AppliedAt;
use muster_model::simulation::is_at_bound;
use muster_model::simulation::is_planted_every;
use muster_model::{FormatLevel, Index, Key, Timestamp, Topic, Touched};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// How long a tombstone is kept, space permitting.
pub const TOMBSTONE_LIFE: Duration = Duration::from_secs(15 * 60);
/// Granularity of reaping, so that one command reaps many tombstones.
pub const REAP_STEP: Duration = Duration::from_secs(30);
/// Above this size the oldest tombstones are reaped early.
pub(super) const MAX_BYTES: usize = 8 << 20;
/// Estimated overhead of a tombstone, in addition to its key.
const TOMBSTONE_BYTES: usize = 256;
/// Limit on prefix tombstones, which every read of a prefix or a missing key scans.
const MAX_TREES: usize = 64;
/// Tombstones, and detached rows, that one [`crate::KvCommand::ReapTombstones`] clears.
pub(super) const REAP_SLICE: usize = 4_096;

const _: () = assert!(
    REAP_STEP.as_nanos() < TOMBSTONE_LIFE.as_nanos(),
    "tombstones are forgotten in steps shorter than their life"
);

/// The keys that one command deleted one by one.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TombstoneBatch {
    pub at: Timestamp,
    pub keys: Arc<Vec<Key>>,
}

/// A tombstone for every key under a prefix, whether or not that key existed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TreeTombstone {
    pub prefix: Key,
    pub index: Index,
    at: Timestamp,
}

impl Kv {
    /// Deletes existing keys and leaves tombstones. Their locks and timers must already be removed.
    pub(crate) fn tombstone_keys(
        &mut self,
        at: AppliedAt,
        mut keys: Vec<Key>,
        touched: &mut Touched,
    ) {
        if keys.is_empty() {
            return;
        }
        for key in &keys {
            let before = self.entries.remove(key);
            self.history.note(at.index, key, before, None);
            touched.add(Topic::Key(key.clone()));
        }
        if !self.tombstone_batches.contains_key(&at.index) && is_planted_every("unordered-apply", 2)
        {
            keys.reverse();
        }
        self.add_tombstones(at.index, at.at, keys);
        self.index = at.index;
    }

    pub(crate) fn add_tombstones(&mut self, index: Index, at: Timestamp, keys: Vec<Key>) {
        for key in &keys {
            self.tombstones.insert(key.clone(), index);
            self.tombstone_bytes += TOMBSTONE_BYTES + key.len();
        }
        // One command may delete several times.
        match self.tombstone_batches.get_mut(&index) {
            Some(earlier) => Arc::make_mut(&mut earlier.keys).extend(keys),
            None => drop(self.tombstone_batches.insert(
                index,
                TombstoneBatch {
                    at,
                    keys: Arc::new(keys),
                },
            )),
        }
    }

    pub(super) fn tombstone_tree(&mut self, at: AppliedAt, prefix: &Key) {
        let trees = Arc::make_mut(&mut self.tree_tombstones);
        trees.retain(|tree| !tree.prefix.starts_with(prefix));
        trees.push(TreeTombstone {
            prefix: prefix.clone(),
            index: at.index,
            at: at.at,
        });
        if trees.len() > MAX_TREES {
            self.reaped = self.reaped.max(trees.remove(0).index);
        }
        self.index = at.index;
    }

    /// The index of the newest tombstone under `prefix` that `counts`, or `least` if that is higher.
    ///
    /// It searches by key and by age in turns, because there may be many tombstones under the prefix, or many newer
    /// ones elsewhere.
    pub(super) fn last_tombstone(
        &self,
        prefix: &Key,
        least: Index,
        counts: impl Fn(&Key) -> bool,
    ) -> Index {
        let by_key = self
            .tombstones
            .range(prefix.clone()..)
            .take_while(|(key, _)| key.starts_with(prefix));
        let newest_first = self.tombstone_batches.iter().rev();
        let by_age = newest_first
            .take_while(|(index, _)| **index > least)
            .flat_map(|(index, batch)| batch.keys.iter().map(move |key| (key, index)));

        let mut last = least;
        for ((key, index), (recent_key, recent_index)) in by_key.zip(by_age) {
            if recent_key.starts_with(prefix) && counts(recent_key) {
                return *recent_index;
            }
            if *index > last && counts(key) {
                last = *index;
            }
        }
        last
    }

    /// Index of the last deletion without per-key tombstones: a prefix for which `counts` is true, or a reaped one.
    pub(super) fn last_unlisted_delete(&self, counts: impl Fn(&Key) -> bool) -> Index {
        self.tree_tombstones
            .iter()
            .filter(|tree| counts(&tree.prefix))
            .map(|tree| tree.index)
            .fold(self.reaped, Index::max)
    }

    pub(crate) fn reaping_is_due(&self, now: Timestamp, format: FormatLevel) -> bool {
        self.due_batch(now, format).is_some()
            || self.has_due_tree(now)
            || self.has_detached_rows()
            || self.history.has_backlog()
    }

    fn due_batch(&self, now: Timestamp, format: FormatLevel) -> Option<&(Index, TombstoneBatch)> {
        let is_full = format >= FormatLevel::SLICED_DELETES
            && is_at_bound(
                "tombstone-bytes",
                self.tombstone_bytes,
                MAX_BYTES + 1,
                2 * TOMBSTONE_BYTES,
            );
        self.tombstone_batches
            .get_min()
            .filter(|(_, batch)| is_full || is_due(batch.at, now))
    }

    fn has_due_tree(&self, now: Timestamp) -> bool {
        self.tree_tombstones
            .first()
            .is_some_and(|tree| is_due(tree.at, now))
    }

    pub(super) fn reap(&mut self, at: AppliedAt) {
        // An older server reaps everything due at once, and all servers must reap the same tombstones.
        let mut left = if at.format >= FormatLevel::SLICED_DELETES {
            REAP_SLICE
        } else {
            usize::MAX
        };
        while let Some((index, batch)) = self
            .due_batch(at.at, at.format)
            .filter(|_| left > 0)
            .cloned()
        {
            for key in batch.keys.iter() {
                self.tombstone_bytes -= TOMBSTONE_BYTES + key.len();
                if self.tombstones.get(key) == Some(&index) {
                    self.tombstones.remove(key);
                }
            }
            left = left.saturating_sub(batch.keys.len());
            self.tombstone_batches.remove(&index);
            self.reaped = self.reaped.max(index);
        }
        while self.has_due_tree(at.at) {
            self.reaped = self
                .reaped
                .max(Arc::make_mut(&mut self.tree_tombstones).remove(0).index);
        }
    }
}

/// Whether a tombstone is old enough, in whole steps, or so far in the future that the clock was wrong. Reaping early
/// only causes a spurious wake-up.
fn is_due(deleted: Timestamp, now: Timestamp) -> bool {
    let dies = deleted
        .as_unix_nanos()
        .saturating_add(TOMBSTONE_LIFE.as_nanos() as u64);
    let dies = dies
        .checked_next_multiple_of(REAP_STEP.as_nanos() as u64)
        .unwrap_or(u64::MAX);
    now.as_unix_nanos() >= dies || deleted.since(now) > TOMBSTONE_LIFE
}
