//! What the KV store was lately: every change of the last minutes, so that the past can be asked for and changes be
//! followed.
//!
//! It is what a server remembers, no part of what it knows: it is in no snapshot, and begins anew where one was loaded
//! or restored. Within its window every server answers alike, since a change is told by its index; what lies before the
//! window is refused with the index where it begins.

use super::Entry;
use super::table::EntryTable;
use crate::model::simulation::is_at_bound;
use crate::model::{Index, Key, Timestamp};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a change is remembered, by the stamps of the commands.
pub const LIFE: Duration = Duration::from_secs(10 * 60);
/// Changes remembered at most.
pub const MAX_CHANGES: usize = 100_000;
/// Bytes of keys and replaced values that the memory keeps alive at most.
pub const MAX_BYTES: usize = 64 << 20;
/// What a change is reckoned beside its key and value.
const CHANGE_BYTES: usize = 320;

/// Old changes that one command forgets at most: after ten quiet minutes all of them are old at once.
const FORGET_SLICE: usize = 256;

/// What one command made of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The command's index.
    pub index: Index,
    /// The command's stamp.
    pub at: Timestamp,
    /// The key.
    pub key: Key,
    /// What was there before.
    pub before: Option<Arc<Entry>>,
    /// What is there since; `None` if it was deleted.
    pub after: Option<Arc<Entry>>,
}

/// What an answer about the past cannot go beyond.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryWindow {
    /// The oldest index whose state is remembered.
    pub oldest: Index,
    /// The index of the last change of anything.
    pub newest: Index,
}

/// A prefix that was deleted as a whole. It stands for a change of each of its rows, unless the same command has a
/// change of its own for that key.
#[derive(Debug, Clone)]
struct DeletedTree {
    index: Index,
    at: Timestamp,
    rows: EntryTable,
    bytes: usize,
}

/// The changes of the last minutes.
#[derive(Debug, Clone, Default)]
pub struct History {
    changes: OrdMap<(Index, Key), Arc<Change>>,
    by_key: OrdSet<(Key, Index)>,
    /// The oldest first. They have [`MAX_CHANGES`] and [`MAX_BYTES`] to themselves.
    trees: Arc<Vec<DeletedTree>>,
    bytes: usize,
    /// Everything after this index is remembered.
    since: Index,
    /// The stamp of the command that is being applied.
    now: Timestamp,
}

/// Equal states may remember differently.
impl PartialEq for History {
    fn eq(&self, _other: &History) -> bool {
        true
    }
}

impl History {
    /// The oldest index whose state is remembered.
    pub fn since(&self) -> Index {
        self.since
    }

    /// Begins anew: nothing is remembered of what led to the state as of `index`.
    pub(in crate::state) fn begin_at(&mut self, index: Index) {
        *self = History { since: index, now: self.now, ..History::default() };
    }

    /// A command stamped so is applied next: what is too old is forgotten.
    pub(in crate::state) fn turn(&mut self, now: Timestamp) {
        self.now = now;
        while self.trees.first().is_some_and(|tree| tree.index <= self.since || now.since(tree.at) > LIFE) {
            self.forget_oldest_tree();
        }
        for _ in 0..FORGET_SLICE {
            if !self.changes.get_min().is_some_and(|(_, change)| change.index <= self.since || now.since(change.at) > LIFE) {
                break;
            }
            self.forget_oldest();
        }
    }

    /// Notes that the command that is being applied deleted `rows`, which is all there was below `prefix`.
    pub(in crate::state) fn note_tree(&mut self, index: Index, prefix: &Key, rows: EntryTable) {
        // Once a transaction has deleted too much to be remembered, the rows of its further prefixes are not weighed.
        if rows.len() > MAX_CHANGES || self.since >= index {
            self.since = self.since.max(index);
            return;
        }
        let written = self.changes.range((index, prefix.clone())..).map(|((_, key), _)| key).take_while(|key| key.starts_with(prefix));
        for key in written.cloned().collect::<Vec<Key>>() {
            self.note(index, &key, None, None);
        }
        let bytes = rows.values().map(|row| CHANGE_BYTES + row.key.len() + row.value.len()).sum();
        Arc::make_mut(&mut self.trees).push(DeletedTree { index, at: self.now, rows, bytes });
        let sum = |trees: &[DeletedTree], of: fn(&DeletedTree) -> usize| trees.iter().map(of).sum::<usize>();
        while sum(&self.trees, |tree| tree.rows.len()) > MAX_CHANGES || sum(&self.trees, |tree| tree.bytes) > MAX_BYTES {
            self.forget_oldest_tree();
        }
    }

    fn forget_oldest_tree(&mut self) {
        self.since = self.since.max(Arc::make_mut(&mut self.trees).remove(0).index);
    }

    fn change_in(&self, tree: &DeletedTree, row: &Arc<Entry>) -> Option<Arc<Change>> {
        let change = || Arc::new(Change { index: tree.index, at: tree.at, key: row.key.clone(), before: Some(row.clone()), after: None });
        (!self.changes.contains_key(&(tree.index, row.key.clone()))).then(change)
    }

