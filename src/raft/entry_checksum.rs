//! The checksum that goes with a command from its proposer to every disk.
//!
//! Frames and log records have checksums of their own, but each is recomputed from whatever is in memory. This one
//! is computed once, so it also covers the time in between. Entries have it from format level 5 on.

use super::types::{LogEntry, Payload};
use super::wire::layout::CHECKED_COMMAND_TAG;
use muster_model::{FormatLevel, codec};
use muster_runtime::Runtime;
use muster_state::Stamped;
use std::cell::RefCell;

/// A larger buffer is freed after use.
const MAX_KEPT_BYTES: usize = 64 << 10;

/// The CRC-32 of a command's encoding.
pub(super) fn checksum_of(stamped: &Stamped) -> u32 {
    thread_local! {
        static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    }

    BUFFER.with_borrow_mut(|buffer| {
        codec::encode_into(buffer, FormatLevel::OPTIONAL_FIELDS.version(), stamped);
        let sum = crc32fast::hash(&buffer[1..]);
        buffer.clear();
        buffer.shrink_to(MAX_KEPT_BYTES);
        sum
    })
}

/// Whether an entry matches its checksum, if it has one.
pub(super) fn is_intact<R: Runtime>(entry: &LogEntry<R>) -> bool {
    let Payload::<R>::Normal(stamped) = &entry.payload else {
        return true;
    };
    stamped
        .checksum
        .is_none_or(|sum| sum == checksum_of(stamped))
}

/// The same for the body of a log record: a version, the variant, the command and its checksum.
pub(super) fn is_body_intact(body: &[u8]) -> bool {
    let Some(checked) = body
        .get(1..)
        .and_then(|payload| payload.strip_prefix(&CHECKED_COMMAND_TAG))
    else {
        return true;
    };
    checked
        .split_last_chunk()
        .is_some_and(|(command, sum)| crc32fast::hash(command) == u32::from_le_bytes(*sum))
}
