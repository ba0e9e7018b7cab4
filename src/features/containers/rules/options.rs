//! Options for deriving services from containers.

use muster_config::ContainerRules;
use std::net::IpAddr;

/// Options for deriving services from containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistrarOptions {
    /// Registrator's options.
    pub rules: ContainerRules,
    /// The first part of a service's ID: the host's name.
    pub host: String,
    /// The address used for ports that are published on all interfaces.
    pub host_address: IpAddr,
    /// Identifies this registrar. Several may share an agent, and each manages only its own registrations.
    pub registrar: String,
    /// Whether checks may run scripts on the agent's host.
    pub scripts: HostScripts,
}

/// Whether a container may define checks that run on the agent's host (`CHECK_SCRIPT`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostScripts {
    /// Script checks are registered.
    Allowed,
    /// Script checks are rejected: an image's author could run anything as the agent's user.
    Refused,
}
