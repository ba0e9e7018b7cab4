//! The *durable mark*: a file that says up to which record the log has been synced.
//!
//! A record marks only earlier ones as durable, so damage to the last batch would look like a torn write. The mark is
//! written after each sync and before its acknowledgement. It never claims too much, and survives the process.
//!
//! It is synced only once the log is idle, and is a file of its own, because each `fdatasync` of a segment would
//! otherwise write another page. Without a valid mark the log recovers by its records alone.
//!
//! | bytes | field |
//! |---|---|
//! | 8 | the last durable sequence |
//! | 8 | the number of that record's segment |
//! | 4 | checksum with that segment's secret, so that the mark of a log that was replaced is void |

use super::format::SegmentSeal;
use muster_model::simulation::if_planted;
use muster_runtime::{Disk, DiskFile};
use std::io;

/// Its name, relative to the Raft directory.
pub const DURABLE_MARK: &str = "durable";

const MARK_BYTES: usize = 20;

/// The file's contents, which are yet to be verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DurableMark([u8; MARK_BYTES]);

impl DurableMark {
    /// Marks the records up to `sequence`, which is in the segment of `seal`.
    pub(super) fn new(seal: SegmentSeal, sequence: u64) -> DurableMark {
        let mut bytes = [0; MARK_BYTES];
        bytes[..8].copy_from_slice(&sequence.to_le_bytes());
        bytes[8..16].copy_from_slice(&seal.number.to_le_bytes());

        let checksum = seal.checksum(&bytes[..16]);
        bytes[16..].copy_from_slice(&checksum.to_le_bytes());
        DurableMark(bytes)
    }

    /// `None` if `bytes` have another length.
    pub fn parse(bytes: &[u8]) -> Option<DurableMark> {
        bytes.try_into().ok().map(DurableMark)
    }

    pub(super) fn read(disk: &impl Disk) -> Option<DurableMark> {
        if_planted!("unmarked-end" => return None);
        DurableMark::parse(&disk.read(DURABLE_MARK).ok()?)
    }

    /// The sequence that it claims, whether or not it is valid.
    pub fn claimed_sequence(&self) -> u64 {
        u64::from_le_bytes(*self.0.first_chunk().expect("it has 20 bytes"))
    }

    /// The last durable sequence, if the mark is intact and belongs to the segment of `seal`.
    pub(super) fn sequence_in(&self, seal: SegmentSeal) -> Option<u64> {
        let sequence = self.claimed_sequence();
        (*self == DurableMark::new(seal, sequence)).then_some(sequence)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Opens or creates the file, and marks what a recovery has just synced.
pub(super) async fn open<D: Disk>(disk: &D, mark: DurableMark) -> io::Result<D::File> {
    let file = match disk.open(DURABLE_MARK) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let file = disk.create(DURABLE_MARK)?;
            disk.sync_dir("").await?;
            file
        }
        opened => opened?,
    };

    // After a failure, the next sync of the log writes it again.
    _ = file.set_size(MARK_BYTES as u64);
    _ = file.write_at(0, mark.bytes());
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_void_for_another_log_and_with_any_bit_flipped() {
        let seal = SegmentSeal {
            number: 3,
            secret: 7,
        };
        let mark = DurableMark::new(seal, 40);
        assert_eq!(mark.sequence_in(seal), Some(40));
        assert_eq!(mark.sequence_in(SegmentSeal { secret: 8, ..seal }), None);
        assert_eq!(mark.sequence_in(SegmentSeal { number: 4, ..seal }), None);

        for bit in 0..8 * MARK_BYTES {
            let mut flipped = mark;
            flipped.0[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(flipped.sequence_in(seal), None);
        }
    }
}
