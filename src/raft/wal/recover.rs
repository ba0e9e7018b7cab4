//! Reading a log back: what to keep, what was never finished, and what must not be touched.
//!
//! Records are replayed in sequence order up to the first that is missing or damaged. Whether that is the end of what
//! was written, a write that a power loss tore, or damage, is decided by what lies behind it:
//!
//! - the next segment begins with the sequence expected: the segment before was full, and replay goes on there;
//! - a valid record behind it says that the missing one was durable: *damage*. Something acknowledged is gone, so the
//!   server must not start;
//! - neither: the missing record had not been synced when anything that survived was written. It is the *torn tail*: it
//!   and whatever survived of the unsynced records behind it was never acknowledged, and is wiped before anything is
//!   written again.
//!
//! So what is recovered is a prefix of what was written, and holds all that was ever synced, truncations included: what
//! was cut off stays cut off. The one thing this cannot see is damage to the very last synced batch with nothing
//! written since: it looks torn.
//!
//! Files can be cut short or missing as well. Each notes how long it was made, and, before anything in the next one
//! counts, that records go on there (`format.rs`). So a short file is damage, and so is a missing or unreadable one
//! behind such a note. Behind a segment without the note whatever is there was never used: a spare that a power loss
//! caught while it was being made. Of files that the first release made only the least length is known, and what they
//! say of the next one is nothing.

use super::format::{HEADER, HeaderError, RECORDS, RecordHeader, RecordKind, SegmentSeal, claim, file_name};
use super::live::LiveLog;
use crate::model::simulation::is_planted;
use std::collections::VecDeque;
use std::ops::RangeInclusive;

/// Why a log cannot be used. It is left as it is.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogDamage {
    /// A segment does not begin as one.
    #[error("{file}: {error}")]
    Header {
        /// The file's name.
        file: String,
        /// What is wrong.
        error: HeaderError,
    },
    /// A record that was durable cannot be read.
    #[error("{file}: record {sequence} at offset {offset} is damaged, and what was written later says that it was durable")]
    Record {
        /// The file's name.
        file: String,
        /// Bytes from the file's start.
        offset: u64,
        /// The record's place in the order of all records.
        sequence: u64,
    },
    /// A record is whole but cannot be true.
    #[error("{file}: record {sequence} at offset {offset} breaks a law of the log: {law}")]
    Law {
        /// The file's name.
        file: String,
        /// Bytes from the file's start.
        offset: u64,
        /// The record's place in the order of all records.
        sequence: u64,
        /// The rule that the record breaks.
        law: &'static str,
    },
    /// A file has lost its end.
    #[error("{file}: it ends at offset {length} but was made {made} bytes long: what stood behind that offset is gone")]
    Short {
        /// The file's name.
        file: String,
        /// Its length.
        length: u64,
        /// The length it had.
        made: u64,
    },
    /// Entries that were not purged are in no file.
    #[error("{file}: a segment is missing: this one, which held entries up to {last}; the first that is in no file is {first}")]
    Missing {
        /// The file that is missing, the last if there are several.
        file: String,
        /// First missing index.
        first: u64,
        /// Last missing index.
        last: u64,
    },
    /// The file that the log ended in is not there.
    #[error("{file}: a segment is missing: this one, in which the log went on")]
    MissingEnd {
        /// The file that is missing.
        file: String,
    },
}

/// Where a record begins or would.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordStart {
    /// The segment's number.
    pub segment: u64,
    /// Bytes from its start.
    pub offset: u64,
}

/// What a log holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// Vote and entries.
    pub live: LiveLog,
    /// The first index not known to be committed; at most the one after the last.
    pub committed: u64,
    /// Sequence of the next record.
    pub next_sequence: u64,
    /// Where it goes; `None` if there is no segment yet.
    pub end: Option<RecordStart>,
    /// The first record that no later one calls durable.
    pub unconfirmed: Option<RecordStart>,
    /// Bytes behind the end are left over and must be wiped.
    pub torn: bool,
    /// Indexes of entries that were left over there: written, never durable, never acknowledged.
    pub cut_off: Option<RangeInclusive<u64>>,
    /// The segment of the end says that records go on in the next one, which is not so any more.
    pub is_next_noted: bool,
    /// Segments behind the end's that hold nothing that counts, but perhaps left-over records.
    pub beyond: Vec<TrailingSegment>,
}

