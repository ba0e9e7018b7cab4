//! A persistent list of instances, with structural sharing between versions.
//!
//! Rows are stored in immutable *chunks*. If one of 10,000 instances changes, the new list has one new chunk and
//! pointers to the other 156. Comparing, filtering and hashing skip the chunks that they have already seen.

use super::Instance;
use super::fingerprint::Fingerprint;
use super::heap::instance_bytes;
use super::preference::PreferredMemo;
use super::size::encoded_bytes;
use muster_model::heap_size::{HeapSize, arc_bytes, buffer_bytes};
use muster_model::simulation::bound;
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::Index;
use std::sync::{Arc, OnceLock};

/// Maximum rows per chunk from a [`ListBuilder`]. A change copies one chunk, plus one pointer per chunk.
pub(super) fn chunk_rows() -> usize {
    bound("shared-answer", 64, 2)
}

/// Instances in order. A clone shares all rows.
#[derive(Clone, Default)]
pub struct InstanceList {
    chunks: Vec<Arc<InstanceChunk>>,
    len: usize,
    /// What preferences have chosen from it.
    pub(super) preferred: PreferredMemo,
}

static NO_INSTANCES: InstanceList = InstanceList {
    chunks: Vec::new(),
    len: 0,
    preferred: PreferredMemo::new(),
};

/// A non-empty run of rows.
#[derive(Debug, Clone)]
pub(super) struct InstanceChunk {
    pub(super) rows: Vec<Instance>,
    fingerprint: OnceLock<Fingerprint>,
    encoded_bytes: OnceLock<usize>,
    decoded_bytes: OnceLock<usize>,
    pub(super) heap_bytes: usize,
}

impl InstanceChunk {
    pub(super) fn of(rows: Vec<Instance>) -> Option<Arc<InstanceChunk>> {
        (!rows.is_empty()).then(|| {
            Arc::new(InstanceChunk {
                heap_bytes: arc_bytes(size_of::<InstanceChunk>()) + instance_bytes(&rows),
                rows,
                fingerprint: OnceLock::new(),
                encoded_bytes: OnceLock::new(),
                decoded_bytes: OnceLock::new(),
            })
        })
    }
}

/// A row's position, for constant-time lookup in one list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowPosition {
    chunk: u32,
    row: u32,
}

/// One segment of the diff between two lists.
#[derive(Debug)]
pub struct ListStretch<'a> {
    /// Rows that only the older list is known to have.
    pub old: Vec<&'a Instance>,
    /// What the newer list has in their place. Most of these rows may be the same.
    pub new: Vec<&'a Instance>,
    /// Number of shared rows that follow.
    pub shared: usize,
}

impl InstanceList {
    /// The empty list.
    pub const EMPTY: &'static InstanceList = &NO_INSTANCES;

    pub(super) fn of_chunks(chunks: impl IntoIterator<Item = Arc<InstanceChunk>>) -> InstanceList {
        let chunks: Vec<_> = chunks.into_iter().collect();
        InstanceList {
            len: chunks.iter().map(|chunk| chunk.rows.len()).sum(),
            chunks,
            preferred: PreferredMemo::new(),
        }
    }

