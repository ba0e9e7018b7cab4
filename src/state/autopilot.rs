//! Autopilot's configuration: one replicated row, so that it survives leader changes.

use super::{Condition, Reply};
use muster_model::{Index, Table, Topic, Touched};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Autopilot's configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotSettings {
    /// Remove failed servers once they have been replaced.
    pub cleanup_dead_servers: bool,
    /// A server without contact for longer is unhealthy.
    pub last_contact_threshold: Duration,
    /// A server that lags by more log entries is unhealthy.
    pub max_trailing_logs: u64,
    /// Cleanup never leaves fewer voters.
    pub min_quorum: u32,
    /// How long a server must be healthy before it becomes a voter.
    pub server_stabilization_time: Duration,
    /// Stored for compatibility; has no effect.
    pub redundancy_zone_tag: String,
    /// Stored for compatibility; has no effect.
    pub disable_upgrade_migration: bool,
    /// Stored for compatibility; has no effect.
    pub upgrade_version_tag: String,
}

/// The stored configuration with its indexes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotRow {
    /// The current configuration.
    pub settings: AutopilotSettings,
    /// Index of the first write.
    pub create_index: Index,
    /// Index of the last write.
    pub modify_index: Index,
}

/// The table: empty until the first leader writes its configuration.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AutopilotTable {
    pub(super) row: Option<AutopilotRow>,
}

impl AutopilotTable {
    /// The configuration, if it has been written.
    pub fn row(&self) -> Option<&AutopilotRow> {
        self.row.as_ref()
    }

    /// Index of the last change.
    pub fn index(&self) -> Index {
        self.row.as_ref().map_or(0, |row| row.modify_index)
    }

    pub(super) fn set(
        &mut self,
        index: Index,
        settings: &AutopilotSettings,
        condition: Condition,
        touched: &mut Touched,
    ) -> Reply {
        if !condition.holds(self.row.as_ref().map(|row| row.modify_index)) {
            return Reply::Took(false);
        }
        let create_index = self.row.as_ref().map_or(index, |row| row.create_index);
        self.row = Some(AutopilotRow {
            settings: settings.clone(),
            create_index,
            modify_index: index,
        });
        touched.add(Topic::Table(Table::Autopilot));
        Reply::Took(true)
    }
}