/// A segment behind the end of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrailingSegment {
    /// Its number.
    pub number: u64,
    /// Whether no record is in it: a spare, ready to be used.
    pub is_clean: bool,
}

/// What the segment that was replayed last says of the one behind it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextSegment {
    /// Nothing: the first release made it.
    Unknown,
    /// It holds nothing that was ever durable.
    Unused,
    /// Records go on there.
    InUse,
}

/// A log being read, segment by segment in order.
#[derive(Debug)]
pub struct LogScan {
    /// Segments are at least so long, also those that do not say how long they were made.
    least_length: u64,
    next_segment: NextSegment,
    cut_off: Option<RangeInclusive<u64>>,
    live: LiveLog,
    committed: u64,
    /// The sequence expected next.
    next: u64,
    first_segment: Option<u64>,
    /// Sequence and place of the records that no later one has called durable so far.
    unconfirmed: VecDeque<(u64, RecordStart)>,
    /// Where reading stopped for want of the record expected.
    end: Option<RecordStart>,
    torn: bool,
    beyond: Vec<TrailingSegment>,
}

impl LogScan {
    /// Of a log whose segments are at least `least_length` bytes long.
    pub fn new(least_length: u64) -> LogScan {
        LogScan {
            least_length,
            next_segment: NextSegment::Unknown,
            cut_off: None,
            live: LiveLog::default(),
            committed: 0,
            next: 1,
            first_segment: None,
            unconfirmed: VecDeque::new(),
            end: None,
            torn: false,
            beyond: Vec::new(),
        }
    }

    /// Takes in segment `number` with content `bytes`: the first, or the one after the last. `None` if it is none yet
    /// and was never used.
    pub fn segment(&mut self, number: u64, bytes: &[u8]) -> Result<Option<SegmentSeal>, LogDamage> {
        let seal = match self.front(number, bytes) {
            Ok(seal) => seal,
            Err(newer @ LogDamage::Header { error: HeaderError::NewerVersion(_), .. }) => return Err(newer),
            Err(_) if self.next_segment == NextSegment::Unused => {
                self.beyond.push(TrailingSegment { number, is_clean: false });
                return Ok(None);
            }
            Err(damage) => return Err(damage),
        };
        let records = bytes.get(RECORDS as usize..).unwrap_or_default();
        let found = seal.open(records);
        match (self.first_segment, found) {
            (None, Some((record, _))) => {
                self.first_segment = Some(number);
                self.next = record.sequence;
            }
            // A later first segment was made durable before the ones before it were dropped. One without a record is a
            // spare: the log is gone.
            (None, None) if number > 1 && records.iter().all(|&byte| byte == 0) => {
                return Err(LogDamage::MissingEnd { file: file_name(number - 1) });
            }
            (None, None) if number > 1 => return Err(self.damaged(RecordStart { segment: number, offset: RECORDS })),
            (None, None) => self.first_segment = Some(number),
            (Some(_), Some((record, _))) if record.sequence == self.next => {
                // The segment before was full. What lies behind its last record is of no account.
                (self.torn, self.cut_off) = (false, None);
                self.beyond.clear();
            }
            (Some(_), found) => {
                let is_clean = self.search(&seal, records)? && found.is_none();
                self.beyond.push(TrailingSegment { number, is_clean });
                return Ok(Some(seal));
            }
        }
        self.replay(&seal, bytes)?;
        self.next_segment = match (seal.has_next_note(bytes), seal.noted_length(bytes)) {
            (true, _) => NextSegment::InUse,
            (false, Some(_)) => NextSegment::Unused,
            (false, None) => NextSegment::Unknown,
        };
        Ok(Some(seal))
    }

    /// Checks what comes before the records, and the file's length.
    fn front(&self, number: u64, bytes: &[u8]) -> Result<SegmentSeal, LogDamage> {
        let (file, length) = (file_name(number), bytes.len() as u64);
        if length < self.least_length {
            return Err(LogDamage::Short { file, length, made: self.least_length });
        }
        let seal = SegmentSeal::read(number, bytes).map_err(|error| LogDamage::Header { file: file.clone(), error })?;
        match seal.noted_length(bytes) {
            Some(made) if length < made => Err(LogDamage::Short { file, length, made }),
            Some(_) | None => Ok(seal),
        }
    }

