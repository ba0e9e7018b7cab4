//! Tokens, policies and roles as they are stored.

use blake2::digest::consts::U32;
use blake2::{Blake2b, Digest};
use muster_acl::PolicyTemplate;
use muster_model::{AclId, EmptyFields, Index, Secret, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Hash and indexes, common to all ACL rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclVersion {
    /// BLAKE2b of the content, without the row's own ID and times.
    pub hash: [u8; 32],
    /// Index at which the row was created.
    pub create_index: Index,
    /// Index of the last modification.
    pub modify_index: Index,
}

impl AclVersion {
    /// The version that follows `before` at `index`.
    pub(super) fn after(before: Option<AclVersion>, index: Index, content: &str) -> AclVersion {
        let create_index = before.map_or(index, |before| before.create_index);
        AclVersion {
            hash: Blake2b::<U32>::digest(content).into(),
            create_index,
            modify_index: index,
        }
    }
}

/// The client-supplied fields of a policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicySpec {
    /// Unique among policies, case-insensitive.
    pub name: String,
    /// Free text.
    pub description: String,
    /// Rule source text, verbatim.
    pub rules: Arc<str>,
    /// Datacenters in which it applies; all if empty.
    pub datacenters: Vec<String>,
    /// What was sent empty rather than omitted.
    pub sent_empty: EmptyFields,
}

/// A named set of rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclPolicy {
    /// Unique among policies.
    pub id: AclId,
    /// The client-supplied fields.
    pub spec: PolicySpec,
    /// Hash and indexes.
    pub version: AclVersion,
}

impl AclPolicy {
    /// Renders `template` for `name` without storing the policy.
    pub fn preview(template: PolicyTemplate, name: &str) -> AclPolicy {
        let rules = template.rules(name);
        let version = AclVersion::after(None, 0, &rules);
        let id = AclId::from_random(*version.hash.first_chunk().expect("a hash has 32 bytes"));
        let description = format!(
            "synthetic policy generated from templated policy: {}",
            template.name()
        );
        AclPolicy {
            id,
            spec: PolicySpec {
                name: format!("synthetic-policy-{id}"),
                description,
                rules: rules.into(),
                ..PolicySpec::default()
            },
            version,
        }
    }
}

/// The client-supplied fields of a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleSpec {
    /// Unique among roles, case-insensitive.
    pub name: String,
    /// Free text.
    pub description: String,
    /// Linked policies and identities. A role cannot link roles.
    pub links: AclLinks,
}

/// A named set of policies and identities.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclRole {
    /// Unique among roles.
    pub id: AclId,
    /// The client-supplied fields.
    pub spec: RoleSpec,
    /// Hash and indexes.
    pub version: AclVersion,
}

/// The client-supplied fields of a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSpec {
    /// Free text.
    pub description: String,
    /// Linked policies, roles and identities.
    pub links: AclLinks,
    /// Whether the token is valid only in this datacenter.
    pub local: bool,
    /// Expiration time, if any.
    pub expires: Option<Timestamp>,
    /// Original spelling of the accessor and the expiration time.
    pub spelling: TokenSpelling,
}

/// A token's accessor and expiration time as sent, with their case and time zone. Terraform replaces a token that reads
/// back differently.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSpelling {
    /// `AccessorID`.
    pub accessor: Option<String>,
    /// `ExpirationTime`.
    pub expires: Option<String>,
}

/// An ACL token: a secret and its permissions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclToken {
    /// The public identifier.
    pub accessor: AclId,
    /// The credential that requests carry.
    pub secret: Secret,
    /// The client-supplied fields.
    pub spec: TokenSpec,
    /// Creation time.
    pub created: Timestamp,
    /// Hash and indexes.
    pub version: AclVersion,
}

/// A reference to a policy or role. The ID takes precedence over the name; stored links always have one.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclLink {
    /// The target's ID.
    pub id: Option<AclId>,
    /// The target's name.
    pub name: String,
}

impl From<AclId> for AclLink {
    fn from(id: AclId) -> AclLink {
        AclLink {
            id: Some(id),
            name: String::new(),
        }
    }
}

/// A template with its variable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TemplatedPolicy {
    /// The template.
    pub template: PolicyTemplate,
    /// The name of the service or node; empty if the template takes none.
    pub name: String,
    /// Datacenters in which it applies; all if empty.
    pub datacenters: Vec<String>,
}

/// The sources of a token's or role's permissions.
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
    /// The links' contribution to the row's hash.
    pub(super) fn content(&self) -> String {
        let ids = self
            .policies
            .iter()
            .chain(&self.roles)
            .filter_map(|link| link.id)
            .map(|id| id.to_string());
        let identities = self
            .identities
            .iter()
            .map(|one| one.name.clone() + &one.datacenters.concat());
        let templated = self
            .templated
            .iter()
            .map(|one| [one.template.name(), &one.name, &one.datacenters.concat()].concat());
        ids.chain(identities).chain(templated).collect()
    }
}

/// Any ACL row, as returned by a write or read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclRow {
    /// A token.
    Token(Arc<AclToken>),
    /// A policy.
    Policy(Arc<AclPolicy>),
    /// A role.
    Role(Arc<AclRole>),
}
