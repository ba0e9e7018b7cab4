//! The built-in CA, join tokens, and the nodes that they have admitted.
//!
//! This table describes the cluster and not its data. Archives omit it and a restore keeps it, so a backup holds no CA
//! key, and restoring one revives neither a used join token nor a revoked node.

mod agent_tokens;
mod command;
mod join_tokens;
#[cfg(test)]
mod tests;

pub(super) use agent_tokens::{apply, carry_over, token_changes_of};
pub use command::{IdentityCommand, REVOKED_NODE};
use muster_model::BuiltInCa;

pub use join_tokens::matches_pattern;

use super::acl::TokenIds;
use super::nodes::fold;
use imbl::{OrdMap, OrdSet};
use muster_model::codec::optional_fields;
use muster_model::{Datacenter, FormatLevel, Index, NodeName, NodeRole, SecretDigest, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A join token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredJoinToken {
    /// The hash of its secret.
    pub digest: SecretDigest,
    /// The role that it admits.
    pub role: NodeRole,
    /// It must be used before this.
    pub expires: Timestamp,
    /// The node that has used it up.
    pub used_by: Option<NodeName>,
    /// Whether an operator has withdrawn it.
    pub is_revoked: bool,
    /// What format level 5 has added.
    pub fields: JoinTokenFields,
}

optional_fields! {
    /// The optional fields of a join token.
    pub struct JoinTokenFields {
        /// How many nodes it admits; 0 for a single-use token.
        1 => pub uses: u32,
        /// How many a reusable token has admitted.
        2 => pub used: u32,
        /// The names that it admits, with `*` for any text; empty for all.
        3 => pub name_pattern: String,
    }
}

/// A node that was admitted by a join token or a JWT. Its key is its credential from then on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnrolledNode {
    /// Unique, ignoring case.
    pub name: NodeName,
    /// Server or client.
    pub role: NodeRole,
    /// The SHA-256 of its public key.
    pub key: [u8; 32],
    /// Its agent token, if ACLs are enabled.
    pub token: Option<NodeToken>,
    /// What format level 5 has added.
    pub fields: EnrolledNodeFields,
}

optional_fields! {
    /// The optional fields of an enrolled node.
    pub struct EnrolledNodeFields {
        /// When it last got a certificate.
        1 => pub renewed: Option<Timestamp>,
        /// The reusable join token that admitted it.
        2 => pub reusable_token: Option<SecretDigest>,
        /// Whether a revoked server knows its agent token, which the rotation in progress therefore replaces.
        3 => pub has_exposed_token: bool,
    }
}

/// The ACL token that is created for an enrolled node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeToken {
    /// Accessor and secret.
    pub ids: TokenIds,
    /// The datacenter of its node identity.
    pub datacenter: Datacenter,
    /// Whether it may also answer DNS queries.
    pub serves_dns: bool,
}

/// One row of the table, as snapshots and [`IdentityCommand::Import`] carry it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityRow {
    /// The CA.
    Ca(BuiltInCa),
    /// A join token.
    JoinToken(StoredJoinToken),
    /// An enrolled node.
    Node(EnrolledNode),
    /// A lowercase node name, and when it was revoked.
    Revoked(Arc<str>, Timestamp),
    /// No join token is still recorded on the first server alone.
    HandedOver,
    /// A lowercase name whose revoked holders are known to have been client agents.
    RevokedClient(Arc<str>),
}

impl IdentityRow {
    /// The format level required to decode it.
    pub(super) fn needs(&self) -> FormatLevel {
        match self {
            IdentityRow::Ca(_)
            | IdentityRow::JoinToken(_)
            | IdentityRow::Node(_)
            | IdentityRow::Revoked(..)
            | IdentityRow::HandedOver => FormatLevel::IDENTITY,
            IdentityRow::RevokedClient(_) => FormatLevel::RENEWALS,
        }
    }
}

/// The table.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct IdentityTable {
    ca: Option<BuiltInCa>,
    join_tokens: OrdMap<SecretDigest, StoredJoinToken>,
    /// Keyed by lowercase name.
    nodes: OrdMap<Arc<str>, EnrolledNode>,
    /// Lowercase names that need a new join token. Unlike the CA's revocation list, a rotation does not clear it.
    revoked: OrdMap<Arc<str>, Timestamp>,
    /// Every other revoked name counts as a server's, because format level 4 records no role.
    revoked_clients: OrdSet<Arc<str>>,
    is_handed_over: bool,
    /// The indexes of the last change to any row, and to the trust bundle.
    pub(super) marks: (Index, Index),
}

