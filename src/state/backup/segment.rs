//! The encoding of log and context files.
//!
//! A file is the magic bytes, an LZ4 block with its length, and a CRC-32 of the file's name and all of that. The name
//! is covered because recovery relies on what it says. A log's block is a sequence of records, each a length and a
//! `model::codec` frame.

use super::{BackupFile, BackupStep};
use crate::State;
use muster_model::codec::{self, CodecError};
use muster_model::{FormatLevel, Index, Timestamp};

const MAGIC: &[u8] = b"muster-backup-1\n";
const WHAT: &str = "backup log";
/// Far more than a server collects for one file.
const MAX_CONTENT_BYTES: usize = 1 << 30;

/// The index of the record that ends a log with the leader's time. 0.4.0 skips it as one that it has applied.
pub(super) const LEADER_TIME: Index = 0;

pub(super) type BackupRecord = (Index, Timestamp, BackupStep<'static>);

/// Why the bytes of a file are unusable.
#[derive(Debug, thiserror::Error)]
pub(super) enum SegmentDamage {
    #[error("it is cut off, or no file of a backup")]
    Foreign,
    #[error("its checksum does not match: it is damaged, cut off or renamed")]
    Checksum,
    #[error("{0}")]
    Codec(#[from] CodecError),
}

/// Appends the record of the command at `index` to the content of a log.
pub fn append_step(content: &mut Vec<u8>, index: Index, at: Timestamp, step: &BackupStep<'_>) {
    let start = content.len();
    content.extend_from_slice(&[0; 4]);
    let needs = match step {
        BackupStep::Command(command) => command.needs(),
        BackupStep::Withheld(_) => FormatLevel::FIRST,
    };
    let level = needs.max(FormatLevel::OPTIONAL_FIELDS);
    codec::encode_compact_into(content, level.version(), &(index, at, step));

    let length = u32::try_from(content.len() - start - 4).expect("a command fits into a frame");
    content[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

/// Ends the content of a log with a time of the leader's clock, at which its last index was the newest.
pub fn append_leader_time(content: &mut Vec<u8>, time: Timestamp) {
    append_step(
        content,
        LEADER_TIME,
        time,
        &BackupStep::Withheld(Vec::new()),
    );
}

/// Checks the bytes of a log or context file.
///
/// # Errors
/// With its damage.
pub fn verify_segment(file: &BackupFile, bytes: &[u8]) -> Result<(), String> {
    let content = decode_segment(file, bytes);
    content.map(drop).map_err(|damage| damage.to_string())
}

/// The bytes of the context file of `archive`, which holds `state`.
pub fn encode_context(archive: &BackupFile, state: &State) -> Vec<u8> {
    encode_segment(&archive.context(), &state.replay_context())
}

/// The bytes of `file` with this content.
pub fn encode_segment(file: &BackupFile, content: &[u8]) -> Vec<u8> {
    let mut bytes = [MAGIC, &lz4_flex::compress_prepend_size(content)].concat();
    let sum = checksum(file, &bytes);
    bytes.extend_from_slice(&sum.to_le_bytes());
    bytes
}

/// The content of `file`, from its bytes.
pub(super) fn decode_segment(file: &BackupFile, bytes: &[u8]) -> Result<Vec<u8>, SegmentDamage> {
    let (summed, sum) = bytes.split_last_chunk().ok_or(SegmentDamage::Foreign)?;
    let block = summed.strip_prefix(MAGIC).ok_or(SegmentDamage::Foreign)?;
    if checksum(file, summed) != u32::from_le_bytes(*sum) {
        return Err(SegmentDamage::Checksum);
    }

    let (length, block) = block.split_first_chunk().ok_or(SegmentDamage::Foreign)?;
    let length = u32::from_le_bytes(*length) as usize;
    if length > MAX_CONTENT_BYTES {
        return Err(SegmentDamage::Foreign);
    }
    lz4_flex::decompress(block, length).map_err(|_| SegmentDamage::Foreign)
}

pub(super) fn decode_records(mut content: &[u8]) -> Result<Vec<BackupRecord>, SegmentDamage> {
    let mut records = Vec::new();

    while !content.is_empty() {
        let (length, rest) = content.split_first_chunk().ok_or(SegmentDamage::Foreign)?;
        let length = u32::from_le_bytes(*length) as usize;
        let (frame, rest) = rest
            .split_at_checked(length)
            .ok_or(SegmentDamage::Foreign)?;

        records.push(codec::decode_compact(
            WHAT,
            FormatLevel::NEWEST.version(),
            frame,
        )?);
        content = rest;
    }
    Ok(records)
}

fn checksum(file: &BackupFile, bytes: &[u8]) -> u32 {
    let mut sum = crc32fast::Hasher::new();
    sum.update(file.to_string().as_bytes());
    sum.update(bytes);
    sum.finalize()
}