    /// What the deleted trees after `index` did below `prefix`, in the order of their indexes.
    fn tree_changes<'a>(&'a self, prefix: &'a Key, index: Index) -> impl Iterator<Item = Arc<Change>> {
        let trees = self.trees.iter().filter(move |tree| tree.index > index);
        trees.flat_map(move |tree| tree.rows.below(prefix).filter_map(move |row| self.change_in(tree, row)))
    }

    /// Notes a change of the command that is being applied. Of several of one key the last counts.
    pub(in crate::state) fn note(&mut self, index: Index, key: &Key, before: Option<Arc<Entry>>, after: Option<Arc<Entry>>) {
        let earlier = self.changes.remove(&(index, key.clone()));
        let before = match earlier {
            Some(earlier) => {
                self.bytes -= bytes_of(&earlier);
                earlier.before.clone()
            }
            None => before
                .or_else(|| self.trees.iter().rev().take_while(|tree| tree.index == index).find_map(|tree| tree.rows.get(key)).cloned()),
        };
        let change = Change { index, at: self.now, key: key.clone(), before, after };
        self.bytes += bytes_of(&change);
        self.by_key.insert((key.clone(), index));
        self.changes.insert((index, key.clone()), Arc::new(change));
        while is_at_bound("change-history", self.changes.len(), MAX_CHANGES + 1, 32) || self.bytes > MAX_BYTES {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        let Some((place, change)) = self.changes.get_min().cloned() else { return };
        self.changes.remove(&place);
        self.bytes -= bytes_of(&change);
        let (index, key) = place;
        self.by_key.remove(&(key, index));
        self.since = self.since.max(index);
    }

    /// The changes of one key, the oldest first.
    pub fn of_key(&self, key: &Key) -> impl Iterator<Item = Arc<Change>> {
        let places = self.by_key.range((key.clone(), 0)..).take_while(move |(changed, _)| changed == key);
        let single = places.filter_map(|(key, index)| self.changes.get(&(*index, key.clone())).cloned());
        let with_trees = self.trees.iter().filter_map(|tree| self.change_in(tree, tree.rows.get(key)?));
        merged(single, with_trees).filter(|change| change.index > self.since)
    }

    /// What `key` was as of `index`, which the window holds; `now` is what it is now.
    pub fn entry_at(&self, key: &Key, index: Index, now: Option<&Arc<Entry>>) -> Option<Arc<Entry>> {
        match self.of_key(key).find(|change| change.index > index) {
            Some(change) => change.before.clone(),
            None => now.cloned(),
        }
    }

    /// What the keys below `prefix` were as of `index`, which the window holds; `now` is what they are now.
    pub fn entries_at<'a>(&self, prefix: &Key, index: Index, now: impl Iterator<Item = &'a Arc<Entry>>) -> Vec<Arc<Entry>> {
        let mut entries: BTreeMap<Key, Arc<Entry>> = now.map(|entry| (entry.key.clone(), entry.clone())).collect();
        let mut last: Option<&Key> = None;
        let changed = self.by_key.range((prefix.clone(), 0)..).take_while(|(key, _)| key.starts_with(prefix));
        for (key, changed_at) in changed.filter(|(_, changed_at)| *changed_at > index) {
            // The first change after it tells what was there.
            if last.replace(key) == Some(key) {
                continue;
            }
            match self.changes.get(&(*changed_at, key.clone())).and_then(|change| change.before.clone()) {
                Some(before) => entries.insert(key.clone(), before),
                None => entries.remove(key),
            };
        }
        // Likewise for deleted trees, unless a single change came first. The oldest is applied last.
        for tree in self.trees.iter().rev().take_while(|tree| tree.index > index) {
            let is_unchanged = |key: &Key| self.by_key.range((key.clone(), index + 1)..=(key.clone(), tree.index)).next().is_none();
            entries.extend(tree.rows.below(prefix).filter(|row| is_unchanged(&row.key)).map(|row| (row.key.clone(), row.clone())));
        }
        entries.into_values().collect()
    }

    /// The changes of keys below `prefix` after `index`, in order: at least those of one command, and no further
    /// command's once there are `most`. And whether these are all there are.
    pub fn after(&self, prefix: &Key, index: Index, most: usize) -> (Vec<Arc<Change>>, bool) {
        let mut found: Vec<Arc<Change>> = Vec::new();
        let single = self.changes.range((index.saturating_add(1), Key::default())..).filter(|((_, key), _)| key.starts_with(prefix));
        let mut changes = merged(single.map(|(_, change)| change.clone()), self.tree_changes(prefix, index)).peekable();
        while let Some(change) = changes.next_if(|next| found.len() < most || found.last().is_none_or(|last| last.index == next.index)) {
            found.push(change);
        }
        found.sort_by(|one, other| (one.index, &one.key).cmp(&(other.index, &other.key)));
        (found, changes.peek().is_none())
    }
}

/// Two runs of changes as one, each in the order of their indexes.
fn merged(one: impl Iterator<Item = Arc<Change>>, other: impl Iterator<Item = Arc<Change>>) -> impl Iterator<Item = Arc<Change>> {
    let (mut one, mut other) = (one.peekable(), other.peekable());
    std::iter::from_fn(move || one.next_if(|next| other.peek().is_none_or(|rival| next.index <= rival.index)).or_else(|| other.next()))
}

fn bytes_of(change: &Change) -> usize {
    CHANGE_BYTES + change.key.len() + change.before.as_ref().map_or(0, |before| before.value.len())
}

#[cfg(test)]
mod tests;
