//! Reads what a damaged log still holds, and changes nothing.
//!
//! Recovery stops at the first unreadable record. A survey goes on at the next valid one. Sequence numbers tell how
//! many records a gap held, but not what they were. If the next entry's index has risen by just that many, all were
//! entries. Otherwise the gap may have held a vote, or a truncation of the entries before it, and the survey claims
//! only what holds either way.

use super::doubtful_end::is_doubtful;
use super::durable_mark::DurableMark;
use super::format::{
    HEADER, RECORDS, RecordHeader, RecordKind, SegmentSeal, claim, file_name, number_of,
};
use super::live::EntryId;
use super::read::StoredEntry;
use super::shared::{DIR, path};
use bytes::Bytes;
use muster_runtime::{Disk, DiskFile, is_media_error};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

/// The unit in which a file with a bad sector is read.
const SECTOR: usize = 512;

/// The contents of a log that may be damaged.
#[derive(Debug, Default)]
pub(crate) struct LogSurvey {
    /// The intact entries by index. Where indexes are missing, entries were lost.
    pub entries: BTreeMap<u64, StoredEntry>,
    /// The last intact vote.
    pub vote: Option<Bytes>,
    /// The last entry known to be purged.
    pub purged: Option<EntryId>,
    /// The first index not known to be committed.
    pub committed: u64,
    /// Whether a later vote may have been lost.
    pub is_vote_lost: bool,
    /// Whether acknowledged entries after the last intact one may have been lost.
    pub is_end_lost: bool,
    /// Whether a record follows that one which is either torn or damaged.
    pub is_end_doubtful: bool,
    /// Where the damage is, for an operator.
    pub damage: Vec<String>,
    /// The highest numbers in use.
    pub(crate) last_segment: u64,
    pub(super) last_sequence: u64,
}

struct SurveyedSegment {
    /// Unreadable sectors hold zeros.
    bytes: Bytes,
    bad_sectors: BTreeSet<usize>,
    seal: Option<SegmentSeal>,
    has_header: bool,
}

struct SurveyedRecord {
    header: RecordHeader,
    body: Bytes,
    segment: u64,
    /// The offset after it.
    end: usize,
}

/// The records lost since the last intact entry.
struct RecordGap {
    records: u64,
    /// [`LogSurvey::committed`] before the first of them.
    committed: u64,
    /// Whether some come after the last intact vote.
    may_hide_vote: bool,
}

/// Surveys the log in the directory `wal` of `disk`.
pub(crate) fn survey<D: Disk>(disk: &D) -> io::Result<LogSurvey> {
    let mut replay = SurveyReplay::default();
    replay.log.is_vote_lost = true;

    let mut segments = BTreeMap::new();
    let mut records = Vec::new();
    for number in disk.list(DIR)?.iter().filter_map(|name| number_of(name)) {
        let segment = SurveyedSegment::read(disk, number)?;
        if let Some(fault) = segment.fault() {
            replay
                .log
                .damage
                .push(format!("{}: {fault}", file_name(number)));
        }
        segment.find_records(&mut records);
        segments.insert(number, segment);
        replay.log.last_segment = number;
    }
    replay.log.last_sequence = records.last().map_or(0, |last| last.header.sequence);

    let mark = DurableMark::read(disk);
    let mut seals = segments.values().filter_map(|segment| segment.seal);
    let marked = seals.find_map(|seal| mark?.sequence_in(seal));
    let durable = records.iter().map(|record| record.header.durable).max();
    let durable = durable.max(marked);

    let mut previous: Option<&SurveyedRecord> = None;
    for record in &records {
        if let Some(before) = previous
            && record.header.sequence > before.header.sequence + 1
        {
            let is_torn_tail = durable <= Some(before.header.sequence);
            if is_torn_tail {
                break;
            }
            replay.skip_gap(before, record, &segments[&before.segment]);
        }
        replay.take(record);
        previous = Some(record);
    }

    let is_end_in_sight = previous
        .is_some_and(|last| marked <= Some(last.header.sequence) && is_end_of_log(last, &segments));
    replay.log.is_end_doubtful = previous.is_some_and(|last| precedes_doubt(last, &segments));
    Ok(replay.finish(is_end_in_sight))
}

