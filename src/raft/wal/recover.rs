//! Recovery: distinguishes the end of the log, a torn write and corruption.
//!
//! Records are replayed in sequence up to the first that is missing or invalid. What follows it decides the case:
//!
//! - The next segment starts with the expected sequence number: the previous one was full, and replay continues there.
//! - A later valid record or the [durable mark](super::durable_mark) says that the missing one was durable: this is
//!   *corruption*. An acknowledged write is gone, so the log must not open until it is repaired.
//! - Neither: the missing record was unsynced when all surviving ones were written. This is a *torn tail*. It was never
//!   acknowledged, and is wiped before the next write.
//!
//! So the recovered log is a prefix of what was written, and includes everything that was synced, also truncations. The
//! exception is corruption of the very last synced batch after a power loss that has also dropped its mark. Such a tail
//! is reported as [doubtful](super::doubtful_end).
//!
//! Files can also be truncated or missing. Each records its original length, and notes that the log continues in the
//! next one before anything there counts (`format.rs`). So a short file is corruption, and so is a missing or
//! unreadable one after such a note. After a segment without the note, any file is an unused spare whose creation a
//! power loss interrupted. Files from release 0.1.0 have neither note, so only their minimum length is known.

use super::doubtful_end::is_doubtful;
use super::durable_mark::DurableMark;
use super::format::{
    HEADER, HeaderError, RECORDS, RecordHeader, RecordKind, SegmentSeal, claim, file_name,
};
use super::live::LiveLog;
use muster_model::simulation::{if_planted, is_planted};
use std::collections::VecDeque;
use std::ops::RangeInclusive;

/// The kind of corruption that makes a log unusable. The log is left unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogDamage {
    /// A segment's header is invalid.
    #[error("{file}: {error}")]
    Header {
        /// The segment's file name.
        file: String,
        /// What is wrong with the header.
        error: HeaderError,
    },
    /// A durable record is unreadable.
    #[error(
        "{file}: record {sequence} at offset {offset} is damaged, and what was written later says that it was durable"
    )]
    Record {
        /// The segment's file name.
        file: String,
        /// The record's offset in the file.
        offset: u64,
        /// The record's sequence number.
        sequence: u64,
    },
    /// A record has a valid checksum but breaks an invariant.
    #[error("{file}: record {sequence} at offset {offset} breaks an invariant of the log: {law}")]
    Law {
        /// The segment's file name.
        file: String,
        /// The record's offset in the file.
        offset: u64,
        /// The record's sequence number.
        sequence: u64,
        /// The rule that the record breaks.
        law: &'static str,
    },
    /// The disk fails to read a segment.
    #[error("{file}: {error}")]
    Unreadable {
        /// The segment's file name.
        file: String,
        /// The error from the operating system.
        error: String,
    },
    /// A segment is truncated.
    #[error(
        "{file}: it ends at offset {length} but was made {made} bytes long: what stood behind that offset is gone"
    )]
    Short {
        /// The segment's file name.
        file: String,
        /// Its current length.
        length: u64,
        /// Its original length.
        made: u64,
    },
    /// Entries that were not purged are in no file.
    #[error(
        "{file}: a segment is missing: this one, which held entries up to {last}; the first that is in no file is {first}"
    )]
    Missing {
        /// The missing file, or the last of several.
        file: String,
        /// First missing index.
        first: u64,
        /// Last missing index.
        last: u64,
    },
    /// The log's last segment is missing.
    #[error("{file}: a segment is missing: this one, in which the log went on")]
    MissingEnd {
        /// The file that is missing.
        file: String,
    },
}

impl LogDamage {
    /// Whether the log is intact, and only this release cannot read it.
    pub fn is_of_newer_release(&self) -> bool {
        matches!(
            self,
            LogDamage::Header {
                error: HeaderError::NewerVersion(_),
                ..
            }
        )
    }
}

/// The position of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordStart {
    /// The segment's number.
    pub segment: u64,
    /// The offset in the segment.
    pub offset: u64,
}

/// The result of recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// The vote and the index of entries.
    pub live: LiveLog,
    /// The first index not known to be committed; at most the one after the last.
    pub committed: u64,
    /// Sequence of the next record.
    pub next_sequence: u64,
    /// The position of the next record; `None` if there is no segment yet.
    pub end: Option<RecordStart>,
    /// The first record that no later one marks as durable.
    pub unconfirmed: Option<RecordStart>,
    /// Whether there is a torn tail to wipe.
    pub torn: bool,
    /// Whether that tail may instead be damaged, and so may have been acknowledged.
    pub is_doubtful: bool,
    /// The indexes of the entries in the torn tail.
    pub cut_off: Option<RangeInclusive<u64>>,
    /// Whether the last segment has a stale note that the log continues in the next.
    pub is_next_noted: bool,
    /// Segments after the last one. They hold at most torn records.
    pub beyond: Vec<TrailingSegment>,
}

/// A segment after the end of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrailingSegment {
    /// The segment's number.
    pub number: u64,
    /// Whether it holds no record and no note, and so can be used as a spare.
    pub is_clean: bool,
}

