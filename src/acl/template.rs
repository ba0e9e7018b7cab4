//! Templated policies, which tokens and roles link by name. Service and node identities are two of them.

use muster_model::quote;
use serde::{Deserialize, Serialize};

/// The placeholder for the variable in a template's text.
const VARIABLE: &str = "{{.Name}}";
const MAX_NAME_LEN: usize = 256;

/// A built-in templated policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PolicyTemplate {
    /// For a service that registers itself and discovers others.
    Service,
    /// For an agent.
    Node,
    /// For serving DNS.
    Dns,
    /// For a Nomad server.
    NomadServer,
    /// For a Nomad client.
    NomadClient,
    /// For a service mesh API gateway.
    ApiGateway,
}

impl PolicyTemplate {
    /// Every built-in template.
    pub const ALL: [PolicyTemplate; 6] = [
        Self::Service,
        Self::Node,
        Self::Dns,
        Self::NomadServer,
        Self::NomadClient,
        Self::ApiGateway,
    ];

    /// Looks a template up by name. The error lists the valid names.
    pub fn parse(name: &str) -> Result<PolicyTemplate, String> {
        let unknown = || {
            format!(
                "Invalid templated policy Name: {}; there are {}",
                quote(name),
                Self::ALL.map(Self::name).join(", ")
            )
        };
        Self::ALL
            .into_iter()
            .find(|template| template.name() == name)
            .ok_or_else(unknown)
    }

    /// Its name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Service => "builtin/service",
            Self::Node => "builtin/node",
            Self::Dns => "builtin/dns",
            Self::NomadServer => "builtin/nomad-server",
            Self::NomadClient => "builtin/nomad-client",
            Self::ApiGateway => "builtin/api-gateway",
        }
    }

    /// The description shown by the API.
    pub const fn description(self) -> &'static str {
        match self {
            Self::Service => "Registers one service and finds all others.",
            Self::Node => "Keeps one node in the catalog: the token of an agent.",
            Self::Dns => "Answers DNS questions about all nodes, services and prepared queries.",
            Self::NomadServer => "What a Nomad server needs.",
            Self::NomadClient => "What a Nomad client needs.",
            Self::ApiGateway => "Registers one gateway and finds all services.",
        }
    }

    /// Whether it needs the variable `name`.
    pub const fn takes_name(self) -> bool {
        matches!(self, Self::Service | Self::Node | Self::ApiGateway)
    }

    /// Rejects a variable that is not a valid service or node name.
    pub fn check_name(self, name: &str) -> Result<(), &'static str> {
        // Agents are named after their hosts, so nodes may have capitals and dots as well.
        let is_node = self == Self::Node;
        let plain = |c: char| {
            c.is_ascii_lowercase() || c.is_ascii_digit() || is_node && c.is_ascii_uppercase()
        };
        let inside = |c: char| plain(c) || c == '-' || c == '_' || is_node && c == '.';
        match name.starts_with(plain)
            && name.ends_with(plain)
            && name.chars().all(inside)
            && name.len() <= MAX_NAME_LEN
        {
            _ if !self.takes_name() => {
                if name.is_empty() {
                    Ok(())
                } else {
                    Err("This template takes no name")
                }
            }
            true => Ok(()),
            false if is_node => Err(
                "Only alphanumeric characters, '.', '-' and '_' are allowed, from 1 to 256 of them",
            ),
            false => Err(
                "Only lowercase alphanumeric characters, '-' and '_' are allowed, from 1 to 256 of them",
            ),
        }
    }

    /// Its rules, with a placeholder for the name.
    pub fn text(self) -> String {
        self.rules(VARIABLE)
    }

    /// Its rules for this name.
    pub fn rules(self, name: &str) -> String {
        let rule = |word: &str, name: &str, access: &str| {
            format!("{word} {} {{\n\tpolicy = \"{access}\"\n}}\n", quote(name))
        };
        let all = |resource: &str, access: &str| rule(&format!("{resource}_prefix"), "", access);
        let discovery = all("service", "read") + &all("node", "read");
        let nomad = || all("agent", "read") + &all("node", "read") + &all("service", "write");
        match self {
            Self::Service => {
                rule("service", name, "write")
                    + &rule("service", &format!("{name}-sidecar-proxy"), "write")
                    + &discovery
            }
            Self::Node => rule("node", name, "write") + &all("service", "read"),
            Self::Dns => discovery + &all("query", "read"),
            Self::NomadServer => nomad() + "acl = \"write\"\n",
            Self::NomadClient => nomad() + &all("key", "read"),
            Self::ApiGateway => rule("service", name, "write") + &discovery + "mesh = \"read\"\n",
        }
    }
}