fn precedes_doubt(last: &SurveyedRecord, segments: &BTreeMap<u64, SurveyedSegment>) -> bool {
    let places = [
        (last.segment, last.end),
        (last.segment + 1, RECORDS as usize),
    ];
    let sequence = last.header.sequence + 1;

    places.into_iter().any(|(number, offset)| {
        let segment = segments.get(&number);
        let sealed = segment.and_then(|it| Some((it.seal?, &it.bytes)));
        sealed.is_some_and(|(seal, bytes)| is_doubtful(seal, bytes, offset, sequence))
    })
}

/// Whether every place can be read where a record after `last` would be.
fn is_end_of_log(last: &SurveyedRecord, segments: &BTreeMap<u64, SurveyedSegment>) -> bool {
    let segment = &segments[&last.segment];
    let sequence = last.header.sequence + 1;
    if !segment.shows_record(last.end, sequence) {
        return false;
    }

    let is_noted = segment
        .seal
        .is_some_and(|seal| seal.has_next_note(&segment.bytes));
    let may_go_on = is_noted || !segment.is_readable(0..RECORDS as usize) || !segment.has_header;
    let next = segments.get(&(last.segment + 1));
    !may_go_on
        || next.is_some_and(|next| next.has_header && next.shows_record(RECORDS as usize, sequence))
}

impl SurveyedSegment {
    fn read<D: Disk>(disk: &D, number: u64) -> io::Result<SurveyedSegment> {
        let name = path(&file_name(number));
        let (bytes, bad_sectors) = match disk.read(&name) {
            Ok(bytes) => (bytes, BTreeSet::new()),
            Err(error) if is_media_error(&error) => read_by_sector(&disk.open(&name)?)?,
            Err(error) => return Err(error),
        };

        let header = SegmentSeal::read(number, &bytes).ok();
        Ok(SurveyedSegment {
            seal: header.or_else(|| SegmentSeal::reconstruct(number, &bytes)),
            has_header: header.is_some(),
            bytes: bytes.into(),
            bad_sectors,
        })
    }

    fn fault(&self) -> Option<String> {
        if let Some(sector) = self.bad_sectors.first() {
            Some(format!("offset {} cannot be read", sector * SECTOR))
        } else if self.is_short() {
            Some(format!("it is cut off at offset {}", self.bytes.len()))
        } else if !self.has_header {
            Some("the header is damaged".to_owned())
        } else {
            None
        }
    }

    fn is_short(&self) -> bool {
        let made = self.seal.and_then(|seal| seal.noted_length(&self.bytes));
        (self.bytes.len() as u64) < made.unwrap_or(RECORDS)
    }

    fn is_readable(&self, bytes: Range<usize>) -> bool {
        let sectors = bytes.start / SECTOR..bytes.end.div_ceil(SECTOR);
        self.bad_sectors.range(sectors).next().is_none()
    }

    /// Whether record `sequence` would have been found, had it been written at `offset`.
    fn shows_record(&self, offset: usize, sequence: u64) -> bool {
        let claimed = self.bytes.get(offset..).and_then(claim);
        let length = claimed
            .filter(|(header, _)| header.sequence == sequence)
            .map_or(0, |(_, length)| length);
        !self.is_short() && self.is_readable(offset..offset + HEADER + length)
    }

    /// Appends the valid records that come after those in `records`.
    fn find_records(&self, records: &mut Vec<SurveyedRecord>) {
        let Some(seal) = self.seal else { return };
        let bytes = &self.bytes[..];
        let mut last = records.last().map_or(0, |last| last.header.sequence);

        let mut offset = RECORDS as usize;
        while offset + HEADER <= bytes.len() {
            // A record's kind is never zero, and most of the unused space is.
            let found = if bytes[offset + 8] == 0 {
                None
            } else {
                seal.open(&bytes[offset..])
            };
            match found {
                Some((header, length)) if header.sequence > last => {
                    let end = offset + HEADER + length;
                    let body = self.bytes.slice(offset + HEADER..end);
                    records.push(SurveyedRecord {
                        header,
                        body,
                        segment: seal.number,
                        end,
                    });
                    last = header.sequence;
                    offset = end;
                }
                Some(_) | None => offset += 1,
            }
        }
    }
}

fn read_by_sector(file: &impl DiskFile) -> io::Result<(Vec<u8>, BTreeSet<usize>)> {
    let mut bytes = vec![0; file.size()? as usize];
    let mut bad_sectors = BTreeSet::new();
    for (number, sector) in bytes.chunks_mut(SECTOR).enumerate() {
        if file.read_at((number * SECTOR) as u64, sector).is_err() {
            sector.fill(0);
            bad_sectors.insert(number);
        }
    }
    Ok((bytes, bad_sectors))
}