    pub(super) fn chunks(&self) -> &[Arc<InstanceChunk>] {
        &self.chunks
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The first row.
    pub fn first(&self) -> Option<&Instance> {
        self.iter().next()
    }

    /// All rows.
    pub fn iter(&self) -> impl Iterator<Item = &Instance> {
        self.chunks.iter().flat_map(|chunk| &chunk.rows)
    }

    /// All rows with their positions.
    pub fn positions(&self) -> impl Iterator<Item = (RowPosition, &Instance)> {
        let chunks = self.chunks.iter().zip(0..);
        chunks.flat_map(|(rows, chunk)| {
            rows.rows
                .iter()
                .zip(0..)
                .map(move |(instance, row)| (RowPosition { chunk, row }, instance))
        })
    }

    /// The rows themselves, copied if they are shared.
    pub fn into_vec(self) -> Vec<Instance> {
        let mut chunks = self
            .chunks
            .into_iter()
            .map(|chunk| Arc::unwrap_or_clone(chunk).rows);
        let mut rows = chunks.next().unwrap_or_default();
        rows.extend(chunks.flatten());
        rows
    }

    /// Lets `change` modify the rows freely. Afterwards none is shared.
    pub fn change<T>(&mut self, change: impl FnOnce(&mut Vec<Instance>) -> T) -> T {
        let mut rows = std::mem::take(self).into_vec();
        let result = change(&mut rows);
        *self = rows.into();
        result
    }

    /// Number of leading rows for which `before` is true, like [`slice::partition_point`].
    pub(super) fn count_before(&self, before: impl Fn(&Instance) -> bool) -> usize {
        let (whole, rest) = self.chunks.split_at(
            self.chunks
                .partition_point(|chunk| chunk.rows.last().is_some_and(&before)),
        );
        whole.iter().map(|chunk| chunk.rows.len()).sum::<usize>()
            + rest
                .first()
                .map_or(0, |chunk| chunk.rows.partition_point(before))
    }

    /// Diffs two lists without visiting the rows that they share.
    pub fn stretches_to<'a>(&'a self, newer: &'a InstanceList) -> Vec<ListStretch<'a>> {
        let rows = |chunks: &'a [Arc<InstanceChunk>]| {
            chunks
                .iter()
                .flat_map(|chunk| &chunk.rows)
                .collect::<Vec<_>>()
        };
        let (mut stretches, mut old, mut unmatched) =
            (Vec::<ListStretch<'a>>::new(), &self.chunks[..], 0);
        for (at, chunk) in newer.chunks.iter().enumerate() {
            let Some(skipped) = old.iter().position(|held| Arc::ptr_eq(held, chunk)) else {
                continue;
            };
            match stretches.last_mut() {
                Some(last) if skipped == 0 && unmatched == at => last.shared += chunk.rows.len(),
                Some(_) | None => {
                    let (old, new) = (rows(&old[..skipped]), rows(&newer.chunks[unmatched..at]));
                    stretches.push(ListStretch {
                        old,
                        new,
                        shared: chunk.rows.len(),
                    });
                }
            }
            (old, unmatched) = (&old[skipped + 1..], at + 1);
        }
        stretches.push(ListStretch {
            old: rows(old),
            new: rows(&newer.chunks[unmatched..]),
            shared: 0,
        });
        stretches
    }

    /// The encoded size, which is exact only up to `enough`. A chunk is measured once for all lists that share it.
    pub(crate) fn encoded_bytes(&self, enough: usize) -> usize {
        let mut bytes = 0;
        for chunk in &self.chunks {
            let Some(left) = enough.checked_sub(bytes) else {
                break;
            };

            let known = chunk.encoded_bytes.get().copied();
            let measured = known.unwrap_or_else(|| encoded_bytes(&chunk.rows, left));
            if measured <= left {
                chunk.encoded_bytes.get_or_init(|| measured);
            }
            bytes += measured;
        }
        bytes
    }

    /// Its memory, without the nodes, services and checks that it points to.
    pub(crate) fn heap_bytes(&self) -> usize {
        let chunks = self.chunks.iter().map(|chunk| chunk.heap_bytes);
        buffer_bytes(&self.chunks) + chunks.sum::<usize>()
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        let of_rows = |chunk: &InstanceChunk| {
            Fingerprint::sum(chunk.rows.iter().map(Fingerprint::of_instance))
        };
        Fingerprint::sum(
            self.chunks
                .iter()
                .map(|chunk| *chunk.fingerprint.get_or_init(|| of_rows(chunk))),
        )
    }
}

/// Builds a list from an older one in a single pass.
#[derive(Debug)]
pub struct ListBuilder<'a> {
    /// What is left of the older list: the rest of one chunk, then whole ones.
    begun: &'a [Instance],
    left: &'a [Arc<InstanceChunk>],
    chunks: Vec<Arc<InstanceChunk>>,
    /// Rows that are in no chunk yet.
    loose: Vec<Instance>,
    copied: usize,
}

