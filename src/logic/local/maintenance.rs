//! Maintenance mode, implemented as a check that is always critical.

use super::change::Maintenance;
use muster_model::{CheckDefinition, CheckStatus, Probe, Secret, Thresholds};
use std::time::Duration;

/// ID of the node's maintenance check.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";

/// ID prefix of a service's maintenance check; the service's ID follows.
pub const SERVICE_MAINTENANCE: &str = "_service_maintenance:";

/// ID prefix of a check in the catalog that requests maintenance; the service's ID follows, if any. While it is
/// critical it asks the node's agent to start maintenance, and otherwise to end it. The agent does so and removes the
/// check. Without an agent, the check itself is the maintenance. Anti-entropy leaves it alone.
pub const CATALOG_MAINTENANCE: &str = "_catalog_maintenance:";

/// ID of the maintenance check of `service`.
pub fn maintenance_of(service: &str) -> String {
    format!("{SERVICE_MAINTENANCE}{service}")
}

/// Whether an ID belongs to a maintenance check.
pub fn is_maintenance(check: &str) -> bool {
    check == NODE_MAINTENANCE || check.starts_with(SERVICE_MAINTENANCE)
}

/// What maintenance mode applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MaintenanceTarget<'a> {
    /// The whole node.
    Node,
    /// One service.
    Service(&'a str),
}

impl MaintenanceTarget<'_> {
    /// The check's id.
    pub fn check_id(self) -> String {
        match self {
            MaintenanceTarget::Node => NODE_MAINTENANCE.to_owned(),
            MaintenanceTarget::Service(id) => maintenance_of(id),
        }
    }

    /// The maintenance check, or `None` if maintenance is off.
    pub fn check(self, maintenance: &Maintenance) -> Option<CheckDefinition> {
        let Maintenance::On { reason, token } = maintenance else {
            return None;
        };
        let (name, what, service_id) = match self {
            MaintenanceTarget::Node => ("Node Maintenance Mode", "node", ""),
            MaintenanceTarget::Service(id) => ("Service Maintenance Mode", "service", id),
        };
        let unexplained = || {
            format!(
                "Maintenance mode is enabled for this {what}, but no reason was provided. This is a default message."
            )
        };
        Some(CheckDefinition {
            id: self.check_id(),
            name: name.to_owned(),
            notes: if reason.is_empty() {
                unexplained()
            } else {
                reason.clone()
            },
            service_id: service_id.to_owned(),
            initial: Some(CheckStatus::Critical),
            probe: Probe::Maintenance,
            interval: Duration::ZERO,
            timeout: None,
            thresholds: Thresholds::default(),
            deregister_after: None,
            output_limit: None,
            token: token
                .as_ref()
                .filter(|_| self == MaintenanceTarget::Node)
                .map_or("", Secret::reveal)
                .to_owned(),
        })
    }
}