    fn replay(&mut self, seal: &SegmentSeal, bytes: &[u8]) -> Result<(), LogDamage> {
        let mut offset = RECORDS as usize;
        while let Some((record, length)) = bytes.get(offset..).and_then(|rest| seal.open(rest)).filter(|(r, _)| r.sequence == self.next) {
            let broken = |law| LogDamage::Law { file: file_name(seal.number), offset: offset as u64, sequence: record.sequence, law };
            if (offset == RECORDS as usize) != (record.kind == RecordKind::Checkpoint) {
                return Err(broken("a checkpoint comes first in a segment and nowhere else"));
            }
            let body = &bytes[offset + HEADER..offset + HEADER + length];
            self.live.take(&record, body, seal.number, offset as u64).map_err(broken)?;
            self.committed = self.committed.max(record.committed);
            self.unconfirmed.push_back((record.sequence, RecordStart { segment: seal.number, offset: offset as u64 }));
            while self.unconfirmed.pop_front_if(|(sequence, _)| *sequence <= record.durable).is_some() {}
            self.next += 1;
            offset += HEADER + length;
        }
        self.end = Some(RecordStart { segment: seal.number, offset: offset as u64 });
        let rest = bytes.get(offset..).unwrap_or_default();
        self.torn = rest.iter().any(|&byte| byte != 0);
        if self.torn {
            // What tore may have been the next entry.
            if let Some((record, _)) = claim(rest).filter(|(record, _)| record.sequence == self.next) {
                self.note_cut_off(&record);
            }
            self.search(seal, rest)?;
        }
        Ok(())
    }

    fn note_cut_off(&mut self, record: &RecordHeader) {
        if record.kind == RecordKind::Entry {
            let (first, last) = self.cut_off.take().map_or((record.index, record.index), RangeInclusive::into_inner);
            self.cut_off = Some(first.min(record.index)..=last.max(record.index));
        }
    }

    /// Looks through `bytes` for records. One that knew the record expected next to be durable is proof of damage;
    /// whether there are none at all.
    fn search(&mut self, seal: &SegmentSeal, bytes: &[u8]) -> Result<bool, LogDamage> {
        let mut is_clean = true;
        for at in 0..bytes.len().saturating_sub(HEADER - 1) {
            // The kind's byte is never zero: most of a segment's rest is.
            if bytes[at + 8] == 0 {
                continue;
            }
            let Some((record, _)) = claim(&bytes[at..]) else { continue };
            if record.sequence >= self.next && seal.open(&bytes[at..]).is_some() {
                is_clean = false;
                self.note_cut_off(&record);
                if record.durable >= self.next && !is_planted("damage-as-tail") {
                    return Err(self.damaged(self.end.expect("a segment was replayed before another is searched")));
                }
            }
        }
        Ok(is_clean)
    }

    fn damaged(&self, at: RecordStart) -> LogDamage {
        LogDamage::Record { file: file_name(at.segment), offset: at.offset, sequence: self.next }
    }

    /// What all segments together hold.
    pub fn finish(self) -> Result<Recovered, LogDamage> {
        if let Some(missing) = self.live.missing() {
            let file = file_name(self.first_segment.map_or(1, |first| first.saturating_sub(1).max(1)));
            return Err(LogDamage::Missing { file, first: missing.start, last: missing.end - 1 });
        }
        let is_next_noted = self.next_segment == NextSegment::InUse;
        if let Some(end) = self.end.filter(|_| is_next_noted && self.beyond.is_empty()) {
            return Err(LogDamage::MissingEnd { file: file_name(end.segment + 1) });
        }
        let committed = self.committed.min(self.live.range().end);
        let unconfirmed = self.unconfirmed.front().map(|(_, start)| *start);
        let LogScan { live, next, end, torn, cut_off, beyond, .. } = self;
        Ok(Recovered { live, committed, next_sequence: next, end, unconfirmed, torn, cut_off, is_next_noted, beyond })
    }
}

/// Recovers a log from the contents of its segments, numbered from 1. Never panics, whatever the bytes are: the target
/// of the fuzzer.
pub fn recover_bytes(segments: &[&[u8]]) -> Result<Recovered, LogDamage> {
    let mut scan = LogScan::new(0);
    for (number, bytes) in (1..).zip(segments) {
        scan.segment(number, bytes)?;
    }
    scan.finish()
}
