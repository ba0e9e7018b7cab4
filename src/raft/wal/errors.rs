//! Errors of the write-ahead log.

use super::recover::LogDamage;
use std::io;

/// Why the write-ahead log could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenWalError {
    /// An I/O error.
    #[error("write-ahead log: {what}: {source}")]
    Disk {
        /// The operation that failed.
        what: String,
        /// The error from the operating system.
        source: io::Error,
    },
    /// The log is corrupt.
    #[error(
        "write-ahead log: {0}. Nothing was changed. Keep this data directory: 'muster operator raft salvage' saves what it \
         still holds. See docs/operate/recovery.md"
    )]
    Damaged(#[from] LogDamage),
    /// The last record is invalid, and may have been acknowledged.
    #[error("write-ahead log: its last record is torn or damaged")]
    DoubtfulEnd,
}

/// A fatal error of the write-ahead log, which every later operation returns too. After a failed write or fsync the
/// disk's contents are unknown, and a retry would only seem to succeed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "write-ahead log: {what}: {why}. Nothing is known of what the disk holds now: the server must stop, and start again from what it finds"
)]
pub struct WalError {
    /// The operation that failed.
    pub(super) what: String,
    /// The error from the operating system.
    pub(super) why: String,
}

impl From<WalError> for io::Error {
    fn from(error: WalError) -> io::Error {
        io::Error::other(error)
    }
}
