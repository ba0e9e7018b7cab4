//! The KV changes of the last few minutes, for point-in-time reads and change feeds.
//!
//! History is local to a server: it is not in snapshots, and starts over when one is loaded or restored. Changes are
//! identified by index, so all servers answer alike within their windows. A read before the window is rejected with the
//! window's first index.

use super::Entry;
use super::table::EntryTable;
use crate::backup::MAX_DISORDER;
use imbl::OrdMap;
use muster_model::codec::optional_fields;
use muster_model::memory::MemoryOwner;
use muster_model::simulation::is_at_bound;
use muster_model::{AclId, Index, Key, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Retention time, measured by command timestamps.
pub const LIFE: Duration = Duration::from_secs(10 * 60);
/// Maximum changes retained.
pub const MAX_CHANGES: usize = 100_000;
/// Maximum bytes of keys and replaced values retained.
pub const MAX_BYTES: usize = 64 << 20;
/// Estimated overhead of a change, in addition to its key and value.
const CHANGE_BYTES: usize = 320;

/// Maximum expired changes dropped per command: after ten idle minutes all of them expire at once.
const FORGET_SLICE: usize = 256;

/// The effect of one command on one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The command's index.
    pub index: Index,
    /// The command's timestamp.
    pub at: Timestamp,
    /// The key.
    pub key: Key,
    /// The previous entry; `None` if the key was created.
    pub before: Option<Arc<Entry>>,
    /// The new entry; `None` if the key was deleted.
    pub after: Option<Arc<Entry>>,
    /// What format level 5 has added. It is set only in a response.
    pub optional: ChangeFields,
}

optional_fields! {
    /// The optional fields of a change.
    pub struct ChangeFields {
        /// The accessor of the token that has made it.
        1 => pub author: Option<AclId>,
    }
}

/// The range of indexes that can be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryWindow {
    /// The oldest readable index.
    pub oldest: Index,
    /// Index of the last change.
    pub newest: Index,
}

/// A bulk prefix deletion. It implies a change for each of its rows, unless the same command has an explicit one for
/// that key.
#[derive(Debug, Clone)]
struct DeletedTree {
    index: Index,
    at: Timestamp,
    rows: EntryTable,
    bytes: usize,
}

/// A change, linked to the one before it of the same key. That may have expired.
#[derive(Debug, Clone)]
struct LinkedChange {
    change: Arc<Change>,
    previous: Option<Index>,
}

/// The changes of the last minutes.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// A queue: it changes only at its two ends, so a write copies little of what the published states share.
    changes: OrdMap<(Index, Key), LinkedChange>,
    /// The newest change of each key.
    newest: OrdMap<Key, Index>,
    /// Oldest first. [`MAX_CHANGES`] and [`MAX_BYTES`] apply to them separately.
    trees: Arc<Vec<DeletedTree>>,
    bytes: usize,
    /// A server's own limit below [`MAX_BYTES`].
    max_bytes: Option<usize>,
    /// All changes after this index are retained.
    since: Index,
    /// So are all changes after this time, once a command has told one.
    known_from: Option<Timestamp>,
    /// The changes up to this index were stamped by a clock that has been set back since.
    stepped_after: Index,
    /// Timestamp of the command being applied.
    now: Timestamp,
    /// Its author.
    author: Option<AclId>,
    /// Apart from the changes, so that no response has them unless it asks.
    authors: OrdMap<Index, AclId>,
}

/// History does not affect the equality of states.
impl PartialEq for History {
    fn eq(&self, _other: &History) -> bool {
        true
    }
}

impl History {
    /// The oldest readable index.
    pub fn since(&self) -> Index {
        self.since
    }

    /// The index whose keys were those at `time`, where `newest` is the state's. `None` if it is not remembered.
    pub fn index_at(&self, time: Timestamp, newest: Index) -> Option<Index> {
        if self.known_from? > time {
            return None;
        }

        let changes = self.changes.values().rev();
        let changes = changes.map(|it| (it.change.index, it.change.at));
        let trees = self.trees.iter().rev().map(|it| (it.index, it.at));
        let oldest = self.since.max(self.stepped_after);
        let is_later = |(index, at): &(Index, Timestamp)| *index > oldest && *at > time;

        let later = changes
            .take_while(is_later)
            .chain(trees.take_while(is_later));
        Some(later.map(|(index, _)| index - 1).min().unwrap_or(newest))
    }

