//! `/v1/health/history/`, which Consul does not have.

use super::date::rfc3339;
use crate::state::checks::{Check, StatusChange};
use serde::{Deserialize, Serialize};

/// A check with its last changes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CheckHistoryShape {
    /// Its node.
    pub node: String,
    /// Unique on its node.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// Its instance; empty for a check of the node.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// Its status now.
    pub status: String,
    /// When it got that status, if that is known.
    pub since: Option<String>,
    /// The newest first.
    pub changes: Vec<StatusChangeShape>,
}

/// One change of status.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StatusChangeShape {
    /// When, as RFC 3339 writes it.
    pub time: String,
    /// The status from then on.
    pub status: String,
    /// The beginning of the output.
    pub output: String,
}

impl CheckHistoryShape {
    /// As clients see `check` and its `changes`.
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
