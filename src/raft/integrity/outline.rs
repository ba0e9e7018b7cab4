//! Which entry a log has at which index, without the entries.

use crate::types::LogId;
use crate::wal::EntryId;
use muster_model::Index;
use muster_runtime::Runtime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// An entry's identity. Points compare as the ends of logs do in an election: by term, then by index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogPoint {
    pub term: u64,
    pub index: Index,
}

impl LogPoint {
    pub(crate) fn of<R: Runtime>(id: LogId<R>) -> LogPoint {
        LogPoint {
            term: id.committed_leader_id().term,
            index: id.index(),
        }
    }

    /// Whether no log can hold both entries, because terms never fall along a log.
    pub(super) fn contradicts(self, other: LogPoint) -> bool {
        self.cmp(&other) != self.index.cmp(&other.index)
    }
}

impl From<EntryId> for LogPoint {
    fn from(EntryId { index, term }: EntryId) -> LogPoint {
        LogPoint { term, index }
    }
}

impl From<LogPoint> for EntryId {
    fn from(LogPoint { term, index }: LogPoint) -> EntryId {
        EntryId { index, term }
    }
}

impl fmt::Display for LogPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} of term {}", self.index, self.term)
    }
}

/// The first and the last known index of each term in a log. All entries between them are of that term.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogOutline(BTreeMap<u64, (Index, Index)>);

impl LogOutline {
    pub(super) fn add(&mut self, LogPoint { term, index }: LogPoint) {
        let (first, last) = self.0.entry(term).or_insert((index, index));
        *first = index.min(*first);
        *last = index.max(*last);
    }

    pub(super) fn last(&self) -> Option<LogPoint> {
        let (&term, &(_, index)) = self.0.last_key_value()?;
        Some(LogPoint { term, index })
    }

    /// The entry at `index`, if its term is known.
    pub(super) fn at(&self, index: Index) -> Option<LogPoint> {
        let (&term, _) = self
            .0
            .iter()
            .rfind(|(_, (first, last))| (*first..=*last).contains(&index))?;
        Some(LogPoint { term, index })
    }

    /// Adds what another log shows about this one, whose end stays as it is.
    ///
    /// One leader wrote all entries of a term. So two logs that both have some are equal up to the first of them
    /// (Raft's log matching property).
    pub(super) fn learn_from(&mut self, other: &LogOutline) {
        let Some(&shared) = self.0.keys().rfind(|term| other.0.contains_key(term)) else {
            return;
        };

        for (&term, &(first, last)) in other.0.range(..shared) {
            self.add(LogPoint { term, index: first });
            self.add(LogPoint { term, index: last });
        }
        let first = other.0[&shared].0.min(self.0[&shared].0);
        self.add(LogPoint {
            term: shared,
            index: first,
        });
    }
}

impl FromIterator<LogPoint> for LogOutline {
    fn from_iter<I: IntoIterator<Item = LogPoint>>(points: I) -> LogOutline {
        let mut outline = LogOutline::default();
        for point in points {
            outline.add(point);
        }
        outline
    }
}
