//! A sorted entry table from which a whole prefix can be detached without visiting its rows.
//!
//! Rows are stored in shards of adjacent keys. Detaching a million keys moves four thousand shards and splits two.
//! Each shard knows its size and its newest row, so neither needs a visit of all rows.

use super::Entry;
use imbl::OrdMap;
use muster_model::simulation::bound;
use muster_model::{Index, Key};
use std::sync::{Arc, OnceLock};

/// A larger shard is halved. Small shards are cheaper to split (up to 256 times per transaction), but more must be
/// moved.
const SHARD_ROWS: usize = 512;

pub(super) type Shard = OrdMap<Key, Arc<Entry>>;

#[derive(Debug, Clone)]
struct SummarizedShard {
    rows: Shard,
    bytes: u64,
    /// The highest `modify_index`. Unset from the removal of that row until it is needed.
    latest: OnceLock<Index>,
}

/// Entries by key. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub(crate) struct EntryTable {
    /// Keyed by a lower bound that is greater than all keys of the previous shard. No shard is empty.
    shards: OrdMap<Key, SummarizedShard>,
    len: usize,
    bytes: u64,
}

/// Ignores shard boundaries, which depend on the order of writes.
impl PartialEq for EntryTable {
    fn eq(&self, other: &EntryTable) -> bool {
        self.len == other.len && self.values().eq(other.values())
    }
}

impl SummarizedShard {
    fn of(rows: Shard) -> SummarizedShard {
        SummarizedShard {
            bytes: rows.values().map(|entry| bytes_of(entry)).sum(),
            latest: latest_of(rows.values()).into(),
            rows,
        }
    }

    fn latest(&self) -> Index {
        *self.latest.get_or_init(|| latest_of(self.rows.values()))
    }

    /// Whether all its keys have `prefix`.
    fn is_below(&self, prefix: &Key) -> bool {
        let has_prefix = |row: Option<&(Key, _)>| row.is_some_and(|it| it.0.starts_with(prefix));
        has_prefix(self.rows.get_min()) && has_prefix(self.rows.get_max())
    }

    fn insert(&mut self, entry: Arc<Entry>) -> Option<Arc<Entry>> {
        let index = entry.modify_index;
        self.bytes += bytes_of(&entry);
        if let Some(latest) = self.latest.get_mut() {
            *latest = index.max(*latest);
        }

        let before = self.rows.insert(entry.key.clone(), entry)?;
        self.subtract(&before);
        Some(before)
    }

    fn subtract(&mut self, removed: &Entry) {
        self.bytes -= bytes_of(removed);
        if self.latest.get() == Some(&removed.modify_index) {
            self.latest.take();
        }
    }
}

impl EntryTable {
    pub fn len(&self) -> usize {
        self.len
    }