/// What the last replayed segment notes about the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextSegment {
    /// Nothing, because release 0.1.0 created it.
    Unknown,
    /// It holds nothing that was ever durable.
    Unused,
    /// The log continues there.
    InUse,
}

/// The state of a recovery, which reads the segments in order.
#[derive(Debug)]
pub struct LogScan {
    /// The minimum segment length, for those that do not record their own.
    least_length: u64,
    mark: Option<DurableMark>,
    /// The last sequence that the mark vouches for, once its segment has been read.
    marked: u64,
    next_segment: NextSegment,
    cut_off: Option<RangeInclusive<u64>>,
    live: LiveLog,
    committed: u64,
    /// The sequence expected next.
    next: u64,
    first_segment: Option<u64>,
    /// The sequence numbers and positions of the records that no later one has marked as durable yet.
    unconfirmed: VecDeque<(u64, RecordStart)>,
    /// Where the expected record was missing.
    end: Option<RecordStart>,
    torn: bool,
    is_doubtful: bool,
    beyond: Vec<TrailingSegment>,
}

impl LogScan {
    /// Starts a scan of segments that have at least `least_length` bytes.
    pub fn new(least_length: u64, mark: Option<DurableMark>) -> LogScan {
        LogScan {
            least_length,
            mark,
            marked: 0,
            next_segment: NextSegment::Unknown,
            cut_off: None,
            live: LiveLog::default(),
            committed: 0,
            next: 1,
            first_segment: None,
            unconfirmed: VecDeque::new(),
            end: None,
            torn: false,
            is_doubtful: false,
            beyond: Vec::new(),
        }
    }

