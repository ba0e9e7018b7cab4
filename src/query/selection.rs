//! Caches a filter's result per chunk, so that only changed chunks of the next list version are filtered.

use super::instance_list::InstanceChunk;
use super::{Instance, InstanceList};
use muster_model::heap_size::buffer_bytes;
use muster_model::simulation::visited;
use std::sync::{Arc, Weak};

/// Estimated size of a result row, which only points into the state.
pub const ROW_BYTES: usize = 96;

/// A filter's decision on a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowVerdict {
    /// Included in the result.
    Taken,
    /// Does not match the filter.
    Unwanted,
    /// Hidden by ACLs; the result is flagged as filtered.
    Hidden,
}

/// One filter's result on one version of a list. Valid only with the same filter.
#[derive(Debug, Default)]
pub struct Selection(Vec<FilteredChunk>);

#[derive(Debug, Clone)]
struct FilteredChunk {
    /// Prevents reuse of the chunk's address without keeping its rows alive.
    source: Weak<InstanceChunk>,
    taken: Option<Arc<InstanceChunk>>,
    hides_rows: bool,
}

impl Selection {
    /// Number of rows in `list` that still have to be evaluated.
    pub fn rows_to_judge(&self, list: &InstanceList) -> usize {
        self.paired_with(list)
            .filter(|(_, known)| known.is_none())
            .map(|(chunk, _)| chunk.rows.len())
            .sum()
    }

    /// Applies the same filter to another version of the list.
    #[must_use]
    pub fn of_version(
        &self,
        list: &InstanceList,
        judge: impl Fn(&Instance) -> RowVerdict,
    ) -> Selection {
        self.of_version_as(list, judge, |_| None)
    }

    /// The same, where a row that is taken gives way to its `substitute`, if it has one.
    pub(crate) fn of_version_as(
        &self,
        list: &InstanceList,
        judge: impl Fn(&Instance) -> RowVerdict,
        substitute: impl Fn(&Instance) -> Option<Instance>,
    ) -> Selection {
        let chunks = self.paired_with(list).map(|(chunk, known)| {
            known
                .cloned()
                .unwrap_or_else(|| filtered(chunk, &judge, &substitute))
        });
        Selection(chunks.collect())
    }

    /// The matching rows.
    pub fn taken(&self) -> InstanceList {
        InstanceList::of_chunks(self.0.iter().filter_map(|chunk| chunk.taken.clone()))
    }

    /// Whether any row was hidden.
    pub fn hides_rows(&self) -> bool {
        self.0.iter().any(|chunk| chunk.hides_rows)
    }

    /// Memory use in bytes, excluding the list.
    pub fn bytes(&self) -> usize {
        let own = self.0.iter().filter_map(|chunk| {
            chunk
                .taken
                .as_ref()
                .filter(|taken| Arc::as_ptr(taken) != chunk.source.as_ptr())
        });
        buffer_bytes(&self.0) + own.map(|taken| taken.heap_bytes).sum::<usize>()
    }

    fn paired_with<'a>(
        &'a self,
        list: &'a InstanceList,
    ) -> impl Iterator<Item = (&'a Arc<InstanceChunk>, Option<&'a FilteredChunk>)> {
        let mut left = &self.0[..];
        list.chunks().iter().map(move |chunk| {
            let found = left
                .iter()
                .position(|known| known.source.as_ptr() == Arc::as_ptr(chunk));
            (chunk, found.and_then(|at| left.split_off(..=at)?.last()))
        })
    }
}

fn filtered(
    chunk: &Arc<InstanceChunk>,
    judge: impl Fn(&Instance) -> RowVerdict,
    substitute: impl Fn(&Instance) -> Option<Instance>,
) -> FilteredChunk {
    visited(chunk.rows.len());

    let verdicts: Vec<RowVerdict> = chunk.rows.iter().map(judge).collect();
    let is_whole = verdicts.iter().all(|verdict| *verdict == RowVerdict::Taken)
        && chunk.rows.iter().all(|row| substitute(row).is_none());
    let taken = if is_whole {
        Some(chunk.clone())
    } else {
        let rows = chunk
            .rows
            .iter()
            .zip(&verdicts)
            .filter(|(_, verdict)| **verdict == RowVerdict::Taken);
        let shown = |(row, _)| substitute(row).unwrap_or_else(|| Instance::clone(row));
        InstanceChunk::of(rows.map(shown).collect())
    };
    FilteredChunk {
        source: Arc::downgrade(chunk),
        taken,
        hides_rows: verdicts.contains(&RowVerdict::Hidden),
    }
}
