//! The in-memory index of the log: which entries it holds, and where their records are.

use super::format::{RecordHeader, RecordKind};
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::Range;

/// The index and term of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    /// The position in the replicated log.
    pub index: u64,
    /// The term of the leader that created it.
    pub term: u64,
}

/// The location of an entry's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordLocation {
    /// The entry's term.
    pub term: u64,
    /// The segment's number.
    pub segment: u64,
    /// The record's offset in the segment.
    pub offset: u64,
    /// The record's length, header and body.
    pub length: u32,
}

/// The log's contents after replaying all records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LiveLog {
    /// The last vote saved.
    pub vote: Option<Bytes>,
    /// The last entry purged.
    pub purged: Option<EntryId>,
    /// The index of the first of `places`.
    first: u64,
    places: VecDeque<RecordLocation>,
}

impl LiveLog {
    /// The last entry, or the last purged one if the log is empty.
    pub fn last(&self) -> Option<EntryId> {
        match self.places.back() {
            Some(place) => Some(EntryId {
                index: self.first + self.places.len() as u64 - 1,
                term: place.term,
            }),
            None => self.purged,
        }
    }

    /// The indexes present. If there are none, an empty range at the next index.
    pub fn range(&self) -> Range<u64> {
        let first = if self.places.is_empty() {
            self.unpurged()
        } else {
            self.first
        };
        first..first + self.places.len() as u64
    }

    /// The location of entry `index`.
    pub fn place(&self, index: u64) -> Option<RecordLocation> {
        let at = index.checked_sub(self.first)?;
        self.places.get(usize::try_from(at).ok()?).copied()
    }

    /// The first segment that holds an entry.
    pub fn first_segment(&self) -> Option<u64> {
        self.places.front().map(|place| place.segment)
    }

    /// Bytes of the entries after `index`.
    pub fn bytes_after(&self, index: u64) -> u64 {
        let from = (index + 1)
            .saturating_sub(self.first)
            .min(self.places.len() as u64) as usize;
        self.places
            .range(from..)
            .map(|place| u64::from(place.length))
            .sum()
    }

    /// The last entry to purge so that those up to `end` take at most `bytes`; `None` if they already do.
    pub fn last_to_purge(&self, end: u64, bytes: u64) -> Option<u64> {
        let count = (end + 1)
            .saturating_sub(self.first)
            .min(self.places.len() as u64) as usize;
        let mut sum = 0;
        let over = self.places.range(..count).rposition(|place| {
            sum += u64::from(place.length);
            sum > bytes
        })?;
        Some(self.first + over as u64)
    }

    /// The first index that is not purged.
    pub fn unpurged(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index + 1)
    }

    /// The gap between the purged entries and the first present one, if any.
    pub fn missing(&self) -> Option<Range<u64>> {
        let missing = self.unpurged()..self.first;
        (!self.places.is_empty() && !missing.is_empty()).then_some(missing)
    }

    /// Replays one record. The error names the invariant that it breaks.
    pub fn take(
        &mut self,
        record: &RecordHeader,
        body: &[u8],
        segment: u64,
        offset: u64,
    ) -> Result<(), &'static str> {
        match record.kind {
            RecordKind::Checkpoint => {
                self.vote = (!body.is_empty()).then(|| Bytes::copy_from_slice(body));
                if let Some(index) = record.index.checked_sub(1) {
                    self.purge(EntryId {
                        index,
                        term: record.term,
                    });
                }
            }
            RecordKind::Vote => self.vote = Some(Bytes::copy_from_slice(body)),
            RecordKind::Entry => {
                let length = (super::format::HEADER + body.len()) as u32;
                self.append(
                    record.index,
                    RecordLocation {
                        term: record.term,
                        segment,
                        offset,
                        length,
                    },
                )?;
            }
            RecordKind::Truncate => self.truncate_from(record.index),
            RecordKind::Purge => self.purge(EntryId {
                index: record.index,
                term: record.term,
            }),
        }
        Ok(())
    }

    /// Adds the entry after the last one.
    pub fn append(&mut self, index: u64, place: RecordLocation) -> Result<(), &'static str> {
        if self.places.is_empty() {
            if index < self.unpurged() {
                return Err("an entry that was purged is written again");
            }
            self.first = index;
        } else if index != self.first + self.places.len() as u64 {
            return Err("an entry does not follow the one before");
        }
        self.places.push_back(place);
        Ok(())
    }

    /// Drops entry `index` and all later ones.
    pub fn truncate_from(&mut self, index: u64) {
        let keep = index
            .saturating_sub(self.first)
            .min(self.places.len() as u64);
        self.places.truncate(keep as usize);
    }

    /// Drops all entries up to `last`.
    pub fn purge(&mut self, last: EntryId) {
        if last.index < self.unpurged() {
            return;
        }
        let gone = last
            .index
            .saturating_add(1)
            .saturating_sub(self.first)
            .min(self.places.len() as u64);
        self.places.drain(..gone as usize);
        self.first += gone;
        self.purged = Some(last);
    }
}