#[derive(Default)]
struct SurveyReplay {
    log: LogSurvey,
    /// The index of the next entry, if no record is missing.
    next_index: u64,
    gap: Option<RecordGap>,
}

impl SurveyReplay {
    /// Accounts for the records between two intact ones. `segment` holds the first of these.
    fn skip_gap(
        &mut self,
        before: &SurveyedRecord,
        after: &SurveyedRecord,
        segment: &SurveyedSegment,
    ) {
        let first = before.header.sequence + 1;
        let mut records = after.header.sequence - first;
        self.log.damage.push(format!(
            "{}: records {first} to {} after offset {} are lost",
            file_name(before.segment),
            after.header.sequence - 1,
            before.end
        ));

        // A checkpoint only repeats earlier records.
        if after.segment != before.segment && after.header.kind != RecordKind::Checkpoint {
            records -= 1;
        }

        // No damage makes all of these fields of an entry look like a vote's.
        let was_vote = claim(&segment.bytes[before.end..]).is_some_and(|(header, _)| {
            (header.kind, header.sequence, header.index, header.term)
                == (RecordKind::Vote, first, 0, 0)
        });
        if was_vote && records > 0 {
            self.log.is_vote_lost = true;
            records -= 1;
        }

        if records > 0 {
            let gap = self.gap.get_or_insert(RecordGap {
                records: 0,
                committed: self.log.committed,
                may_hide_vote: true,
            });
            gap.records += records;
            gap.may_hide_vote = true;
        }
    }

    fn take(&mut self, record: &SurveyedRecord) {
        let RecordHeader {
            kind,
            index,
            term,
            committed,
            ..
        } = record.header;
        let id = EntryId { index, term };

        match kind {
            RecordKind::Checkpoint => {
                self.take_vote(&record.body);
                if let Some(index) = index.checked_sub(1) {
                    self.purge(EntryId { index, term });
                }
            }
            RecordKind::Vote => self.take_vote(&record.body),
            RecordKind::Entry => {
                self.drop_entries_from(index);
                self.close_gap(id);
                self.log.entries.insert(
                    index,
                    StoredEntry {
                        id,
                        body: record.body.clone(),
                    },
                );
                self.next_index = index + 1;
            }
            RecordKind::Truncate => {
                self.drop_entries_from(index);
                self.next_index = self.next_index.min(index);
            }
            RecordKind::Purge => self.purge(id),
        }
        self.log.committed = self.log.committed.max(committed);
    }

    fn take_vote(&mut self, body: &Bytes) {
        self.log.vote = (!body.is_empty()).then(|| body.clone());
        self.log.is_vote_lost = false;
        if let Some(gap) = &mut self.gap {
            gap.may_hide_vote = false;
        }
    }

    fn purge(&mut self, last: EntryId) {
        self.log.entries = self.log.entries.split_off(&(last.index + 1));
        self.log.purged = self.log.purged.max(Some(last));
        self.next_index = self.next_index.max(last.index + 1);
    }

    fn drop_entries_from(&mut self, index: u64) {
        while let Some(last) = self.log.entries.last_entry()
            && *last.key() >= index
        {
            last.remove();
        }
    }

    /// Concludes from the first entry after a gap what the gap held.
    fn close_gap(&mut self, next: EntryId) {
        let Some(gap) = self.gap.take() else { return };
        if next.index == self.next_index + gap.records {
            return;
        }
        self.log.is_vote_lost |= gap.may_hide_vote;

        // Replacing an entry takes two records, and no leader replaces its own.
        let is_too_small = gap.records == 1 && next.index <= self.next_index;
        let last_term = self
            .log
            .entries
            .values()
            .next_back()
            .map(|last| last.id.term);
        if !is_too_small && last_term != Some(next.term) {
            self.drop_entries_from(gap.committed);
        }
    }

    fn finish(mut self, is_end_in_sight: bool) -> LogSurvey {
        if let Some(gap) = self.gap {
            self.log.is_end_lost = true;
            self.log.is_vote_lost |= gap.may_hide_vote;
            // A later commit index may refer to entries that replaced the intact ones.
            self.log.committed = gap.committed;
        }
        if !is_end_in_sight {
            self.log.is_end_lost = true;
            self.log.is_vote_lost = true;
            self.log
                .damage
                .push("the end of the log is lost".to_owned());
        }
        self.log
    }
}
