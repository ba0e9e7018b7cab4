//! The KV store.

mod entry;
mod history;
mod locks;
mod table;
mod tombstones;
mod tree_delete;

pub use entry::{Entry, LockAndTtl};
pub use history::{
    Change, History, HistoryWindow, LIFE as HISTORY_LIFE, MAX_BYTES as HISTORY_BYTES,
    MAX_CHANGES as HISTORY_CHANGES,
};
pub use locks::{LockLost, LockRefused, token_holds};
pub(super) use tombstones::TreeTombstone;
pub use tombstones::{REAP_STEP, TOMBSTONE_LIFE};

use super::sessions::Sessions;
use super::timers::{Timer, Timers};
use super::{AppliedAt, Condition, IndexMarks, KvCommand, Reply};
use imbl::OrdMap;
use muster_model::{Index, Key, Topic, Touched};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use table::EntryTable;
use tombstones::{REAP_SLICE, TombstoneBatch};
use tree_delete::DetachedRows;

/// The KV store.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Kv {
    pub(super) entries: EntryTable,
    detached: DetachedRows,
    /// Oldest first.
    pub(super) tree_tombstones: Arc<Vec<TreeTombstone>>,
    tombstone_bytes: usize,
    pub(super) tombstones: OrdMap<Key, Index>,
    /// Tombstones grouped by the deleting command, oldest first. A key deleted again also has a later one.
    pub(super) tombstone_batches: OrdMap<Index, TombstoneBatch>,
    /// Index of the last change.
    pub(super) index: Index,
    /// The highest index among reaped tombstones.
    pub(super) reaped: Index,
    /// The index of the last restore in place, or 0. An older key may have had fencing tokens that
    /// its entry knows nothing of.
    pub(super) rolled_back_at: Index,
    /// See [`Kv::min_token_index`].
    pub(super) min_token_index: Index,
    pub(super) history: History,
}

/// The other tables that a KV write must update.
pub(super) struct LinkedTables<'a> {
    pub(super) sessions: &'a mut Sessions,
    pub(super) timers: &'a mut Timers,
}

/// The desired content of a key.
#[derive(Clone, Copy)]
struct KeyWrite<'a> {
    key: &'a Key,
    value: &'a [u8],
    flags: u64,
    ttl: Option<Duration>,
}

impl KeyWrite<'_> {
    /// Whether `entry` already has this content and TTL.
    fn is_in(&self, entry: &Entry) -> bool {
        self.ttl.is_none()
            && entry.ttl().is_none()
            && *entry.value == *self.value
            && entry.flags == self.flags
    }
}

impl Kv {
    /// Number of keys.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the store is empty.
    pub fn is_empty(&self) -> bool {
        self.entries.len() == 0
    }

    /// Changes whenever the result or index of any prefix read does.
    pub fn version(&self) -> (Index, Index) {
        (self.index, self.reaped)
    }

    /// The recent changes.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The entry of `key`.
    pub fn get(&self, key: &[u8]) -> Option<&Arc<Entry>> {
        self.entries.get(key)
    }

    /// The entries under `prefix`, in byte order.
    pub fn below<'a>(&'a self, prefix: &'a Key) -> impl Iterator<Item = &'a Arc<Entry>> {
        self.entries.below(prefix)
    }

    /// The entries from `first` on, in byte order.
    pub fn starting_at(&self, first: Key) -> impl Iterator<Item = &Arc<Entry>> {
        self.entries.starting_at(first)
    }

    /// The highest `modify_index` under `prefix`, or 0. It visits one row in hundreds.
    pub fn latest_below(&self, prefix: &Key) -> Index {
        self.entries.latest_below(prefix)
    }

    /// The number of entries under `prefix`. It visits one row in hundreds.
    pub fn count_below(&self, prefix: &Key) -> usize {
        self.entries.count_below(prefix)
    }

