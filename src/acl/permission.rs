//! Permissions: an access level on a resource, written as `key:write`.

use muster_model::quote;
use std::fmt;

/// The kinds of resource that rules protect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// Tokens, policies, roles and snapshots.
    Acl,
    /// An agent's own endpoints, by the name of its node.
    Agent,
    /// A user event.
    Event,
    /// The intentions of a service. Parsed but never enforced.
    Intention,
    /// A KV key.
    Key,
    /// The gossip encryption keys.
    Keyring,
    /// The service mesh. Parsed but never enforced.
    Mesh,
    /// A node of the catalog.
    Node,
    /// Raft and autopilot.
    Operator,
    /// Cluster peering. Parsed but never enforced.
    Peering,
    /// A prepared query.
    Query,
    /// A service.
    Service,
    /// The sessions of a node.
    Session,
}

impl Resource {
    /// Every resource with its keyword, in variant order.
    pub const ALL: [(Resource, &str); 13] = [
        (Resource::Acl, "acl"),
        (Resource::Agent, "agent"),
        (Resource::Event, "event"),
        (Resource::Intention, "intention"),
        (Resource::Key, "key"),
        (Resource::Keyring, "keyring"),
        (Resource::Mesh, "mesh"),
        (Resource::Node, "node"),
        (Resource::Operator, "operator"),
        (Resource::Peering, "peering"),
        (Resource::Query, "query"),
        (Resource::Service, "service"),
        (Resource::Session, "session"),
    ];

    /// Parses a rule keyword such as `key`.
    pub fn parse(word: &str) -> Option<Resource> {
        Resource::ALL
            .iter()
            .find(|(_, known)| *known == word)
            .map(|(resource, _)| *resource)
    }

    /// The keyword used in rules.
    pub const fn as_str(self) -> &'static str {
        Resource::ALL[self as usize].1
    }

    /// Whether rules name instances of this resource. Other resources are authorized with the empty name.
    pub const fn has_names(self) -> bool {
        !matches!(
            self,
            Resource::Acl
                | Resource::Keyring
                | Resource::Mesh
                | Resource::Operator
                | Resource::Peering
        )
    }

    /// Whether its names are case-insensitive. Session rules use node names.
    pub const fn ignores_case(self) -> bool {
        matches!(
            self,
            Resource::Node | Resource::Query | Resource::Service | Resource::Session
        )
    }

    /// Read permission on this resource.
    pub const fn read(self) -> Permission {
        Permission {
            resource: self,
            access: Access::Read,
        }
    }

    /// Write permission on this resource.
    pub const fn write(self) -> Permission {
        Permission {
            resource: self,
            access: Access::Write,
        }
    }
}

/// An access level. Each implies the lower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// Read the resource.
    Read,
    /// List the keys below a prefix.
    List,
    /// Create, modify or delete the resource.
    Write,
}

impl Access {
    /// Parses an access level; `None` if `resource` does not support it.
    pub fn parse(word: &str, resource: Resource) -> Option<Access> {
        let access = [Access::Read, Access::List, Access::Write]
            .into_iter()
            .find(|access| access.as_str() == word)?;
        (access != Access::List || resource == Resource::Key).then_some(access)
    }

    /// The keyword used in rules.
    pub const fn as_str(self) -> &'static str {
        match self {
            Access::Read => "read",
            Access::List => "list",
            Access::Write => "write",
        }
    }
}

/// An access level on a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permission {
    /// The protected resource.
    pub resource: Resource,
    /// The required access level.
    pub access: Access,
}

impl Permission {
    /// Parses both keywords. The error lists the valid ones.
    pub fn parse(resource: &str, access: &str) -> Result<Permission, String> {
        let Some(resource) = Resource::parse(resource) else {
            let known = Resource::ALL.map(|(_, word)| word).join(", ");
            return Err(format!(
                "Invalid ACL resource requested: {}; there are {known}",
                quote(resource)
            ));
        };
        let invalid = || {
            format!(
                "Invalid access level for {} resource: {}; there are read, write, and list for keys",
                resource.as_str(),
                quote(access)
            )
        };
        Ok(Permission {
            resource,
            access: Access::parse(access, resource).ok_or_else(invalid)?,
        })
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.resource.as_str(), self.access.as_str())
    }
}