impl IdentityTable {
    /// The CA, once it exists.
    pub fn ca(&self) -> Option<&BuiltInCa> {
        self.ca.as_ref()
    }

    /// The index of the last change to the trust bundle.
    pub fn trust_index(&self) -> Index {
        self.marks.1
    }

    /// All join tokens that are remembered.
    pub fn join_tokens(&self) -> impl Iterator<Item = &StoredJoinToken> {
        self.join_tokens.values()
    }

    /// Whether the token with this digest may still be known to the first server alone.
    pub fn awaits_token(&self, digest: &SecretDigest) -> bool {
        !self.is_handed_over && !self.join_tokens.contains_key(digest)
    }

    /// All enrolled nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &EnrolledNode> {
        self.nodes.values()
    }

    /// The enrolled node with this name.
    pub fn node(&self, name: &NodeName) -> Option<&EnrolledNode> {
        self.nodes.get(&fold(name.as_str()))
    }

    /// The row of `node`, if it is enrolled with the same key and role.
    pub fn enrolled(&self, node: &EnrolledNode) -> Option<&EnrolledNode> {
        self.node(&node.name)
            .filter(|known| (known.key, known.role) == (node.key, node.role))
    }

    /// Whether this name needs a new join token.
    pub fn is_revoked(&self, name: &NodeName) -> bool {
        self.revoked.contains_key(&fold(name.as_str()))
    }

    /// Whether this enrolled or revoked name is a server's, or may be.
    pub fn may_be_server(&self, name: &NodeName) -> bool {
        match self.node(name) {
            Some(node) => node.role == NodeRole::Server,
            None => !self.revoked_clients.contains(&fold(name.as_str())) && self.enrolls_servers(),
        }
    }

    /// The revoked servers that have the key of the active root.
    pub fn root_holders(&self) -> Vec<&str> {
        let Some(ca) = &self.ca else {
            return Vec::new();
        };

        // The end of a rotation drops the revocations from before its start.
        let began = ca.trust.rotating_since.unwrap_or(0);
        let later = ca.trust.revoked.iter().filter(|(_, since)| **since > began);
        let mut holders = Vec::from_iter(later.map(|(name, _)| name.as_str()));
        holders.retain(|name| !self.revoked_clients.contains(&fold(name)));

        if holders.is_empty() || self.enrolls_servers() {
            holders
        } else {
            Vec::new()
        }
    }

    /// Without `-secure`, servers have their certificates from files and cannot be revoked.
    fn enrolls_servers(&self) -> bool {
        self.nodes().any(|node| node.role == NodeRole::Server)
    }

    /// All rows, in a fixed order.
    pub fn rows(&self) -> impl Iterator<Item = IdentityRow> {
        (self.ca.clone().map(IdentityRow::Ca).into_iter())
            .chain(
                self.revoked
                    .iter()
                    .map(|(name, at)| IdentityRow::Revoked(name.clone(), *at)),
            )
            .chain(self.join_tokens().cloned().map(IdentityRow::JoinToken))
            .chain(self.nodes().cloned().map(IdentityRow::Node))
            .chain(self.is_handed_over.then_some(IdentityRow::HandedOver))
            .chain(
                self.revoked_clients
                    .iter()
                    .cloned()
                    .map(IdentityRow::RevokedClient),
            )
    }

    /// Frees a name in the table of a server that has no quorum yet, where no node can be revoked.
    pub fn forget(&mut self, name: &NodeName) {
        self.nodes.remove(&fold(name.as_str()));
    }

    /// A table of these rows.
    pub fn of(rows: &[IdentityRow]) -> IdentityTable {
        let mut table = IdentityTable::default();
        table.import(rows);
        table
    }

    /// Adds the rows that are missing. An existing row wins, so a late or repeated import undoes nothing.
    pub(super) fn import(&mut self, rows: &[IdentityRow]) {
        for row in rows.iter().cloned() {
            match row {
                IdentityRow::Ca(ca) => _ = self.ca.get_or_insert(ca),
                IdentityRow::JoinToken(token) => {
                    _ = self.join_tokens.entry(token.digest).or_insert(token)
                }
                IdentityRow::Node(node) if self.is_revoked(&node.name) => {}
                IdentityRow::Node(node) => {
                    _ = self.nodes.entry(fold(node.name.as_str())).or_insert(node)
                }
                IdentityRow::Revoked(name, _) if self.nodes.contains_key(&name) => {}
                IdentityRow::Revoked(name, at) => _ = self.revoked.entry(name).or_insert(at),
                IdentityRow::HandedOver => self.is_handed_over = true,
                IdentityRow::RevokedClient(name) => _ = self.revoked_clients.insert(name),
            }
        }
    }
}
