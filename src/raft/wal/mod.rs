//! The write-ahead log: votes and entries in preallocated segment files.
//!
//! Everything is appended: votes, entries, truncations and purges. A batch is one write, and batches that arrive during
//! an fsync share the next one (group commit, Hagmann 1987). A synced record is never lost or changed. An unsynced one
//! is recovered whole or not at all; `recover.rs` explains how a torn write is distinguished from corruption.
//!
//! The writer runs on Raft's core, which also sends heartbeats and serves reads. So it never calls the disk, and never
//! waits for a task that does. It gives each record its place and queues it, and the flusher writes it there.
//!
//! Segments are numbered. A spare one is always ready, with a durable header, so that rolling over costs the writer
//! nothing and a full disk can be handled gracefully. Purging frees whole segments, and recycles the first as the next
//! spare: its blocks are already written, which makes later fsyncs cheaper.

mod doubtful_end;
mod durable_mark;
mod errors;
mod flush;
mod format;
mod live;
mod maintenance;
mod open;
mod patches;
mod read;
mod recent_entries;
mod recover;
mod rewrite;
mod shared;
mod spare;
mod storage;
mod survey;
#[cfg(test)]
mod tests;
mod write;

pub use durable_mark::{DURABLE_MARK, DurableMark};
pub use errors::{OpenWalError, WalError};
pub use format::{HEADER, RECORDS, RecordKind, claim};
pub use live::EntryId;
pub(crate) use maintenance::{Retirement, WalHandle, end_log_in, segment_at};
pub use open::{DoubtfulEnd, Options, SEGMENT_BYTES};
pub use read::{LogReader, StoredEntry};
pub use recover::{LogDamage, Recovered, recover_bytes};
pub(crate) use rewrite::{LogContents, rewrite};
pub(crate) use shared::DIR as DIRECTORY;
pub use storage::WalStorage;
pub(crate) use storage::{decode as decode_entry, decode_vote, encode_vote};
pub(crate) use survey::{LogSurvey, survey};
pub use write::Wal;