    /// The keys under `prefix` that were written or deleted after `index`, each with the index of its last change.
    /// `None` if a deletion since then has left no tombstone for each key.
    pub fn changes_below(&self, prefix: &Key, index: Index) -> Option<BTreeMap<Key, Index>> {
        if self.last_unlisted_delete_around(prefix) > index {
            return None;
        }

        // In this order, a key's last change replaces its earlier ones.
        let mut changes = BTreeMap::new();
        for (deleted_at, batch) in self.tombstone_batches.range(index + 1..) {
            let deleted = batch.keys.iter().filter(|key| key.starts_with(prefix));
            changes.extend(deleted.map(|key| (key.clone(), *deleted_at)));
        }

        let written = self.entries.written_after(prefix, index);
        changes.extend(written.map(|entry| (entry.key.clone(), entry.modify_index)));
        Some(changes)
    }

    /// The bytes of all keys and values.
    pub fn bytes(&self) -> u64 {
        self.entries.bytes()
    }

    /// The highest index among reaped tombstones. Any prefix may have changed at it.
    pub fn reaped(&self) -> Index {
        self.reaped
    }

    /// Index marks for a read of one key: its modify index, or the table's if it is missing.
    pub fn marks_of_key(&self, key: &[u8]) -> IndexMarks {
        match self.entries.get(key) {
            Some(entry) => IndexMarks::at(entry.modify_index),
            None => {
                let unlisted = self.last_unlisted_delete(|tree| key.starts_with(tree));
                IndexMarks {
                    index: self.index,
                    changed: self.tombstones.get(key).copied().unwrap_or(0).max(unlisted),
                }
            }
        }
    }

    /// Index marks for a read of `prefix`. `latest` is the highest `modify_index` under it, or 0.
    pub fn marks_below(&self, prefix: &Key, latest: Index) -> IndexMarks {
        self.marks_among(prefix, latest, |_| true)
    }

    /// Like `marks_below`, but considers only the deleted keys for which `counts` is true.
    pub fn marks_among(
        &self,
        prefix: &Key,
        latest: Index,
        counts: impl Fn(&Key) -> bool,
    ) -> IndexMarks {
        let unlisted = self.last_unlisted_delete_around(prefix);
        let changed = self.last_tombstone(prefix, latest.max(unlisted), counts);
        self.marks_of_list(changed, latest > 0)
    }

    /// Index marks for a read of a prefix whose last write or deletion was at `changed`.
    pub fn marks_of_list(&self, changed: Index, has_rows: bool) -> IndexMarks {
        let changed = changed.max(self.reaped);

        // A prefix without a trace has the table's index. Reaping must not take that back.
        let has_trace = has_rows || changed > self.reaped;
        IndexMarks {
            index: if has_trace { changed } else { self.index },
            changed,
        }
    }

    fn last_unlisted_delete_around(&self, prefix: &Key) -> Index {
        self.last_unlisted_delete(|tree| tree.starts_with(prefix) || prefix.starts_with(tree))
    }

    pub(super) fn apply(
        &mut self,
        at: AppliedAt,
        command: &KvCommand,
        bonds: &mut LinkedTables<'_>,
        touched: &mut Touched,
    ) -> Reply {
        match command {
            KvCommand::Put {
                key,
                value,
                flags,
                condition,
            } => {
                let write = KeyWrite {
                    key,
                    value,
                    flags: *flags,
                    ttl: None,
                };
                Reply::Took(self.write(at.index, write, *condition, bonds, touched))
            }
            KvCommand::PutFor {
                key,
                value,
                flags,
                condition,
                ttl,
            } => {
                let write = KeyWrite {
                    key,
                    value,
                    flags: *flags,
                    ttl: Some(*ttl),
                };
                Reply::Took(self.write(at.index, write, *condition, bonds, touched))
            }
            KvCommand::Delete { key, condition } => {
                let Some(entry) = self.entries.get(key) else {
                    return Reply::Took(true);
                };
                let holds = condition.holds(Some(entry.modify_index));
                if holds {
                    let key = entry.key.clone();
                    self.delete(at, [key].into(), bonds, touched);
                }
                Reply::Took(holds)
            }
            KvCommand::DeleteTree { prefix } => {
                self.delete_tree(at, prefix, bonds, touched);
                Reply::Took(true)
            }
            KvCommand::Lock {
                key,
                value,
                flags,
                session,
            } => {
                match self.lock(
                    at.index,
                    KeyWrite {
                        key,
                        value,
                        flags: *flags,
                        ttl: None,
                    },
                    *session,
                    bonds,
                    touched,
                ) {
                    Ok(()) => self
                        .get(key)
                        .and_then(|entry| entry.token())
                        .map_or(Reply::Took(true), Reply::Locked),
                    Err(LockRefused::Held | LockRefused::Delayed) => Reply::Took(false),
                    Err(refused @ LockRefused::NoSession(_)) => Reply::Refused(refused.to_string()),
                }
            }
            KvCommand::Unlock {
                key,
                value,
                flags,
                session,
            } => Reply::Took(self.unlock(
                at.index,
                KeyWrite {
                    key,
                    value,
                    flags: *flags,
                    ttl: None,
                },
                *session,
                bonds,
                touched,
            )),
            KvCommand::ReapTombstones => {
                self.reap(at);
                self.clear_detached(REAP_SLICE, bonds, touched);
                self.history.forget_expired(REAP_SLICE);
                Reply::Done
            }
        }
    }

