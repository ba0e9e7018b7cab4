//! Tells a damaged last record from a torn one where no [durable mark](super::durable_mark) does.
//!
//! A power loss can drop the mark of a write that was acknowledged. But a torn write leaves whole sectors as they were,
//! which in a new segment is blank. An invalid record without a blank sector is therefore *doubtful*: it is damaged, or
//! it was torn in a recycled segment. Only the other servers can tell whether it matters.

use super::format::{HEADER, stated_sequence_and_length};

/// The unit that a disk writes atomically.
const SECTOR: usize = 512;

/// Whether the invalid bytes at `offset` of `segment` look like the whole record `sequence`.
pub(super) fn is_doubtful(segment: &[u8], offset: usize, sequence: u64) -> bool {
    let Some((stated, length)) = segment.get(offset..).and_then(stated_sequence_and_length) else {
        return false;
    };

    // The flipped bit may be in the sequence itself.
    if (stated ^ sequence).count_ones() > 1 {
        return false;
    }

    let end = segment.len().min(offset + HEADER + length);
    let first_boundary = end.min((offset + 1).next_multiple_of(SECTOR));
    let mut parts = std::iter::once(&segment[offset..first_boundary])
        .chain(segment[first_boundary..end].chunks(SECTOR));
    parts.all(|part| part.iter().any(|byte| *byte != 0))
}

#[cfg(test)]
mod tests {
    use super::{HEADER, SECTOR, is_doubtful};
    use crate::wal::format::{RecordHeader, RecordKind, SegmentSeal};
    use std::ops::Range;

    const SEQUENCE: u64 = 64;
    const RECORD: Range<usize> = 400..1_400;

    fn segment() -> Vec<u8> {
        let seal = SegmentSeal {
            number: 1,
            secret: 7,
        };
        let header = RecordHeader {
            kind: RecordKind::Entry,
            sequence: SEQUENCE,
            durable: SEQUENCE - 1,
            committed: 9,
            index: 9,
            term: 2,
        };

        let mut bytes = vec![0; 4 * SECTOR];
        bytes[RECORD.start + HEADER..RECORD.end].fill(b'x');
        seal.close(&header, &mut bytes[RECORD]);
        bytes
    }

    #[test]
    fn a_flipped_bit_is_doubtful_unless_it_lengthens_the_record() {
        let length_field = RECORD.start + 4..RECORD.start + 8;

        for at in RECORD.filter(|at| !length_field.contains(at)) {
            for bit in 0..8 {
                let mut bytes = segment();
                bytes[at] ^= 1 << bit;
                assert!(is_doubtful(&bytes, RECORD.start, SEQUENCE), "{at} {bit}");
            }
        }
    }

    #[test]
    fn a_record_that_lacks_any_of_its_sectors_is_torn() {
        for sector in 0..3 {
            let mut bytes = segment();
            bytes[sector * SECTOR..][..SECTOR].fill(0);
            assert!(!is_doubtful(&bytes, RECORD.start, SEQUENCE), "{sector}");
        }
    }

    #[test]
    fn unused_space_and_what_a_recycled_segment_held_are_no_record() {
        assert!(!is_doubtful(&segment(), RECORD.end, SEQUENCE));
        assert!(!is_doubtful(&segment(), RECORD.start, SEQUENCE + 3_000));
        assert!(!is_doubtful(&segment(), 4 * SECTOR - 1, SEQUENCE));
    }
}
