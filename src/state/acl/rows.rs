//! Tokens, policies and roles as they are stored.

use crate::acl::PolicyTemplate;
use crate::model::{AclId, Index, Secret, Timestamp};
use blake2::digest::consts::U32;
use blake2::{Blake2b, Digest};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What all three kinds of rows have beside their content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclVersion {
    /// BLAKE2b of the content, without the row's own ID and times.
    pub hash: [u8; 32],
    /// When the row was made.
    pub create_index: Index,
    /// When it last changed.
    pub modify_index: Index,
}

impl AclVersion {
    /// The version that follows `before` at `index`.
    pub(super) fn after(before: Option<AclVersion>, index: Index, content: &str) -> AclVersion {
        let create_index = before.map_or(index, |before| before.create_index);
        AclVersion { hash: Blake2b::<U32>::digest(content).into(), create_index, modify_index: index }
    }
}

/// What a policy says.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicySpec {
    /// Unique among policies, compared without case.
    pub name: String,
    /// Free text.
    pub description: String,
    /// Its rules, as they were written.
    pub rules: Arc<str>,
    /// Where it holds; everywhere if empty.
    pub datacenters: Vec<String>,
}

/// A named set of rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclPolicy {
    /// Its ID.
    pub id: AclId,
    /// What it says.
    pub spec: PolicySpec,
    /// Hash and indexes.
    pub version: AclVersion,
}

impl AclPolicy {
    /// The policy that `template` makes of `name`. It is not stored.
    pub fn preview(template: PolicyTemplate, name: &str) -> AclPolicy {
        let rules = template.rules(name);
        let version = AclVersion::after(None, 0, &rules);
        let id = AclId::from_random(*version.hash.first_chunk().expect("a hash has 32 bytes"));
        let description = format!("synthetic policy generated from templated policy: {}", template.name());
        AclPolicy {
            id,
            spec: PolicySpec { name: format!("synthetic-policy-{id}"), description, rules: rules.into(), datacenters: Vec::new() },
            version,
        }
    }
}

/// What a role says.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleSpec {
    /// Unique among roles, compared without case.
    pub name: String,
    /// Free text.
    pub description: String,
    /// What it gives. A role has no roles.
    pub links: AclLinks,
}

/// A named set of policies and identities.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclRole {
    /// Its ID.
    pub id: AclId,
    /// What it says.
    pub spec: RoleSpec,
    /// Hash and indexes.
    pub version: AclVersion,
}

/// What a token says.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSpec {
    /// Free text.
    pub description: String,
    /// What it gives.
    pub links: AclLinks,
    /// Whether it holds in this datacenter alone.
    pub local: bool,
    /// When it ends, if it does.
    pub expires: Option<Timestamp>,
    /// How its creator wrote it.
    pub spelling: TokenSpelling,
}

/// The accessor and the end of a token as they were sent, with their capitals and their time zone. Terraform replaces a
/// token that reads back otherwise.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSpelling {
    /// `AccessorID`.
    pub accessor: Option<String>,
    /// `ExpirationTime`.
    pub expires: Option<String>,
}

/// A secret, and what its holder may do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclToken {
    /// Its public ID.
    pub accessor: AclId,
    /// What requests bring.
    pub secret: Secret,
    /// What it says.
    pub spec: TokenSpec,
    /// When it was made.
    pub created: Timestamp,
    /// Hash and indexes.
    pub version: AclVersion,
}

/// Names a policy or role. If it has an ID, which all stored ones have, the name does not count.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclLink {
    /// The ID.
    pub id: Option<AclId>,
    /// The name.
    pub name: String,
}

impl From<AclId> for AclLink {
    fn from(id: AclId) -> AclLink {
        AclLink { id: Some(id), name: String::new() }
    }
}

/// A template with its variable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TemplatedPolicy {
    /// The template.
    pub template: PolicyTemplate,
    /// The name of the service or node; empty if the template takes none.
    pub name: String,
    /// Where it holds; everywhere if empty.
    pub datacenters: Vec<String>,
}

/// What a token or role gives.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclLinks {
    /// Policies.
    pub policies: Vec<AclLink>,
    /// Roles.
    pub roles: Vec<AclLink>,
    /// Service and node identities: the older way to write these two templates.
    pub identities: Vec<TemplatedPolicy>,
    /// Templated policies.
    pub templated: Vec<TemplatedPolicy>,
}

impl AclLinks {
    /// Its part in the hash of a row.
    pub(super) fn content(&self) -> String {
        let ids = self.policies.iter().chain(&self.roles).filter_map(|link| link.id).map(|id| id.to_string());
        let identities = self.identities.iter().map(|one| one.name.clone() + &one.datacenters.concat());
        let templated = self.templated.iter().map(|one| [one.template.name(), &one.name, &one.datacenters.concat()].concat());
        ids.chain(identities).chain(templated).collect()
    }
}

/// A row as a write leaves it, or as a read shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclRow {
    /// A token.
    Token(Arc<AclToken>),
    /// A policy.
    Policy(Arc<AclPolicy>),
    /// A role.
    Role(Arc<AclRole>),
}
