//! An immutable snapshot of the agent's registrations, readable without blocking.

use imbl::OrdMap;
use muster_model::{CheckDefinition, CheckStatus, ServiceSpec};
use std::sync::Arc;

/// The metadata key of a container's service. It identifies the registrar and the definition: `REGISTRAR/HASH`.
pub const REGISTRATION_KEY: &str = "docker-registration";

/// All registrations at one moment. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LocalView {
    /// Services by id.
    pub services: OrdMap<Arc<str>, Arc<LocalService>>,
    /// Checks by ID, including maintenance checks.
    pub checks: OrdMap<Arc<str>, Arc<LocalCheck>>,
}

/// A service of this agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalService {
    /// The registered fields.
    pub spec: ServiceSpec,
    /// Where the registration comes from.
    pub origin: RegistrationOrigin,
    /// Its ACL token; if empty, the agent's.
    pub token: String,
}

/// A check of this agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalCheck {
    /// How the check is run.
    pub definition: Arc<CheckDefinition>,
    /// The current status.
    pub status: CheckStatus,
    /// The latest output.
    pub output: String,
    /// Where the registration comes from.
    pub origin: RegistrationOrigin,
    /// Whether it is embedded in its service's definition.
    pub embedding: Embedding,
}

/// Where a registration comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegistrationOrigin {
    /// A definition file. Removed on reload once no file defines it.
    File,
    /// The HTTP API. Persisted until it is deregistered.
    Api,
    /// The agent itself (maintenance). Persisted until it is disabled.
    Agent,
}

/// Whether a check is embedded in its service. Clients see interval and timeout only for standalone checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Embedding {
    /// Within the service's definition.
    InService,
    /// Standalone, for a service or the node.
    Alone,
}