impl<'a> ListBuilder<'a> {
    /// Starts before the first row of `old`.
    pub fn new(old: &'a InstanceList) -> ListBuilder<'a> {
        ListBuilder {
            begun: &[],
            left: &old.chunks,
            chunks: Vec::with_capacity(old.chunks.len() + 1),
            loose: Vec::new(),
            copied: 0,
        }
    }

    /// Keeps the next `count` rows; `None` if there are fewer.
    pub fn keep(&mut self, mut count: usize) -> Option<()> {
        let (small, most) = (chunk_rows() / 4, chunk_rows());
        while count > 0 {
            match self.left.split_first() {
                // Merge small pieces with their neighbours, or the list would fragment into single rows.
                Some((chunk, left))
                    if self.begun.is_empty()
                        && (small..=count.min(most)).contains(&chunk.rows.len())
                        && !(1..small).contains(&self.loose.len()) =>
                {
                    self.close_chunks();
                    self.chunks.push(chunk.clone());
                    (self.left, count) = (left, count - chunk.rows.len());
                }
                Some(_) | None => {
                    let rows = self.next_rows(count)?;
                    self.loose.extend_from_slice(rows);
                    count -= rows.len();
                }
            }
        }
        Some(())
    }

    /// Drops the next `count` rows; `None` if there are fewer.
    pub fn skip(&mut self, mut count: usize) -> Option<()> {
        while count > 0 {
            count -= self.next_rows(count)?.len();
        }
        Some(())
    }

    /// Drops the next row and returns it.
    pub fn take(&mut self) -> Option<&'a Instance> {
        self.next_rows(1)?.first()
    }

    /// Adds a row.
    pub fn put(&mut self, row: Instance) {
        self.loose.push(row);
    }

    /// The new list, and the number of rows not shared with the old one. `None` if the old one was not fully consumed.
    pub fn finish(mut self) -> Option<(InstanceList, usize)> {
        self.close_chunks();
        (self.begun.is_empty() && self.left.is_empty())
            .then(|| (InstanceList::of_chunks(self.chunks), self.copied))
    }

    /// At least one row and at most `most`.
    fn next_rows(&mut self, most: usize) -> Option<&'a [Instance]> {
        if self.begun.is_empty() {
            self.begun = &self.left.split_off_first()?.rows;
        }
        self.begun.split_off(..most.min(self.begun.len()))
    }

    fn close_chunks(&mut self) {
        self.copied += self.loose.len();
        let mut rows = self.loose.drain(..);
        // In equal parts: 65 rows become 33 and 32, and both have room to grow.
        for parts in (1..=rows.len().div_ceil(chunk_rows())).rev() {
            let count = rows.len().div_ceil(parts);
            self.chunks
                .extend(InstanceChunk::of(rows.by_ref().take(count).collect()));
        }
    }
}

/// As a single chunk, which is quickest for a list that is used once.
impl From<Vec<Instance>> for InstanceList {
    fn from(rows: Vec<Instance>) -> InstanceList {
        InstanceList::of_chunks(InstanceChunk::of(rows))
    }
}

impl FromIterator<Instance> for InstanceList {
    fn from_iter<I: IntoIterator<Item = Instance>>(rows: I) -> InstanceList {
        Vec::from_iter(rows).into()
    }
}

impl Index<RowPosition> for InstanceList {
    type Output = Instance;

    fn index(&self, at: RowPosition) -> &Instance {
        &self.chunks[at.chunk as usize].rows[at.row as usize]
    }
}

/// A chunk is measured once for all lists that share it.
impl HeapSize for InstanceList {
    fn heap_size(&self) -> usize {
        buffer_bytes(&self.chunks) + self.chunks[..].heap_size()
    }
}

impl HeapSize for InstanceChunk {
    fn heap_size(&self) -> usize {
        *self.decoded_bytes.get_or_init(|| self.rows.heap_size())
    }
}

impl PartialEq for InstanceList {
    fn eq(&self, other: &InstanceList) -> bool {
        let sizes = [self, other].map(|list| list.chunks.iter().map(|chunk| chunk.rows.len()));
        let [own_sizes, other_sizes] = sizes;
        if own_sizes.eq(other_sizes) {
            return self
                .chunks
                .iter()
                .zip(&other.chunks)
                .all(|(one, other)| Arc::ptr_eq(one, other) || one.rows == other.rows);
        }
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl std::fmt::Debug for InstanceList {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// Serialized as a plain sequence.
impl Serialize for InstanceList {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut sequence = to.serialize_seq(Some(self.len))?;
        self.iter()
            .try_for_each(|row| sequence.serialize_element(row))?;
        sequence.end()
    }
}

impl<'de> Deserialize<'de> for InstanceList {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<InstanceList, D::Error> {
        Vec::deserialize(from).map(InstanceList::from)
    }
}

#[cfg(test)]
mod tests;
