//! Deletion of prefixes so large that visiting each key would stall the state machine.
//!
//! The command detaches the rows from the table, which hides them from readers atomically, and leaves one tombstone for
//! the prefix. Each later command clears a batch of detached rows: it frees them, stops their timers and removes them
//! from their sessions. Until then such a timer or lock is valid only if the table confirms it. Detached rows therefore
//! never affect a result, and snapshots omit them.

use super::table::Shard;
use super::{Entry, Kv, LinkedTables};
use crate::AppliedAt;
use crate::timers::Timer;
use muster_model::simulation::{bound, reached};
use muster_model::{FormatLevel, Key, Topic, Touched};
use std::sync::Arc;

/// Maximum keys that one command's prefix deletions remove individually, at about 3 µs each.
const MAX_ONE_BY_ONE: usize = 1_024;

/// Rows that were deleted and are not yet cleared.
#[derive(Debug, Clone, Default)]
pub(crate) struct DetachedRows(imbl::Vector<Shard>);

/// Detached rows do not affect the equality of states.
impl PartialEq for DetachedRows {
    fn eq(&self, _other: &DetachedRows) -> bool {
        true
    }
}

impl Kv {
    pub(super) fn delete_tree(
        &mut self,
        at: AppliedAt,
        prefix: &Key,
        bonds: &mut LinkedTables<'_>,
        touched: &mut Touched,
    ) {
        let deleted = self
            .tombstone_batches
            .get(&at.index)
            .map_or(0, |batch| batch.keys.len());
        let budget = bound("large-delete", MAX_ONE_BY_ONE, 1).saturating_sub(deleted);
        if !reached(
            "large-delete",
            at.format >= FormatLevel::SLICED_DELETES && self.below(prefix).nth(budget).is_some(),
        ) {
            let keys = self.below(prefix).map(|entry| entry.key.clone()).collect();
            return self.delete(at, keys, bonds, touched);
        }
        let rows = self.entries.take_below(prefix);
        self.detached.0.extend(rows.shards().cloned());
        self.history.note_tree(at.index, prefix, rows);
        self.tombstone_tree(at, prefix);
        touched.add(Topic::KeyPrefix(prefix.clone()));
    }

    pub(crate) fn has_detached_rows(&self) -> bool {
        !self.detached.0.is_empty()
    }

    /// Clears up to `most` detached rows.
    pub(crate) fn clear_detached(
        &mut self,
        most: usize,
        bonds: &mut LinkedTables<'_>,
        touched: &mut Touched,
    ) {
        for _ in 0..most {
            let Some(row) = self.next_detached() else {
                return;
            };
            let Some(hold) = row.hold.as_deref() else {
                continue;
            };
            // The key may have been written again, with a lock or a TTL of its own.
            let live = self.get(&row.key);
            if let Some(session) = hold
                .session
                .filter(|session| live.and_then(|entry| entry.session()) != Some(*session))
            {
                bonds.sessions.let_go(session, &row.key);
            }
            if live.and_then(|entry| entry.ttl()).is_none() {
                bonds.timers.clear(&Timer::Key(row.key.clone()), touched);
            }
        }
    }

    fn next_detached(&mut self) -> Option<Arc<Entry>> {
        let shard = self.detached.0.back_mut()?;
        let last = shard.get_max()?.0.clone();
        let row = shard.remove(&last);
        if shard.is_empty() {
            self.detached.0.pop_back();
        }
        row
    }
}

#[cfg(test)]
mod tests;
