//! Maintenance mode, implemented as a check that is always critical.

use super::change::Maintenance;
use muster_model::{CheckDefinition, CheckStatus, Probe, Secret, Thresholds};
use std::time::Duration;

pub use muster_query::maintenance::{
    CATALOG_MAINTENANCE, NODE_MAINTENANCE, SERVICE_MAINTENANCE, is_maintenance, maintenance_of,
};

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
            grants_tag: None,
            token: token
                .as_ref()
                .filter(|_| self == MaintenanceTarget::Node)
                .map_or("", Secret::reveal)
                .to_owned(),
        })
    }
}
