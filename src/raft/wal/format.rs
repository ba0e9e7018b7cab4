//! The format of a segment file.
//!
//! A segment begins with a header of its own in the first [`RECORDS`] bytes, so that no later write touches its
//! sectors: magic, version, the segment's number, a secret and a checksum. Records follow without gaps, each [`HEADER`]
//! bytes and a body:
//!
//! | bytes | field |
//! |---|---|
//! | 4 | checksum (CRC-32) over secret, segment number and all that follows in the record |
//! | 4 | length of the body |
//! | 1 | kind |
//! | 8 | sequence: one more than the record before, across segments |
//! | 8 | durable: the last sequence known to be on the disk when this record was written |
//! | 8 | committed: first index not known to be committed then |
//! | 8 | index |
//! | 8 | term |
//!
//! Between header and records, where release 0.1.0 does not read, are two notes, each in a sector of its own and with a
//! checksum over secret and number, so that those of an earlier use of the file are void:
//!
//! | at | bytes | note |
//! |---|---|---|
//! | 512 | 8 + 4 | the length the file was made with: a shorter one has lost its end |
//! | 1024 | 4 | records go on in the next segment: if that is missing or corrupt, data was lost |
//!
//! Integers are little-endian. The secret makes stale records of a recycled segment invalid, and keeps a client's value
//! from ever looking like a record.

/// The offset of the first record.
pub const RECORDS: u64 = 4096;

/// The size of a record's header.
pub const HEADER: usize = 49;

/// Newest segment version this release reads, and the one it writes.
const VERSION: u32 = 1;

const MAGIC: [u8; 8] = *b"MUSTRWAL";

/// The used bytes of the segment's header.
pub const SEGMENT_HEADER: usize = 32;

/// The offset of the note with the segment's original length.
const LENGTH_NOTE: u64 = 512;

/// The offset of the note that the next segment is in use.
pub const NEXT_NOTE: u64 = 1024;

/// A disk's unit of writing. A power loss may corrupt a whole sector, so data written at different times goes into
/// different sectors.
const SECTOR: u64 = 512;

const _: () = assert!(
    SEGMENT_HEADER as u64 <= LENGTH_NOTE && LENGTH_NOTE.is_multiple_of(SECTOR),
    "the length is noted behind the header"
);
const _: () = assert!(
    LENGTH_NOTE + SECTOR <= NEXT_NOTE && NEXT_NOTE.is_multiple_of(SECTOR),
    "the note of the next segment spoils no other"
);
const _: () = assert!(
    NEXT_NOTE + SECTOR <= RECORDS && RECORDS.is_multiple_of(SECTOR),
    "the first record spoils no note, and none spoils it"
);

/// The type of a record, which determines the meaning of its `index` and `term`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordKind {
    /// A segment's first record: the `index` of the first unpurged entry, the `term` of the one before it, and the vote
    /// as body.
    Checkpoint,
    /// The vote as body.
    Vote,
    /// A log entry.
    Entry,
    /// Entries from `index` on are removed.
    Truncate,
    /// Entries up to `index`, which is of `term`, are removed.
    Purge,
}

impl RecordKind {
    const ALL: [RecordKind; 5] = [
        RecordKind::Checkpoint,
        RecordKind::Vote,
        RecordKind::Entry,
        RecordKind::Truncate,
        RecordKind::Purge,
    ];

    /// No kind is zero, so zeroed space never parses as a record.
    fn byte(self) -> u8 {
        self as u8 + 1
    }

    fn from_byte(byte: u8) -> Option<RecordKind> {
        RecordKind::ALL
            .get(usize::from(byte).checked_sub(1)?)
            .copied()
    }
}

/// A record without its body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordHeader {
    pub kind: RecordKind,
    /// Its position among all records, from 1.
    pub sequence: u64,
    /// The last sequence known durable when it was written.
    pub durable: u64,
    /// The first index not known to be committed when it was written.
    pub committed: u64,
    /// See [`RecordKind`].
    pub index: u64,
    /// See [`RecordKind`].
    pub term: u64,
}

/// A segment's identity, which is mixed into the checksum of each record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentSeal {
    /// The segment's number, from 1.
    pub number: u64,
    /// Random, chosen when the segment is created.
    pub secret: u64,
}

