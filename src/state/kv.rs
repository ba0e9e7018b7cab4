//! Keys and values.

mod entry;
mod history;
mod locks;
mod table;
mod tombstones;
mod tree_delete;

pub use entry::{Entry, LockAndTtl};
pub use history::{Change, History, HistoryWindow, LIFE as HISTORY_LIFE, MAX_BYTES as HISTORY_BYTES, MAX_CHANGES as HISTORY_CHANGES};
pub use locks::{LockLost, LockRefused, token_holds};
pub(super) use tombstones::TreeTombstone;
pub use tombstones::{REAP_STEP, TOMBSTONE_LIFE};

use super::sessions::Sessions;
use super::timers::{Timer, Timers};
use super::{AppliedAt, Condition, IndexMarks, KvCommand, Reply};
use crate::model::{Index, Key, Topic, Touched};
use imbl::OrdMap;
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
    /// The oldest first.
    pub(super) tree_tombstones: Arc<Vec<TreeTombstone>>,
    tombstone_bytes: usize,
    pub(super) tombstones: OrdMap<Key, Index>,
    /// The tombstones by age: every command that deleted something, with its time and keys. A key deleted again since
    /// has a later tombstone.
    pub(super) tombstone_batches: OrdMap<Index, TombstoneBatch>,
    /// The last change of anything.
    pub(super) index: Index,
    /// The highest index among the tombstones forgotten.
    pub(super) reaped: Index,
    pub(super) history: History,
}

/// What the entries of the KV store are bound to.
pub(super) struct LinkedTables<'a> {
    pub(super) sessions: &'a mut Sessions,
    pub(super) timers: &'a mut Timers,
}

/// What a key is to be.
#[derive(Clone, Copy)]
struct KeyWrite<'a> {
    key: &'a Key,
    value: &'a [u8],
    flags: u64,
    ttl: Option<Duration>,
}

impl KeyWrite<'_> {
    /// Whether `entry` is so already, for as long as it is asked to be.
    fn is_in(&self, entry: &Entry) -> bool {
        self.ttl.is_none() && entry.ttl().is_none() && *entry.value == *self.value && entry.flags == self.flags
    }
}

impl Kv {
    /// How many keys there are.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.entries.len() == 0
    }

    /// Changes whenever the answer about any prefix does, or its index.
    pub fn version(&self) -> (Index, Index) {
        (self.index, self.reaped)
    }

    /// What is remembered of its changes.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The entry of `key`.
    pub fn get(&self, key: &[u8]) -> Option<&Arc<Entry>> {
        self.entries.get(key)
    }

    /// The entries whose keys begin with `prefix`, in the order of their bytes.
    pub fn below<'a>(&'a self, prefix: &'a Key) -> impl Iterator<Item = &'a Arc<Entry>> {
        self.entries.below(prefix)
    }

    /// How current an answer about one key is: its own index, or the table's if it is not there.
    pub fn marks_of_key(&self, key: &[u8]) -> IndexMarks {
        match self.entries.get(key) {
            Some(entry) => IndexMarks::at(entry.modify_index),
            None => {
                let unlisted = self.last_unlisted_delete(|tree| key.starts_with(tree));
                IndexMarks { index: self.index, changed: self.tombstones.get(key).copied().unwrap_or(0).max(unlisted) }
            }
        }
    }

    /// How current an answer about all keys with `prefix` is, given the latest `modify_index` among them (0 if there
    /// are none).
    pub fn marks_below(&self, prefix: &Key, latest: Index) -> IndexMarks {
        self.marks_among(prefix, latest, |_| true)
    }

    /// The same, where only some of the deleted keys count.
    pub fn marks_among(&self, prefix: &Key, latest: Index, counts: impl Fn(&Key) -> bool) -> IndexMarks {
        let tombstoned =
            self.tombstones.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(prefix)).filter(|(key, _)| counts(key));
        let unlisted = self.last_unlisted_delete(|tree| tree.starts_with(prefix) || prefix.starts_with(tree));
        let changed = tombstoned.map(|(_, index)| *index).fold(latest.max(unlisted), Index::max);
        match changed {
            0 => IndexMarks { index: self.index, changed },
            changed => IndexMarks::at(changed),
        }
    }

    pub(super) fn apply(&mut self, at: AppliedAt, command: &KvCommand, bonds: &mut LinkedTables<'_>, touched: &mut Touched) -> Reply {
        match command {
            KvCommand::Put { key, value, flags, condition } => {
                let write = KeyWrite { key, value, flags: *flags, ttl: None };
                Reply::Took(self.write(at.index, write, *condition, bonds, touched))
            }
            KvCommand::PutFor { key, value, flags, condition, ttl } => {
                let write = KeyWrite { key, value, flags: *flags, ttl: Some(*ttl) };
                Reply::Took(self.write(at.index, write, *condition, bonds, touched))
            }
            KvCommand::Delete { key, condition } => {
                let Some(entry) = self.entries.get(key) else { return Reply::Took(true) };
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
            KvCommand::Lock { key, value, flags, session } => {
                match self.lock(at.index, KeyWrite { key, value, flags: *flags, ttl: None }, *session, bonds, touched) {
                    Ok(()) => self.get(key).and_then(|entry| entry.token()).map_or(Reply::Took(true), Reply::Locked),
                    Err(LockRefused::Held | LockRefused::Delayed) => Reply::Took(false),
                    Err(refused @ LockRefused::NoSession(_)) => Reply::Refused(refused.to_string()),
                }
            }
            KvCommand::Unlock { key, value, flags, session } => {
                Reply::Took(self.unlock(at.index, KeyWrite { key, value, flags: *flags, ttl: None }, *session, bonds, touched))
            }
            KvCommand::ReapTombstones => {
                self.reap(at);
                self.clear_detached(REAP_SLICE, bonds, touched);
                Reply::Done
            }
        }
    }

    /// Writes if the condition holds; says whether it does. The same again without a TTL changes nothing; with one, its
    /// time begins anew.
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
            let hold = existing.and_then(|entry| entry.hold.as_deref()).cloned().unwrap_or_default();
            self.put(index, write, hold, bonds, touched);
        }
        holds
    }

    /// Puts an entry in with what `hold` says of its lock. Who holds it is written down by the caller.
    fn put(&mut self, index: Index, write: KeyWrite<'_>, hold: LockAndTtl, bonds: &mut LinkedTables<'_>, touched: &mut Touched) {
        let (key, create_index) = match self.entries.get(write.key) {
            Some(entry) => (entry.key.clone(), entry.create_index),
            None => (write.key.clone(), index),
        };
        match (write.ttl, hold.ttl) {
            (Some(ttl), _) => bonds.timers.set(Timer::Key(key.clone()), ttl, index, touched),
            (None, Some(_)) => bonds.timers.clear(&Timer::Key(key.clone()), touched),
            (None, None) => {}
        }
        let hold = LockAndTtl { ttl: write.ttl, ..hold }.kept();
        let entry = Entry { key: key.clone(), value: write.value.into(), flags: write.flags, hold, create_index, modify_index: index };
        let entry = Arc::new(entry);
        let before = self.entries.insert(entry.clone());
        self.history.note(index, &key, before, Some(entry));
        self.index = index;
        touched.add(Topic::Key(key));
    }

    /// Deletes keys that are there.
    pub(super) fn delete(&mut self, at: AppliedAt, keys: Vec<Key>, bonds: &mut LinkedTables<'_>, touched: &mut Touched) {
        for key in keys.iter() {
            let Some(hold) = self.entries.get(key).and_then(|entry| entry.hold.as_deref()) else { continue };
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