    /// The bytes of all keys and values.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn get(&self, key: &[u8]) -> Option<&Arc<Entry>> {
        self.shards.get_prev(key)?.1.rows.get(key)
    }

    pub fn last_key(&self) -> Option<&Key> {
        Some(&self.shards.get_max()?.1.rows.get_max()?.0)
    }

    pub fn values(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.shards().flat_map(Shard::values)
    }

    pub fn below<'a>(&'a self, prefix: &'a Key) -> impl Iterator<Item = &'a Arc<Entry>> {
        self.shards_around(prefix)
            .flat_map(|(_, shard)| rows_below(&shard.rows, prefix))
    }

    /// The entries from `first` on.
    pub fn starting_at(&self, first: Key) -> impl Iterator<Item = &Arc<Entry>> {
        let start = self.shards.get_prev(&first).map(|(start, _)| start);
        let shards = self.shards.range(start.unwrap_or(&first).clone()..);

        shards
            .flat_map(move |(_, shard)| shard.rows.range(first.clone()..))
            .map(|(_, entry)| entry)
    }

    /// The highest `modify_index` under `prefix`, or 0.
    pub fn latest_below(&self, prefix: &Key) -> Index {
        let latest = self.shards_around(prefix).map(|(_, shard)| {
            if shard.is_below(prefix) {
                shard.latest()
            } else {
                latest_of(rows_below(&shard.rows, prefix))
            }
        });
        latest.max().unwrap_or(0)
    }

    /// The number of entries under `prefix`.
    pub fn count_below(&self, prefix: &Key) -> usize {
        let counts = self.shards_around(prefix).map(|(_, shard)| {
            if shard.is_below(prefix) {
                shard.rows.len()
            } else {
                rows_below(&shard.rows, prefix).count()
            }
        });
        counts.sum()
    }

    /// The entries under `prefix` that were written after `index`. It visits only the shards that have changed.
    pub fn written_after<'a>(
        &'a self,
        prefix: &'a Key,
        index: Index,
    ) -> impl Iterator<Item = &'a Arc<Entry>> {
        self.shards_around(prefix)
            .filter(move |(_, shard)| shard.latest() > index)
            .flat_map(|(_, shard)| rows_below(&shard.rows, prefix))
            .filter(move |entry| entry.modify_index > index)
    }

    /// The shards that may have keys with `prefix`.
    fn shards_around<'a>(
        &'a self,
        prefix: &'a Key,
    ) -> impl Iterator<Item = (&'a Key, &'a SummarizedShard)> {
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
            None => self
                .shards
                .entry(Key::default())
                .or_insert_with(|| SummarizedShard::of(Shard::new())),
        };

        self.bytes += bytes_of(&entry);
        let before = shard.insert(entry);
        match &before {
            Some(before) => self.bytes -= bytes_of(before),
            None => self.len += 1,
        }

        if shard.rows.len() > bound("large-delete", SHARD_ROWS, 2) {
            let mut lower = std::mem::take(&mut shard.rows);
            let upper: Vec<Key> = lower.keys().skip(lower.len() / 2).cloned().collect();
            let moved = split_off(&mut lower, &upper);

            *shard = SummarizedShard::of(lower);
            self.shards
                .insert(upper[0].clone(), SummarizedShard::of(moved));
        }
        before
    }

    pub fn remove(&mut self, key: &Key) -> Option<Arc<Entry>> {
        let (start, shard) = self.shards.get_prev_mut(key)?;
        let removed = shard.rows.remove(key)?;
        shard.subtract(&removed);
        self.len -= 1;
        self.bytes -= bytes_of(&removed);

        if shard.rows.is_empty() {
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
            let mut shard = self.shards.remove(start).expect("it was just listed");
            self.len -= shard.rows.len();
            self.bytes -= shard.bytes;

            if place == 0 || place + 1 == starts.len() {
                let (below, others) = cut(shard.rows, prefix);
                self.add_shard(start, SummarizedShard::of(others));
                shard = SummarizedShard::of(below);
            }
            taken.add_shard(start, shard);
        }
        taken
    }

    fn add_shard(&mut self, start: &Key, shard: SummarizedShard) {
        if !shard.rows.is_empty() {
            self.len += shard.rows.len();
            self.bytes += shard.bytes;
            self.shards.insert(start.clone(), shard);
        }
    }

    pub(super) fn shards(&self) -> impl Iterator<Item = &Shard> {
        self.shards.values().map(|shard| &shard.rows)
    }
}

fn bytes_of(entry: &Entry) -> u64 {
    (entry.key.len() + entry.value.len()) as u64
}

fn latest_of<'a>(entries: impl Iterator<Item = &'a Arc<Entry>>) -> Index {
    entries.map(|entry| entry.modify_index).max().unwrap_or(0)
}

fn rows_below<'a>(shard: &'a Shard, prefix: &'a Key) -> impl Iterator<Item = &'a Arc<Entry>> {
    shard
        .range(prefix.clone()..)
        .take_while(|(key, _)| key.starts_with(prefix))
        .map(|(_, entry)| entry)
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