/// Why a segment's header is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// A newer release wrote it.
    #[error(
        "version {0} is newer than {VERSION}, the newest this release reads: start the release that wrote it"
    )]
    NewerVersion(u32),
    /// Truncated, corrupt, or not a segment.
    #[error("the header is damaged")]
    Damaged,
    /// Its number differs from the one in the file name.
    #[error("the header says segment {0}")]
    Number(u64),
}

impl SegmentSeal {
    /// The first bytes of the segment's file.
    pub fn header(&self) -> [u8; SEGMENT_HEADER] {
        let mut out = [0; SEGMENT_HEADER];
        out[..8].copy_from_slice(&MAGIC);
        out[8..12].copy_from_slice(&VERSION.to_le_bytes());
        out[12..20].copy_from_slice(&self.number.to_le_bytes());
        out[20..28].copy_from_slice(&self.secret.to_le_bytes());
        let sum = crc32fast::hash(&out[..28]);
        out[28..].copy_from_slice(&sum.to_le_bytes());
        out
    }

    /// Reads the header of segment `number`.
    pub fn read(number: u64, bytes: &[u8]) -> Result<SegmentSeal, HeaderError> {
        let header = bytes
            .first_chunk::<SEGMENT_HEADER>()
            .ok_or(HeaderError::Damaged)?;
        if header[..8] != MAGIC || u32_at(header, 28) != crc32fast::hash(&header[..28]) {
            return Err(HeaderError::Damaged);
        }
        match (u32_at(header, 8), u64_at(header, 12)) {
            (version, _) if version > VERSION => Err(HeaderError::NewerVersion(version)),
            (_, found) if found != number => Err(HeaderError::Number(found)),
            (_, number) => Ok(SegmentSeal {
                number,
                secret: u64_at(header, 20),
            }),
        }
    }

    /// A seal that opens the records of a segment whose header is damaged.
    ///
    /// A CRC is linear, so the first record's checksum determines 32 bits that act like the lost secret. The second
    /// record confirms them.
    pub(super) fn reconstruct(number: u64, bytes: &[u8]) -> Option<SegmentSeal> {
        let records = bytes.get(RECORDS as usize..)?;
        let (_, length) = claim(records)?;
        let (first, rest) = records.split_at(HEADER + length);
        let sum_with = |secret| SegmentSeal { number, secret }.checksum(&first[4..]);

        // Gaussian elimination. A row has a change of the checksum in its high half, and its cause in the low half.
        let reduce =
            |row: u64, basis: &[u64]| basis.iter().fold(row, |row, other| row.min(row ^ other));
        let mut basis = Vec::new();
        for bit in 0..32 {
            let change = sum_with(1 << bit) ^ sum_with(0);
            basis.push(reduce(u64::from(change) << 32 | 1 << bit, &basis));
        }
        let wanted = u32_at(first, 0) ^ sum_with(0);
        let secret = reduce(u64::from(wanted) << 32, &basis);

        let seal = SegmentSeal { number, secret };
        seal.open(rest).map(|_| seal)
    }

    /// Everything before the records: the header and notes of a file of `length` bytes whose next segment is unused.
    pub fn front(&self, length: u64) -> Vec<u8> {
        let mut out = self.header().to_vec();
        out.resize(LENGTH_NOTE as usize, 0);
        out.extend(self.length_note(length));
        out.resize(RECORDS as usize, 0);
        out
    }

    /// The contents of [`LENGTH_NOTE`] for a file of `length` bytes.
    fn length_note(&self, length: u64) -> [u8; 12] {
        let mut note = [0; 12];
        note[..8].copy_from_slice(&length.to_le_bytes());
        note[8..].copy_from_slice(&self.checksum(&length.to_le_bytes()).to_le_bytes());
        note
    }

    /// The file's original length; `None` if an earlier release created it.
    pub fn noted_length(&self, bytes: &[u8]) -> Option<u64> {
        let note = bytes.get(LENGTH_NOTE as usize..)?.first_chunk::<12>()?;
        let length = u64_at(note, 0);
        (*note == self.length_note(length)).then_some(length)
    }

