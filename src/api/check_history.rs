//! `/v1/health/history/`, a Muster extension.

use super::date::rfc3339;
use muster_state::checks::{Check, StatusChange};
use serde::{Deserialize, Serialize};

/// A check with its last changes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CheckHistoryShape {
    /// Name of the check's node.
    pub node: String,
    /// Unique on its node.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// Empty for a node-level check.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// The current status.
    pub status: String,
    /// When it entered that status, if known.
    pub since: Option<String>,
    /// The newest first.
    pub changes: Vec<StatusChangeShape>,
}

/// One change of status.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StatusChangeShape {
    /// Time of the change, in RFC 3339.
    pub time: String,
    /// The new status.
    pub status: String,
    /// The check's output, truncated.
    pub output: String,
}

impl CheckHistoryShape {
    /// Builds the response for `check` and its `changes`.
    pub fn of(check: &Check, changes: &[StatusChange]) -> CheckHistoryShape {
        let time = |change: &StatusChange| rfc3339(change.at.as_unix_nanos() / 1_000_000_000);
        let shape = |change: &StatusChange| StatusChangeShape {
            time: time(change),
            status: change.status.as_str().to_owned(),
            output: change.output.to_string(),
        };
        CheckHistoryShape {
            node: check.node().to_string(),
            check_id: check.id().to_owned(),
            service_id: check.service_id().to_owned(),
            status: check.status().as_str().to_owned(),
            since: changes.first().map(time),
            changes: changes.iter().map(shape).collect(),
        }
    }
}
