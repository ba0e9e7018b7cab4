//! A sorted entry table from which a whole prefix can be detached without visiting its rows.
//!
//! Rows are stored in shards of adjacent keys. Detaching a million keys moves four thousand shards and splits two.

use super::Entry;
use imbl::OrdMap;
use muster_model::Key;
use muster_model::simulation::bound;
use std::sync::Arc;

/// A larger shard is halved. Small shards are cheaper to split (up to 256 times per transaction), but more must be
/// moved.
const SHARD_ROWS: usize = 512;

pub(super) type Shard = OrdMap<Key, Arc<Entry>>;

/// Entries by key. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub(crate) struct EntryTable {
    /// Keyed by a lower bound that is greater than all keys of the previous shard. No shard is empty.
    shards: OrdMap<Key, Shard>,
    len: usize,
}

/// Ignores shard boundaries, which depend on the order of writes.
impl PartialEq for EntryTable {
    fn eq(&self, other: &EntryTable) -> bool {
        self.len == other.len && self.values().eq(other.values())
    }
}

impl EntryTable {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn get(&self, key: &[u8]) -> Option<&Arc<Entry>> {
        self.shards.get_prev(key)?.1.get(key)
    }

    pub fn last_key(&self) -> Option<&Key> {
        Some(&self.shards.get_max()?.1.get_max()?.0)
    }

    pub fn values(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.shards.values().flat_map(Shard::values)
    }

    pub fn below<'a>(&'a self, prefix: &'a Key) -> impl Iterator<Item = &'a Arc<Entry>> {
        let rows = self
            .shards_around(prefix)
            .flat_map(|(_, shard)| shard.range(prefix.clone()..));
        rows.take_while(|(key, _)| key.starts_with(prefix))
            .map(|(_, entry)| entry)
    }

    /// The shards that may have keys with `prefix`.
    fn shards_around<'a>(&'a self, prefix: &'a Key) -> impl Iterator<Item = (&'a Key, &'a Shard)> {
        let first = self
            .shards
            .get_prev(prefix)
            .map_or(prefix, |(start, _)| start);
        self.shards
            .range(first.clone()..)
            .take_while(move |(start, _)| *start < prefix || start.starts_with(prefix))
    }

    /// Returns the entry that it replaces.
    pub fn insert(&mut self, entry: Arc<Entry>) -> Option<Arc<Entry>> {
        let shard = match self.shards.get_prev_mut(&entry.key) {
            Some((_, shard)) => shard,
            None => self.shards.entry(Key::default()).or_default(),
        };
        let before = shard.insert(entry.key.clone(), entry);
        self.len += usize::from(before.is_none());
        if shard.len() > bound("large-delete", SHARD_ROWS, 2) {
            let upper: Vec<Key> = shard.keys().skip(shard.len() / 2).cloned().collect();
            let moved = split_off(shard, &upper);
            self.shards.insert(upper[0].clone(), moved);
        }
        before
    }

    pub fn remove(&mut self, key: &Key) -> Option<Arc<Entry>> {
        let (start, shard) = self.shards.get_prev_mut(key)?;
        let removed = shard.remove(key)?;
        self.len -= 1;
        if shard.is_empty() {
            let start = start.clone();
            self.shards.remove(&start);
        }
        Some(removed)
    }

    /// Moves all entries with `prefix` into a table of their own.
    pub fn take_below(&mut self, prefix: &Key) -> EntryTable {
        let starts: Vec<Key> = self
            .shards_around(prefix)
            .map(|(start, _)| start.clone())
            .collect();
        let mut taken = EntryTable::default();
        for (place, start) in starts.iter().enumerate() {
            let mut shard = self.shards.remove(start).unwrap_or_default();
            if place == 0 || place + 1 == starts.len() {
                let (below, others) = cut(shard, prefix);
                self.add_shard(start, others);
                shard = below;
            }
            taken.len += shard.len();
            taken.add_shard(start, shard);
        }
        self.len -= taken.len;
        taken
    }

    fn add_shard(&mut self, start: &Key, shard: Shard) {
        if !shard.is_empty() {
            self.shards.insert(start.clone(), shard);
        }
    }

    pub(super) fn shards(&self) -> impl Iterator<Item = &Shard> {
        self.shards.values()
    }
}

fn split_off(shard: &mut Shard, keys: &[Key]) -> Shard {
    keys.iter()
        .filter_map(|key| shard.remove_with_key(key))
        .collect()
}

/// Splits a shard into the rows under `prefix` and the rest, moving the smaller part.
fn cut(mut shard: Shard, prefix: &Key) -> (Shard, Shard) {
    let below = || {
        shard
            .range(prefix.clone()..)
            .map(|(key, _)| key)
            .take_while(|key| key.starts_with(prefix))
    };
    let moves_below = below().count() * 2 <= shard.len();
    let keys: Vec<Key> = if moves_below {
        below().cloned().collect()
    } else {
        shard
            .keys()
            .filter(|key| !key.starts_with(prefix))
            .cloned()
            .collect()
    };
    let moved = split_off(&mut shard, &keys);
    if moves_below {
        (moved, shard)
    } else {
        (shard, moved)
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Entry, Key, Shard, cut};

    #[test]
    fn a_cut_leaves_the_larger_part_where_it_is() {
        let row = |key: Key| {
            Arc::new(Entry {
                key,
                value: [].into(),
                flags: 0,
                hold: None,
                create_index: 1,
                modify_index: 1,
            })
        };
        let shard: Shard = (0..300)
            .map(|n| Key::from(&*format!("k/{n:03}")))
            .map(|key| (key.clone(), row(key)))
            .collect();
        // A moved row has a different address.
        let stays = |part: &Shard, key: &[u8]| {
            std::ptr::eq(part.get(key).unwrap(), shard.get(key).unwrap())
        };
        let (below, others) = cut(shard.clone(), &"k/".into());
        assert!((below.len(), others.len()) == (300, 0) && stays(&below, b"k/250"));
        let (below, others) = cut(shard.clone(), &"k/01".into());
        assert!((below.len(), others.len()) == (10, 290) && stays(&others, b"k/250"));
    }
}
