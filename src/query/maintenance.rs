//! The IDs of the checks that stand for maintenance mode.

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