    pub(crate) fn limit_by_memory(&mut self, memory_bytes: u64) {
        self.max_bytes = Some(MemoryOwner::History.share_of(Some(memory_bytes)));
    }

    /// The memory of the changes and of the deleted trees.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.trees.iter().map(|tree| tree.bytes).sum::<usize>()
    }

    fn max_bytes(&self) -> usize {
        self.max_bytes.unwrap_or(MAX_BYTES).min(MAX_BYTES)
    }

    /// Clears the history at `index` if a restore of `bytes` needs its memory. The restore's end would clear it anyway.
    pub(crate) fn make_room(&mut self, index: Index, bytes: u64) {
        if self.max_bytes.is_some_and(|share| bytes > share as u64) {
            self.begin_at(index);
        }
    }

    /// Clears the history, so that it starts at `index`.
    pub(crate) fn begin_at(&mut self, index: Index) {
        *self = History {
            since: index,
            now: self.now,
            max_bytes: self.max_bytes,
            ..History::default()
        };
    }

    /// Sets the timestamp of the next command and drops expired changes.
    pub(crate) fn turn(&mut self, now: Timestamp) {
        if self.now.since(now) > MAX_DISORDER {
            let last_change = self.changes.get_max().map(|((index, _), _)| *index);
            let last_tree = self.trees.last().map(|it| it.index);
            self.stepped_after = last_change.max(last_tree).unwrap_or_default();
            self.known_from = None;
        }
        self.known_from.get_or_insert(now);
        self.now = now;

        while self
            .trees
            .first()
            .is_some_and(|tree| tree.index <= self.since || now.since(tree.at) > LIFE)
        {
            self.forget_oldest_tree();
        }
        self.forget_expired(FORGET_SLICE);
    }

    /// Drops up to `most` changes that are too old, or before the window.
    pub(crate) fn forget_expired(&mut self, most: usize) {
        for _ in 0..most {
            if !self.changes.get_min().is_some_and(|(_, oldest)| {
                oldest.change.index <= self.since || self.now.since(oldest.change.at) > LIFE
            }) {
                break;
            }
            self.forget_oldest();
        }
    }

    /// Whether more changes are before the window than the next command would drop, as after a large prefix deletion.
    /// They keep the deleted values in memory.
    pub(crate) fn has_backlog(&self) -> bool {
        let beyond_slice = self.changes.keys().nth(FORGET_SLICE);
        beyond_slice.is_some_and(|(index, _)| *index <= self.since)
    }

    /// Sets the author of the next command.
    pub(crate) fn set_author(&mut self, author: Option<AclId>) {
        self.author = author;
    }

    fn note_author(&mut self, index: Index) {
        let Some(author) = self.author else { return };
        self.authors.insert(index, author);

        // More than are added, so that they keep up with the changes.
        for _ in 0..2 {
            if let Some((oldest, _)) = self
                .authors
                .get_min()
                .copied()
                .filter(|it| it.0 <= self.since)
            {
                self.authors.remove(&oldest);
            }
        }
    }

    /// `change` with its author, if that is known.
    pub fn with_author(&self, change: Arc<Change>) -> Arc<Change> {
        let Some(author) = self.authors.get(&change.index).copied() else {
            return change;
        };
        Arc::new(Change {
            optional: ChangeFields {
                author: Some(author),
            },
            ..(*change).clone()
        })
    }

    /// Records that the current command deleted `rows`, which were all the rows under `prefix`.
    pub(crate) fn note_tree(&mut self, index: Index, prefix: &Key, rows: EntryTable) {
        // Once a transaction has overflowed the history, skip measuring its further prefixes.
        if rows.len() > MAX_CHANGES || self.since >= index {
            self.forget_through(index, self.now);
            return;
        }
        let written = self
            .changes
            .range((index, prefix.clone())..)
            .map(|((_, key), _)| key)
            .take_while(|key| key.starts_with(prefix));
        for key in written.cloned().collect::<Vec<Key>>() {
            self.note(index, &key, None, None);
        }
        let bytes = rows
            .values()
            .map(|row| CHANGE_BYTES + row.key.len() + row.value.len())
            .sum();
        self.note_author(index);
        Arc::make_mut(&mut self.trees).push(DeletedTree {
            index,
            at: self.now,
            rows,
            bytes,
        });
        let sum = |trees: &[DeletedTree], of: fn(&DeletedTree) -> usize| {
            trees.iter().map(of).sum::<usize>()
        };
        while sum(&self.trees, |tree| tree.rows.len()) > MAX_CHANGES
            || sum(&self.trees, |tree| tree.bytes) > self.max_bytes()
        {
            self.forget_oldest_tree();
        }
    }

    fn forget_oldest_tree(&mut self) {
        let tree = Arc::make_mut(&mut self.trees).remove(0);
        self.forget_through(tree.index, tree.at);
    }

    fn forget_through(&mut self, index: Index, at: Timestamp) {
        self.since = self.since.max(index);
        if index > self.stepped_after {
            self.known_from = self.known_from.max(Some(at));
        }
    }

    fn change_in(&self, tree: &DeletedTree, row: &Arc<Entry>) -> Option<Arc<Change>> {
        let change = || {
            Arc::new(Change {
                index: tree.index,
                at: tree.at,
                key: row.key.clone(),
                before: Some(row.clone()),
                after: None,
                optional: ChangeFields::default(),
            })
        };
        (!self.changes.contains_key(&(tree.index, row.key.clone()))).then(change)
    }

    /// The changes under `prefix` from bulk deletions after `index`, in index order.
    fn tree_changes<'a>(
        &'a self,
        prefix: &'a Key,
        index: Index,
    ) -> impl Iterator<Item = Arc<Change>> {
        let trees = self.trees.iter().filter(move |tree| tree.index > index);
        trees.flat_map(move |tree| {
            tree.rows
                .below(prefix)
                .filter_map(move |row| self.change_in(tree, row))
        })
    }

    /// Records a change by the current command. Of several to one key, the last wins.
    pub(crate) fn note(
        &mut self,
        index: Index,
        key: &Key,
        before: Option<Arc<Entry>>,
        after: Option<Arc<Entry>>,
    ) {
        let mut previous = self.newest.insert(key.clone(), index);
        let mut earlier = None;
        if previous == Some(index) {
            let replaced = self.changes.remove(&(index, key.clone()));
            let replaced = replaced.expect("the newest change of a key is retained");
            previous = replaced.previous;
            earlier = Some(replaced.change);
        }

        let before = match earlier {
            Some(earlier) => {
                self.bytes -= bytes_of(&earlier);
                earlier.before.clone()
            }
            None => before.or_else(|| {
                self.trees
                    .iter()
                    .rev()
                    .take_while(|tree| tree.index == index)
                    .find_map(|tree| tree.rows.get(key))
                    .cloned()
            }),
        };
        let change = Change {
            index,
            at: self.now,
            key: key.clone(),
            before,
            after,
            optional: ChangeFields::default(),
        };
        self.note_author(index);
        self.bytes += bytes_of(&change);
        let change = Arc::new(change);
        self.changes
            .insert((index, key.clone()), LinkedChange { change, previous });

        while is_at_bound("change-history", self.changes.len(), MAX_CHANGES + 1, 32)
            || self.bytes > self.max_bytes()
        {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        let Some((place, LinkedChange { change, .. })) = self.changes.get_min().cloned() else {
            return;
        };
        self.changes.remove(&place);
        self.bytes -= bytes_of(&change);

        if self.newest.get(&change.key) == Some(&change.index) {
            self.newest.remove(&change.key);
        }
        self.forget_through(change.index, change.at);
    }

    /// The changes of `key` after `index`, newest first, without those of bulk deletions.
    fn changes_after<'a>(
        &'a self,
        key: &'a Key,
        index: Index,
    ) -> impl Iterator<Item = &'a Arc<Change>> {
        let find = move |at: Option<Index>| {
            let at = at.filter(|at| *at > index)?;
            self.changes.get(&(at, key.clone()))
        };

        let newest = find(self.newest.get(key).copied());
        std::iter::successors(newest, move |later| find(later.previous)).map(|it| &it.change)
    }

    /// The changes under `prefix` after `index`, oldest first, without those of bulk deletions.
    fn changes_below<'a>(
        &'a self,
        prefix: &'a Key,
        index: Index,
    ) -> impl Iterator<Item = &'a Arc<Change>> {
        self.changes
            .range((index.saturating_add(1), Key::default())..)
            .filter(move |((_, key), _)| key.starts_with(prefix))
            .map(|(_, it)| &it.change)
    }

    /// The changes, newest first, without those of bulk deletions.
    pub fn newest_first(&self) -> impl Iterator<Item = &Arc<Change>> {
        self.changes
            .values()
            .rev()
            .map(|it| &it.change)
            .take_while(|change| change.index > self.since)
    }

    /// Whether it shows that no key under `prefix` has changed after `index`.
    pub fn proves_untouched(&self, prefix: &Key, index: Index) -> bool {
        let mut changed = self
            .newest
            .range(prefix.clone()..)
            .take_while(|(key, _)| key.starts_with(prefix));

        index >= self.since
            && changed.all(|(_, newest)| *newest <= index)
            && self.tree_changes(prefix, index).next().is_none()
    }

    /// The changes of one key, the oldest first.
    pub fn of_key(&self, key: &Key) -> impl Iterator<Item = Arc<Change>> {
        self.of_key_after(key, self.since)
    }

    fn of_key_after(&self, key: &Key, index: Index) -> impl Iterator<Item = Arc<Change>> {
        let single: Vec<Arc<Change>> = self.changes_after(key, index).cloned().collect();
        let trees = self.trees.iter().filter(move |tree| tree.index > index);
        let with_trees = trees.filter_map(|tree| self.change_in(tree, tree.rows.get(key)?));
        merged(single.into_iter().rev(), with_trees)
    }

    /// The entry of `key` as of `index`, which must be in the window. `now` is the current entry.
    pub fn entry_at(
        &self,
        key: &Key,
        index: Index,
        now: Option<&Arc<Entry>>,
    ) -> Option<Arc<Entry>> {
        match self.of_key_after(key, index.max(self.since)).next() {
            Some(change) => change.before.clone(),
            None => now.cloned(),
        }
    }

    /// The entries under `prefix` as of `index`, which must be in the window. `now` yields the current entries.
    pub fn entries_at<'a>(
        &self,
        prefix: &Key,
        index: Index,
        now: impl Iterator<Item = &'a Arc<Entry>>,
    ) -> Vec<Arc<Entry>> {
        let mut entries: BTreeMap<Key, Arc<Entry>> = now
            .map(|entry| (entry.key.clone(), entry.clone()))
            .collect();

        // The first change after `index` holds the entry as it was then.
        let mut first_changes: BTreeMap<&Key, &Change> = BTreeMap::new();
        for change in self.changes_below(prefix, index) {
            first_changes.entry(&change.key).or_insert(change);
        }
        for (&key, change) in &first_changes {
            match &change.before {
                Some(before) => entries.insert(key.clone(), before.clone()),
                None => entries.remove(key),
            };
        }

        // Likewise for deleted trees, unless a single change came first. The oldest is applied last.
        for tree in self
            .trees
            .iter()
            .rev()
            .take_while(|tree| tree.index > index)
        {
            let is_unchanged = |key: &Key| {
                let first = first_changes.get(key);
                first.is_none_or(|change| change.index > tree.index)
            };
            entries.extend(
                tree.rows
                    .below(prefix)
                    .filter(|row| is_unchanged(&row.key))
                    .map(|row| (row.key.clone(), row.clone())),
            );
        }
        entries.into_values().collect()
    }

    /// The changes under `prefix` after `index`, in order, and whether that is all of them. Stops at the first command
    /// boundary after `most` changes.
    pub fn after(&self, prefix: &Key, index: Index, most: usize) -> (Vec<Arc<Change>>, bool) {
        let mut found: Vec<Arc<Change>> = Vec::new();
        let single = self.changes_below(prefix, index).cloned();
        let mut changes = merged(single, self.tree_changes(prefix, index)).peekable();
        while let Some(change) = changes.next_if(|next| {
            found.len() < most || found.last().is_none_or(|last| last.index == next.index)
        }) {
            found.push(change);
        }
        found.sort_by(|one, other| (one.index, &one.key).cmp(&(other.index, &other.key)));
        (found, changes.peek().is_none())
    }
}

/// Merges two sequences that are sorted by index.
fn merged(
    one: impl Iterator<Item = Arc<Change>>,
    other: impl Iterator<Item = Arc<Change>>,
) -> impl Iterator<Item = Arc<Change>> {
    let (mut one, mut other) = (one.peekable(), other.peekable());
    std::iter::from_fn(move || {
        one.next_if(|next| other.peek().is_none_or(|rival| next.index <= rival.index))
            .or_else(|| other.next())
    })
}

fn bytes_of(change: &Change) -> usize {
    CHANGE_BYTES
        + change.key.len()
        + change
            .before
            .as_ref()
            .map_or(0, |before| before.value.len())
}

#[cfg(test)]
mod tests;