    /// Writes if the condition holds, and returns whether it did. An identical write is a no-op, except that it
    /// restarts a TTL.
    fn write(
        &mut self,
        index: Index,
        write: KeyWrite<'_>,
        condition: Condition,
        bonds: &mut LinkedTables<'_>,
        touched: &mut Touched,
    ) -> bool {
        let existing = self.entries.get(write.key);
        let holds = condition.holds(existing.map(|entry| entry.modify_index));
        if holds && !existing.is_some_and(|entry| write.is_in(entry)) {
            let hold = existing
                .and_then(|entry| entry.hold.as_deref())
                .cloned()
                .unwrap_or_default();
            self.put(index, write, hold, bonds, touched);
        }
        holds
    }

    /// Stores an entry with the lock state `hold`. The caller records the lock in the session.
    fn put(
        &mut self,
        index: Index,
        write: KeyWrite<'_>,
        hold: LockAndTtl,
        bonds: &mut LinkedTables<'_>,
        touched: &mut Touched,
    ) {
        let (key, create_index) = match self.entries.get(write.key) {
            // An acquisition, whose token must be higher than those that the restore has undone.
            Some(entry)
                if entry.create_index < self.rolled_back_at
                    && hold.lock_index > entry.lock_index() =>
            {
                (entry.key.clone(), index)
            }
            Some(entry) => (entry.key.clone(), entry.create_index),
            None => (write.key.clone(), index),
        };
        match (write.ttl, hold.ttl) {
            (Some(ttl), _) => bonds
                .timers
                .set(Timer::Key(key.clone()), ttl, index, touched),
            (None, Some(_)) => bonds.timers.clear(&Timer::Key(key.clone()), touched),
            (None, None) => {}
        }
        let hold = LockAndTtl {
            ttl: write.ttl,
            ..hold
        }
        .kept();
        let entry = Entry {
            key: key.clone(),
            value: write.value.into(),
            flags: write.flags,
            hold,
            create_index,
            modify_index: index,
        };
        let entry = Arc::new(entry);
        let before = self.entries.insert(entry.clone());
        self.history.note(index, &key, before, Some(entry));
        self.index = index;
        touched.add(Topic::Key(key));
    }

    /// Deletes existing keys.
    pub(super) fn delete(
        &mut self,
        at: AppliedAt,
        keys: Vec<Key>,
        bonds: &mut LinkedTables<'_>,
        touched: &mut Touched,
    ) {
        for key in keys.iter() {
            let Some(hold) = self
                .entries
                .get(key)
                .and_then(|entry| entry.hold.as_deref())
            else {
                continue;
            };
            if let Some(session) = hold.session {
                bonds.sessions.let_go(session, key);
            }
            if hold.ttl.is_some() {
                bonds.timers.clear(&Timer::Key(key.clone()), touched);
            }
        }
        self.tombstone_keys(at, keys, touched);
    }
}

#[cfg(test)]
mod tests;