    /// The contents of [`NEXT_NOTE`] once records continue in the next segment.
    pub fn next_note(&self) -> [u8; 4] {
        self.checksum(b"next").to_le_bytes()
    }

    /// Whether the note says that records continue in the next segment. An earlier release wrote none.
    pub fn has_next_note(&self, bytes: &[u8]) -> bool {
        bytes
            .get(NEXT_NOTE as usize..)
            .is_some_and(|rest| rest.starts_with(&self.next_note()))
    }

    fn hasher(&self) -> crc32fast::Hasher {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.secret.to_le_bytes());
        hasher.update(&self.number.to_le_bytes());
        hasher
    }

    pub(super) fn checksum(&self, rest: &[u8]) -> u32 {
        let mut hasher = self.hasher();
        hasher.update(rest);
        hasher.finalize()
    }

    /// Writes `record`'s header into the first [`HEADER`] bytes of `bytes`, whose rest is its body.
    pub fn close(&self, record: &RecordHeader, bytes: &mut [u8]) {
        let length = u32::try_from(bytes.len() - HEADER)
            .expect("a record is bounded by the size of a frame");
        bytes[4..8].copy_from_slice(&length.to_le_bytes());
        bytes[8] = record.kind.byte();
        let fields = [
            record.sequence,
            record.durable,
            record.committed,
            record.index,
            record.term,
        ];
        for (place, field) in bytes[9..HEADER].chunks_exact_mut(8).zip(fields) {
            place.copy_from_slice(&field.to_le_bytes());
        }
        let sum = self.checksum(&bytes[4..]);
        bytes[..4].copy_from_slice(&sum.to_le_bytes());
    }

    /// The record at the start of `bytes` and its body's length, if it is complete and belongs to this segment.
    pub fn open(&self, bytes: &[u8]) -> Option<(RecordHeader, usize)> {
        let (record, length) = claim(bytes)?;
        let sealed = bytes.get(4..HEADER + length)?;
        (self.checksum(sealed) == u32_at(bytes, 0)).then_some((record, length))
    }

    /// Whether one flipped bit explains why the checksum of the record at the start of `bytes` is wrong.
    pub(super) fn is_one_bit_off(&self, bytes: &[u8]) -> bool {
        let Some(rest) = bytes.get(8..) else {
            return false;
        };
        let (stored, stated) = (u32_at(bytes, 0), u32_at(bytes, 4));
        let error_with = |length: u32| {
            let mut hasher = self.hasher();
            hasher.update(&length.to_le_bytes());
            hasher.update(rest.get(..HEADER - 8 + length as usize)?);
            Some(hasher.finalize() ^ stored)
        };

        // A bit of the length also changes what the checksum covers.
        if (0..u32::BITS).any(|bit| error_with(stated ^ (1 << bit)) == Some(0)) {
            return true;
        }

        let bits = 8 * (HEADER + stated as usize);
        error_with(stated).is_some_and(|error| one_bit_errors().take(bits).any(|it| it == error))
    }
}

/// How a stored checksum differs from the computed one after a flip of each of its own bits, and then of each bit of
/// the data, the last first. A CRC is linear, so that does not depend on the data.
fn one_bit_errors() -> impl Iterator<Item = u32> {
    const REVERSED_POLYNOMIAL: u32 = 0xedb8_8320;

    std::iter::successors(Some(1 << 31), |error: &u32| {
        Some((error >> 1) ^ ((error & 1) * REVERSED_POLYNOMIAL))
    })
}

/// No real log reaches this sequence number or index, so a record that claims it is invalid.
const BEYOND: u64 = 1 << 62;

/// Parses a record header without verifying its checksum. This cheaply rejects most bytes that are not a record.
pub fn claim(bytes: &[u8]) -> Option<(RecordHeader, usize)> {
    if bytes.len() < HEADER {
        return None;
    }
    let kind = RecordKind::from_byte(bytes[8])?;
    let length = u32_at(bytes, 4) as usize;
    let [sequence, durable, committed, index, term] =
        [9, 17, 25, 33, 41].map(|at| u64_at(bytes, at));
    let plausible =
        length <= bytes.len() - HEADER && durable < sequence && sequence < BEYOND && index < BEYOND;
    plausible.then_some((
        RecordHeader {
            kind,
            sequence,
            durable,
            committed,
            index,
            term,
        },
        length,
    ))
}

