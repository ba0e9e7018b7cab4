//! What parts of an agent report of themselves for `explain` and `doctor`.

use muster_model::Timestamp;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The state of a server's continuous backup.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupVitals {
    /// Whether there is any time that can be recovered.
    pub has_backup: bool,
    /// Of the last time that can be recovered, or else of the process.
    pub age: Duration,
    /// The configured time between log files.
    pub log_interval: Duration,
    /// The number of gaps in the time that can be recovered.
    pub gaps: usize,
    /// When the last gap begins and ends.
    pub last_gap: Option<(Timestamp, Timestamp)>,
    /// Why the last file could not be written.
    pub error: Option<String>,
    /// How many files wait to be shipped.
    pub unshipped: usize,
    /// Why shipping last failed, while it fails.
    pub shipping_error: Option<String>,
    /// How many of its files it has found damaged, and the name of the newest.
    pub damaged: usize,
    /// The name of the newest damaged file.
    pub last_damaged: Option<String>,
    /// The time that its files span and `backup.retain`, if `backup.retain_bytes` has made the first shorter.
    pub shortened: Option<(Duration, Duration)>,
    /// Whether `backup.dir` is a URL, so that no backup is kept.
    pub is_dir_url: bool,
    /// Whether the last gap is from files that something else has removed.
    pub has_lost_files: bool,
}

/// What the leader knows of the built-in CA.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct IdentityVitals {
    /// The revoked servers that have the active root's key.
    pub root_holders: Vec<String>,
    /// The enrolled servers that are neither alive nor in the Raft configuration.
    pub absent_servers: Vec<String>,
    /// The members that a rotation waits for.
    pub pending: Vec<String>,
}

/// An error, or a warning that repeats.
#[derive(Debug, Clone)]
pub struct LoggedProblem {
    /// How often it was logged.
    pub count: u64,
    /// When it was last logged.
    pub last: Timestamp,
    /// Of the last line.
    pub text: String,
}