    /// Replays segment `number`, which is the first or follows the previous one. `None` if it is an unfinished, unused
    /// spare.
    pub fn segment(&mut self, number: u64, bytes: &[u8]) -> Result<Option<SegmentSeal>, LogDamage> {
        let seal = match self.front(number, bytes) {
            Ok(seal) => seal,
            Err(newer) if newer.is_of_newer_release() => return Err(newer),
            Err(_) if self.next_segment == NextSegment::Unused => {
                self.beyond.push(TrailingSegment {
                    number,
                    is_clean: false,
                });
                return Ok(None);
            }
            Err(damage) => return Err(damage),
        };
        if let Some(sequence) = self.mark.and_then(|mark| mark.sequence_in(seal)) {
            self.marked = sequence;
        }

        let records = bytes.get(RECORDS as usize..).unwrap_or_default();
        let found = seal.open(records);
        match (self.first_segment, found) {
            (None, Some((record, _))) => {
                self.first_segment = Some(number);
                self.next = record.sequence;
            }
            // A first segment with a higher number was made durable before the earlier ones were deleted. If it has no
            // record it is a spare, and the log is lost.
            (None, None) if number > 1 && used_length(records) == 0 => {
                return Err(LogDamage::MissingEnd {
                    file: file_name(number - 1),
                });
            }
            (None, None) if number > 1 => {
                return Err(self.damaged(RecordStart {
                    segment: number,
                    offset: RECORDS,
                }));
            }
            (None, None) => self.first_segment = Some(number),
            (Some(_), Some((record, _))) if record.sequence == self.next => {
                // The previous segment was full, so the bytes after its last record do not matter.
                (self.torn, self.cut_off) = (false, None);
                self.beyond.clear();
            }
            (Some(_), found) => {
                self.is_doubtful |= is_doubtful(seal, bytes, RECORDS as usize, self.next);
                let has_no_records = self.search(&seal, records)? && found.is_none();
                // A power loss can keep a segment's note and drop its records. As a spare it would
                // claim a successor that may never be created.
                let is_clean = has_no_records && !seal.has_next_note(bytes);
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

    /// Checks the header, the notes and the file's length.
    fn front(&self, number: u64, bytes: &[u8]) -> Result<SegmentSeal, LogDamage> {
        let (file, length) = (file_name(number), bytes.len() as u64);
        if length < self.least_length {
            return Err(LogDamage::Short {
                file,
                length,
                made: self.least_length,
            });
        }
        let seal = SegmentSeal::read(number, bytes).map_err(|error| LogDamage::Header {
            file: file.clone(),
            error,
        })?;
        match seal.noted_length(bytes) {
            Some(made) if length < made => Err(LogDamage::Short { file, length, made }),
            Some(_) | None => Ok(seal),
        }
    }

    fn replay(&mut self, seal: &SegmentSeal, bytes: &[u8]) -> Result<(), LogDamage> {
        let mut offset = RECORDS as usize;
        while let Some((record, length)) = bytes
            .get(offset..)
            .and_then(|rest| seal.open(rest))
            .filter(|(r, _)| r.sequence == self.next)
        {
            let broken = |law| LogDamage::Law {
                file: file_name(seal.number),
                offset: offset as u64,
                sequence: record.sequence,
                law,
            };
            if (offset == RECORDS as usize) != (record.kind == RecordKind::Checkpoint) {
                return Err(broken(
                    "a checkpoint comes first in a segment and nowhere else",
                ));
            }
            let body = &bytes[offset + HEADER..offset + HEADER + length];
            self.live
                .take(&record, body, seal.number, offset as u64)
                .map_err(broken)?;
            self.committed = self.committed.max(record.committed);
            self.unconfirmed.push_back((
                record.sequence,
                RecordStart {
                    segment: seal.number,
                    offset: offset as u64,
                },
            ));
            while self
                .unconfirmed
                .pop_front_if(|(sequence, _)| *sequence <= record.durable)
                .is_some()
            {}
            self.next += 1;
            offset += HEADER + length;
        }
        self.end = Some(RecordStart {
            segment: seal.number,
            offset: offset as u64,
        });
        let rest = bytes.get(offset..).unwrap_or_default();
        self.torn = used_length(rest) > 0;
        self.is_doubtful = is_doubtful(*seal, bytes, offset, self.next);
        if self.torn {
            // The torn record may have been the next entry.
            if let Some((record, _)) =
                claim(rest).filter(|(record, _)| record.sequence == self.next)
            {
                self.note_cut_off(&record);
            }
            self.search(seal, rest)?;
        }
        Ok(())
    }

    fn note_cut_off(&mut self, record: &RecordHeader) {
        if record.kind == RecordKind::Entry {
            let (first, last) = self
                .cut_off
                .take()
                .map_or((record.index, record.index), RangeInclusive::into_inner);
            self.cut_off = Some(first.min(record.index)..=last.max(record.index));
        }
    }

    /// Searches `bytes` for valid records. One that marks the expected record as durable proves corruption. Returns
    /// whether there are none.
    fn search(&mut self, seal: &SegmentSeal, bytes: &[u8]) -> Result<bool, LogDamage> {
        let starts = bytes
            .len()
            .saturating_sub(HEADER - 1)
            .min(used_length(bytes));

        let mut is_clean = true;
        for at in 0..starts {
            // A record's kind is never zero, and most of the unused space is.
            if bytes[at + 8] == 0 {
                continue;
            }
            let Some((record, _)) = claim(&bytes[at..]) else {
                continue;
            };
            if record.sequence >= self.next && seal.open(&bytes[at..]).is_some() {
                is_clean = false;
                self.note_cut_off(&record);
                if record.durable >= self.next && !is_planted("damage-as-tail") {
                    return Err(self.damaged(
                        self.end
                            .expect("a segment was replayed before another is searched"),
                    ));
                }
            }
        }
        Ok(is_clean)
    }

    fn damaged(&self, at: RecordStart) -> LogDamage {
        LogDamage::Record {
            file: file_name(at.segment),
            offset: at.offset,
            sequence: self.next,
        }
    }

    /// Ends the scan and returns the recovered log.
    pub fn finish(mut self) -> Result<Recovered, LogDamage> {
        if_planted!("damage-as-tail" => (self.marked, self.is_doubtful) = (0, false));

        if let Some(missing) = self.live.missing() {
            let file = file_name(
                self.first_segment
                    .map_or(1, |first| first.saturating_sub(1).max(1)),
            );
            return Err(LogDamage::Missing {
                file,
                first: missing.start,
                last: missing.end - 1,
            });
        }
        let is_next_noted = self.next_segment == NextSegment::InUse;
        if let Some(end) = self.end.filter(|_| is_next_noted && self.beyond.is_empty()) {
            return Err(LogDamage::MissingEnd {
                file: file_name(end.segment + 1),
            });
        }
        if let Some(end) = self.end.filter(|_| self.marked >= self.next) {
            return Err(self.damaged(end));
        }

        let committed = self.committed.min(self.live.range().end);
        let unconfirmed = self.unconfirmed.front().map(|(_, start)| *start);
        let LogScan {
            live,
            next,
            end,
            torn,
            is_doubtful,
            cut_off,
            beyond,
            ..
        } = self;
        Ok(Recovered {
            live,
            committed,
            next_sequence: next,
            end,
            unconfirmed,
            torn,
            is_doubtful,
            cut_off,
            is_next_noted,
            beyond,
        })
    }
}

/// Recovers a log from the contents of its segments, numbered from 1. It is a fuzz target, and never panics on any
/// input.
pub fn recover_bytes(segments: &[&[u8]]) -> Result<Recovered, LogDamage> {
    let mut scan = LogScan::new(0, None);
    for (number, bytes) in (1..).zip(segments) {
        scan.segment(number, bytes)?;
    }
    scan.finish()
}

/// The length of `bytes` without the blocks of zeros at the end. Comparing whole blocks is fast also in an unoptimised
/// build, where each start would otherwise spend most of its time on preallocated space.
fn used_length(bytes: &[u8]) -> usize {
    const ZEROS: &[u8] = &[0; 4096];

    let unused = bytes
        .rchunks(ZEROS.len())
        .take_while(|block| ZEROS.starts_with(block));
    bytes.len() - unused.map(<[u8]>::len).sum::<usize>()
}
