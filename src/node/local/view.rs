//! An immutable snapshot of the agent's registrations, readable without blocking.

use imbl::OrdMap;
use muster_model::{CheckDefinition, CheckStatus, ServiceSpec};
use std::sync::Arc;

/// The metadata key of a container's service. It identifies the registrar and the definition: `REGISTRAR/HASH`.
pub const REGISTRATION_KEY: &str = "docker-registration";
/// The metadata key with that container's ID, which differs when it is recreated under the same name.
pub const CONTAINER_KEY: &str = "docker-container";

/// All registrations at one moment. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LocalView {
    /// Services by id.
    pub services: OrdMap<Arc<str>, Arc<LocalService>>,
    /// Checks by ID, including maintenance checks.
    pub checks: OrdMap<Arc<str>, Arc<LocalCheck>>,
    /// The checks that grant tags, by ID. They are kept apart, so that nothing takes them for an instance's health.
    pub tag_checks: OrdMap<Arc<str>, Arc<LocalCheck>>,
}

impl LocalView {
    /// The check or tag check with this ID. The two share their IDs.
    pub fn any_check(&self, id: &str) -> Option<&Arc<LocalCheck>> {
        self.checks.get(id).or_else(|| self.tag_checks.get(id))
    }

    /// The checks, and then the tag checks.
    pub fn all_checks(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<LocalCheck>)> {
        self.checks.iter().chain(&self.tag_checks)
    }
}

/// A service of this agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalService {
    /// The registered fields, and what its tag checks add.
    pub spec: ServiceSpec,
    /// How many tags at the end of `spec.tags` its checks have granted.
    pub granted_tags: usize,
    /// Where the registration comes from.
    pub origin: RegistrationOrigin,
    /// Its ACL token; if empty, the agent's.
    pub token: String,
}

impl LocalService {
    /// The service as it was registered, and as it is stored.
    pub(super) fn registered(&self) -> ServiceSpec {
        let mut spec = self.spec.clone();
        spec.tags.truncate(spec.tags.len() - self.granted_tags);
        spec.optional.tag_checks = Box::default();
        spec
    }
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
