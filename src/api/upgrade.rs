//! `/v1/operator/upgrade`: whether an upgrade is finalized, and what it waits for.

use muster_model::FormatLevel;
use serde::{Deserialize, Serialize};

/// A request to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeOperation {
    /// Changes nothing.
    Status,
    /// Brings the newest format level into force, which ends the way back to older releases.
    Finalize,
    /// Fails unless this level is in force. It precedes the restore of an archive.
    Require(FormatLevel),
}

/// The format levels of a datacenter. The names of the fields are those of the JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct UpgradeStatus {
    /// Whether the active level is the newest.
    pub finalized: bool,
    /// The level in force.
    pub active_level: FormatLevel,
    /// The newest level that the answering server reads.
    pub newest_level: FormatLevel,
    /// The oldest release that can run on the servers' data.
    pub oldest_release: String,
    /// The servers that do not read the newest level, or that gossip does not know.
    pub outdated_servers: Vec<String>,
    /// The servers that have failed. The leader does not finalize by itself while there are any.
    pub failed_servers: Vec<String>,
    /// What is left of `upgrade.finalize_delay`. `None` unless all servers are upgraded and the
    /// upgrade is not finalized.
    pub finalizes_in_seconds: Option<u64>,
}
