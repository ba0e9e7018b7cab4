//! The rows that a filter took from a list, kept chunk by chunk so that the next version is filtered where it differs.

use super::instance_list::InstanceChunk;
use super::{Instance, InstanceList};
use std::sync::{Arc, Weak};

/// What a row of an answer is reckoned: the pointers to what the state holds anyway.
pub const ROW_BYTES: usize = 96;

/// What becomes of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowVerdict {
    /// It is in the answer.
    Taken,
    /// It was not asked for.
    Unwanted,
    /// The reader may not see it, and is told that there is such a row.
    Hidden,
}

/// What one filter made of one version of a list. It is of use only with the same filter.
#[derive(Debug, Default)]
pub struct Selection(Vec<FilteredChunk>);

#[derive(Debug, Clone)]
struct FilteredChunk {
    /// Keeps its address from being used again, but not its rows alive.
    source: Weak<InstanceChunk>,
    taken: Option<Arc<InstanceChunk>>,
    hides_rows: bool,
}

impl Selection {
    /// How many rows of `list` have yet to be judged.
    pub fn rows_to_judge(&self, list: &InstanceList) -> usize {
        self.paired_with(list).filter(|(_, known)| known.is_none()).map(|(chunk, _)| chunk.rows.len()).sum()
    }

    /// The same filter on another version of the list.
    #[must_use]
    pub fn of_version(&self, list: &InstanceList, judge: impl Fn(&Instance) -> RowVerdict) -> Selection {
        Selection(self.paired_with(list).map(|(chunk, known)| known.cloned().unwrap_or_else(|| filtered(chunk, &judge))).collect())
    }

    /// The rows that were taken.
    pub fn taken(&self) -> InstanceList {
        InstanceList::of_chunks(self.0.iter().filter_map(|chunk| chunk.taken.clone()))
    }

    /// Whether any row was hidden.
    pub fn hides_rows(&self) -> bool {
        self.0.iter().any(|chunk| chunk.hides_rows)
    }

    /// The memory that it takes beside its list.
    pub fn bytes(&self) -> usize {
        let own = self.0.iter().filter_map(|chunk| chunk.taken.as_ref().filter(|taken| Arc::as_ptr(taken) != chunk.source.as_ptr()));
        size_of_val(&self.0[..]) + own.map(|taken| size_of::<InstanceChunk>() + taken.rows.len() * ROW_BYTES).sum::<usize>()
    }

    fn paired_with<'a>(&'a self, list: &'a InstanceList) -> impl Iterator<Item = (&'a Arc<InstanceChunk>, Option<&'a FilteredChunk>)> {
        let mut left = &self.0[..];
        list.chunks().iter().map(move |chunk| {
            let found = left.iter().position(|known| known.source.as_ptr() == Arc::as_ptr(chunk));
            (chunk, found.and_then(|at| left.split_off(..=at)?.last()))
        })
    }
}

fn filtered(chunk: &Arc<InstanceChunk>, judge: impl Fn(&Instance) -> RowVerdict) -> FilteredChunk {
    let verdicts: Vec<RowVerdict> = chunk.rows.iter().map(judge).collect();
    let taken = if verdicts.iter().all(|verdict| *verdict == RowVerdict::Taken) {
        Some(chunk.clone())
    } else {
        let rows = chunk.rows.iter().zip(&verdicts).filter(|(_, verdict)| **verdict == RowVerdict::Taken);
        InstanceChunk::of(rows.map(|(row, _)| row.clone()).collect())
    };
    FilteredChunk { source: Arc::downgrade(chunk), taken, hides_rows: verdicts.contains(&RowVerdict::Hidden) }
}
