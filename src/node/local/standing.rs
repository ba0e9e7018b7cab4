//! The aggregated status of a service's checks.

use super::LocalCheck;
use super::maintenance::is_maintenance;
use muster_model::CheckStatus;

/// The aggregated status of a service and its node, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceStanding {
    /// Every check passes, or there is none.
    Passing,
    /// At least one check warns, and none is critical.
    Warning,
    /// At least one check is critical.
    Critical,
    /// The service or its node is in maintenance.
    Maintenance,
}

impl ServiceStanding {
    /// The worst of these checks.
    pub fn of<'a>(checks: impl Iterator<Item = &'a LocalCheck>) -> ServiceStanding {
        checks
            .map(ServiceStanding::of_one)
            .max()
            .unwrap_or(ServiceStanding::Passing)
    }

    fn of_one(check: &LocalCheck) -> ServiceStanding {
        match check.status {
            _ if is_maintenance(&check.definition.id) => ServiceStanding::Maintenance,
            CheckStatus::Passing => ServiceStanding::Passing,
            CheckStatus::Warning => ServiceStanding::Warning,
            CheckStatus::Critical => ServiceStanding::Critical,
        }
    }

    /// The status as shown to clients.
    pub const fn as_str(self) -> &'static str {
        match self {
            ServiceStanding::Passing => "passing",
            ServiceStanding::Warning => "warning",
            ServiceStanding::Critical => "critical",
            ServiceStanding::Maintenance => "maintenance",
        }
    }
}