/// These two fields of what may be a record header, however implausible the rest is.
pub(super) fn stated_sequence_and_length(bytes: &[u8]) -> Option<(u64, usize)> {
    (bytes.len() >= HEADER).then(|| (u64_at(bytes, 9), u32_at(bytes, 4) as usize))
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

/// A segment's file name in the log's directory.
pub fn file_name(number: u64) -> String {
    format!("{number:016}.wal")
}

/// The number in a segment's file name.
pub fn number_of(name: &str) -> Option<u64> {
    let digits = name
        .strip_suffix(".wal")
        .filter(|digits| digits.len() == 16)?;
    digits.parse().ok().filter(|&number| number > 0)
}

#[cfg(test)]
mod tests {
    use super::{HEADER, HeaderError, RecordHeader, RecordKind, SegmentSeal, file_name, number_of};

    const SEAL: SegmentSeal = SegmentSeal {
        number: 3,
        secret: 0xfeed,
    };
    const RECORD: RecordHeader = RecordHeader {
        kind: RecordKind::Entry,
        sequence: 9,
        durable: 7,
        committed: 4,
        index: 5,
        term: 2,
    };

    fn sealed(body: &[u8]) -> Vec<u8> {
        let mut bytes = vec![0; HEADER];
        bytes.extend(body);
        SEAL.close(&RECORD, &mut bytes);
        bytes
    }

    #[test]
    fn a_record_is_opened_as_it_was_closed() {
        let mut bytes = sealed(b"body");
        bytes.extend(b"what follows");
        assert_eq!(SEAL.open(&bytes), Some((RECORD, 4)));
    }

    #[test]
    fn a_record_is_void_in_another_segment_or_with_any_bit_changed() {
        let bytes = sealed(b"body");
        assert_eq!(SegmentSeal { number: 4, ..SEAL }.open(&bytes), None);
        assert_eq!(SegmentSeal { secret: 1, ..SEAL }.open(&bytes), None);
        for bit in 0..bytes.len() * 8 {
            let mut changed = bytes.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SEAL.open(&changed), None, "bit {bit}");
        }
        assert_eq!(SEAL.open(&bytes[..bytes.len() - 1]), None);
    }

    #[test]
    fn a_segment_of_a_newer_release_is_refused_by_version() {
        let mut header = SEAL.header();
        assert_eq!(SegmentSeal::read(3, &header), Ok(SEAL));
        assert_eq!(SegmentSeal::read(4, &header), Err(HeaderError::Number(3)));
        header[8] = 2;
        assert_eq!(SegmentSeal::read(3, &header), Err(HeaderError::Damaged));
        let sum = crc32fast::hash(&header[..28]);
        header[28..].copy_from_slice(&sum.to_le_bytes());
        assert_eq!(
            SegmentSeal::read(3, &header),
            Err(HeaderError::NewerVersion(2))
        );
    }

    #[test]
    fn notes_are_void_in_another_use_of_the_file() {
        let mut front = SEAL.front(9000);
        assert_eq!(
            (front.len() as u64, SegmentSeal::read(3, &front)),
            (super::RECORDS, Ok(SEAL))
        );
        assert_eq!(
            (SEAL.noted_length(&front), SEAL.has_next_note(&front)),
            (Some(9000), false)
        );
        front[super::NEXT_NOTE as usize..][..4].copy_from_slice(&SEAL.next_note());
        assert!(SEAL.has_next_note(&front));
        let later = SegmentSeal { secret: 7, ..SEAL };
        assert_eq!(
            (later.noted_length(&front), later.has_next_note(&front)),
            (None, false)
        );
        assert_eq!(
            (
                SEAL.noted_length(&front[..520]),
                SEAL.has_next_note(&front[..1026])
            ),
            (None, false)
        );
    }

    #[test]
    fn file_names_sort_as_their_numbers_do() {
        assert!(file_name(9) < file_name(10));
        assert_eq!(number_of(&file_name(77)), Some(77));
        assert_eq!(number_of("0000000000000000.wal"), None);
        assert_eq!(number_of("7.wal"), None);
        assert_eq!(number_of("spare.tmp"), None);
    }
}
