//! Tells a damaged last record from a torn one where no [durable mark](super::durable_mark) does.
//!
//! A power loss can drop the mark of a write that was acknowledged. But a torn write leaves whole sectors as they were,
//! which in a new segment is blank. An invalid record without a blank sector is therefore *doubtful*: it is damaged, or
//! it was torn in a recycled segment. Only the other servers can tell whether it matters.
//!
//! A damaged record can have a blank sector too: its body may hold zeros, and a damaged length may reach into unused
//! space. So a record is also doubtful if one flipped bit explains its checksum.

use super::format::{HEADER, SegmentSeal, stated_sequence_and_length};
use muster_model::simulation::if_planted;

/// The unit that a disk writes atomically.
const SECTOR: usize = 512;

/// Whether the invalid bytes at `offset` of `segment` look like the whole record `sequence`.
pub(super) fn is_doubtful(seal: SegmentSeal, segment: &[u8], offset: usize, sequence: u64) -> bool {
    if_planted!("doubt-as-torn" => return false);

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

    parts.all(|part| part.iter().any(|byte| *byte != 0)) || seal.is_one_bit_off(&segment[offset..])
}

#[cfg(test)]
mod tests {
    use super::{HEADER, SECTOR, SegmentSeal, is_doubtful};
    use crate::wal::format::{RecordHeader, RecordKind};
    use std::ops::Range;

    const SEAL: SegmentSeal = SegmentSeal {
        number: 1,
        secret: 7,
    };
    const SEQUENCE: u64 = 64;
    const RECORD: Range<usize> = 400..1_400;

    fn segment(filling: u8) -> Vec<u8> {
        let header = RecordHeader {
            kind: RecordKind::Entry,
            sequence: SEQUENCE,
            durable: SEQUENCE - 1,
            committed: 9,
            index: 9,
            term: 2,
        };

        let mut bytes = vec![0; 8 * SECTOR];
        bytes[RECORD.start + HEADER..RECORD.end].fill(filling);
        SEAL.close(&header, &mut bytes[RECORD]);
        bytes
    }

    fn has_doubtful_record(segment: &[u8]) -> bool {
        is_doubtful(SEAL, segment, RECORD.start, SEQUENCE)
    }

    #[test]
    fn a_record_with_any_bit_flipped_is_doubtful_even_if_it_holds_zeros() {
        for filling in [b'x', 0] {
            for at in RECORD {
                for bit in 0..8 {
                    let mut bytes = segment(filling);
                    bytes[at] ^= 1 << bit;
                    assert!(has_doubtful_record(&bytes), "{filling} {at} {bit}");
                }
            }
        }
    }

    #[test]
    fn wider_damage_is_doubtful_if_it_leaves_no_sector_blank() {
        let mut bytes = segment(b'x');
        bytes[600..1_100].fill(b'?');
        assert!(has_doubtful_record(&bytes));
    }

    #[test]
    fn a_record_that_lacks_any_of_its_sectors_is_torn() {
        for sector in 0..3 {
            let mut bytes = segment(b'x');
            bytes[sector * SECTOR..][..SECTOR].fill(0);
            assert!(!has_doubtful_record(&bytes), "{sector}");
        }
    }

    #[test]
    fn unused_space_and_what_a_recycled_segment_held_are_no_record() {
        let bytes = segment(b'x');
        assert!(!is_doubtful(SEAL, &bytes, RECORD.end, SEQUENCE));
        assert!(!is_doubtful(SEAL, &bytes, RECORD.start, SEQUENCE + 3_000));
        assert!(!is_doubtful(SEAL, &bytes, bytes.len() - 1, SEQUENCE));
    }
}
