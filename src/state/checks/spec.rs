//! The registered fields of a check.

use muster_model::{CatalogStatus, CheckStatus};
use serde::{Deserialize, Serialize};

/// ID of the check in which the leader records each member's gossip status.
pub const SERF_HEALTH: &str = "serfHealth";

/// The registered fields of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckSpec {
    /// Unique on its node.
    pub id: String,
    /// Display name.
    pub name: String,
    /// The current status.
    pub status: CatalogStatus,
    /// Free-form notes.
    pub notes: String,
    /// The latest output.
    pub output: String,
    /// The instance's ID; empty for a node check.
    pub service_id: String,
    /// The check type (`http`, `ttl`, ..); may be empty.
    pub kind: String,
    /// The interval as shown to clients; may be empty.
    pub interval: String,
    /// The timeout as shown to clients; may be empty.
    pub timeout: String,
    /// The definition as JSON text, for tools that monitor external nodes; empty if none was given.
    pub definition: String,
}

impl CheckSpec {
    /// The `serfHealth` check of a live member.
    pub fn serf_alive() -> CheckSpec {
        CheckSpec::serf(CheckStatus::Passing, "Agent alive and reachable")
    }

    /// The `serfHealth` check of a failed member.
    pub fn serf_failed() -> CheckSpec {
        CheckSpec::serf(CheckStatus::Critical, "Agent not live or unreachable")
    }

    fn serf(status: CheckStatus, output: &str) -> CheckSpec {
        CheckSpec::of_node(SERF_HEALTH, "Serf Health Status", status, output)
    }

    /// A node check without a definition.
    pub fn of_node(id: &str, name: &str, status: CheckStatus, output: &str) -> CheckSpec {
        CheckSpec {
            id: id.to_owned(),
            name: name.to_owned(),
            status: status.into(),
            notes: String::new(),
            output: output.to_owned(),
            service_id: String::new(),
            kind: String::new(),
            interval: String::new(),
            timeout: String::new(),
            definition: String::new(),
        }
    }
}
