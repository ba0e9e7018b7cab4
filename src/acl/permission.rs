//! What can be asked for: an access to a resource, written as `key:write`.

use crate::model::quote;
use std::fmt;

/// What rules protect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// Tokens, policies, roles and snapshots.
    Acl,
    /// An agent's own endpoints, by the name of its node.
    Agent,
    /// A user event.
    Event,
    /// The intentions of a service. Nothing here needs it.
    Intention,
    /// A key.
    Key,
    /// The gossip keys.
    Keyring,
    /// A service mesh. Nothing here needs it.
    Mesh,
    /// A node of the catalog.
    Node,
    /// Raft and autopilot.
    Operator,
    /// Peerings of clusters. Nothing here needs it.
    Peering,
    /// A prepared query.
    Query,
    /// A service.
    Service,
    /// The sessions of a node.
    Session,
}

impl Resource {
    /// All of them with their words, in the order of the variants.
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

    /// The resource with this word.
    pub fn parse(word: &str) -> Option<Resource> {
        Resource::ALL.iter().find(|(_, known)| *known == word).map(|(resource, _)| *resource)
    }

    /// Its word.
    pub const fn as_str(self) -> &'static str {
        Resource::ALL[self as usize].1
    }

    /// Whether there are many of it, each with a name. The others are asked for with the empty name.
    pub const fn has_names(self) -> bool {
        !matches!(self, Resource::Acl | Resource::Keyring | Resource::Mesh | Resource::Operator | Resource::Peering)
    }

    /// Whether lookups of its names ignore letter case. Sessions go by the names of nodes.
    pub const fn ignores_case(self) -> bool {
        matches!(self, Resource::Node | Resource::Query | Resource::Service | Resource::Session)
    }

    /// The permission to see it.
    pub const fn read(self) -> Permission {
        Permission { resource: self, access: Access::Read }
    }

    /// The permission to change it.
    pub const fn write(self) -> Permission {
        Permission { resource: self, access: Access::Write }
    }
}

/// What is done to a resource. Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// It is seen.
    Read,
    /// The keys below a prefix are listed.
    List,
    /// It is changed.
    Write,
}

impl Access {
    /// The access with this word, if `resource` has it.
    pub fn parse(word: &str, resource: Resource) -> Option<Access> {
        let access = [Access::Read, Access::List, Access::Write].into_iter().find(|access| access.as_str() == word)?;
        (access != Access::List || resource == Resource::Key).then_some(access)
    }

    /// Its word.
    pub const fn as_str(self) -> &'static str {
        match self {
            Access::Read => "read",
            Access::List => "list",
            Access::Write => "write",
        }
    }
}

/// An access to a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permission {
    /// What is protected.
    pub resource: Resource,
    /// What is done to it.
    pub access: Access,
}

impl Permission {
    /// Reads both words. The error lists those that there are.
    pub fn parse(resource: &str, access: &str) -> Result<Permission, String> {
        let Some(resource) = Resource::parse(resource) else {
            let known = Resource::ALL.map(|(_, word)| word).join(", ");
            return Err(format!("Invalid ACL resource requested: {}; there are {known}", quote(resource)));
        };
        let invalid = || {
            format!("Invalid access level for {} resource: {}; there are read, write, and list for keys", resource.as_str(), quote(access))
        };
        Ok(Permission { resource, access: Access::parse(access, resource).ok_or_else(invalid)? })
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.resource.as_str(), self.access.as_str())
    }
}
