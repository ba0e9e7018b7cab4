//! What parts of an agent report of themselves for `explain` and `doctor`.

use muster_model::Timestamp;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The state of a server's continuous backup.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupVitals {
    pub has_backup: bool,
    /// Of the last time that can be recovered, or else of the process.
    pub age: Duration,
    pub log_interval: Duration,
    pub gaps: usize,
    pub last_gap: Option<(Timestamp, Timestamp)>,
    /// Why the last file could not be written.
    pub error: Option<String>,
    pub unshipped: usize,
    pub shipping_error: Option<String>,
    /// How many of its files it has found damaged, and the name of the newest.
    pub damaged: usize,
    pub last_damaged: Option<String>,
    /// The time that its files span and `backup.retain`, if `backup.retain_bytes` has made the first shorter.
    pub shortened: Option<(Duration, Duration)>,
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
    pub count: u64,
    pub last: Timestamp,
    /// Of the last line.
    pub text: String,
}
