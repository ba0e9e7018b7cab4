//! The changes to the identity table.

use super::{
    EnrolledNode, IdentityRow, IdentityTable, JoinTokenFields, NodeToken, StoredJoinToken,
};
use crate::nodes::fold;
use muster_model::simulation::if_planted;
use muster_model::{
    AclId, CaRoot, FormatLevel, NodeName, NodeRole, PrivateScalar, SecretDigest, Timestamp,
};
use serde::{Deserialize, Serialize};

/// Applies to enrolled nodes, and to revoked names.
const MAX_NODES: usize = 100_000;
/// Every agent holds the revocation list.
const MAX_REVOCATIONS: usize = 4_096;

/// The error for a revoked node.
pub const REVOKED_NODE: &str =
    "this node was revoked: it needs a new join token from 'muster join-token create'";
const NO_CA: &str = "this datacenter has no built-in CA";

/// A change to the identity table. Only servers propose these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityCommand {
    /// Adds the rows that are missing: a new CA, or what the first server recorded before there was a quorum.
    Import(Vec<IdentityRow>),
    /// Stores a join token.
    CreateJoinToken(StoredJoinToken),
    /// Withdraws the unused join token with this ID.
    RevokeJoinToken(String),
    /// Admits a node. Repeating it with the same key changes nothing.
    Enroll {
        /// The new row.
        node: EnrolledNode,
        /// The join token to use up. `None` if a server has verified a JWT instead, or enrolls itself.
        join_token: Option<SecretDigest>,
    },
    /// Revokes a node's certificates and agent tokens.
    RevokeNode(NodeName),
    /// Starts a rotation, unless one is in progress.
    Rotate {
        /// The ID of the root that has cross-signed the new one.
        replaces: String,
        /// The new root.
        root: CaRoot,
        /// Its key.
        key: PrivateScalar,
    },
    /// Ends the rotation to the root with this ID: the previous root is no longer trusted.
    FinishRotation(String),
    /// Records that a node has got a certificate.
    Renew {
        /// Its name.
        node: NodeName,
        /// The key with which it must still be enrolled.
        key: [u8; 32],
        /// Its new agent token, if it needs one.
        token: Option<NodeToken>,
        /// The accessor of its present token. If that has changed meanwhile, `token` is ignored.
        replaces: Option<AclId>,
    },
    /// Forgets these client agents, unless they have renewed since the given time.
    Expire(Vec<(NodeName, Option<Timestamp>)>),
    /// Withdraws every join token that is not used up.
    RevokeAllJoinTokens,
}

impl IdentityCommand {
    /// The format level required to decode it.
    pub(crate) fn needs(&self) -> FormatLevel {
        match self {
            IdentityCommand::CreateJoinToken(token)
                if token.fields != JoinTokenFields::default() =>
            {
                FormatLevel::RENEWALS
            }
            IdentityCommand::Import(rows) => rows
                .iter()
                .map(IdentityRow::needs)
                .fold(FormatLevel::IDENTITY, FormatLevel::max),
            IdentityCommand::CreateJoinToken(_)
            | IdentityCommand::RevokeJoinToken(_)
            | IdentityCommand::Enroll { .. }
            | IdentityCommand::RevokeNode(_)
            | IdentityCommand::Rotate { .. }
            | IdentityCommand::FinishRotation(_) => FormatLevel::IDENTITY,
            IdentityCommand::Renew { .. }
            | IdentityCommand::Expire(_)
            | IdentityCommand::RevokeAllJoinTokens => FormatLevel::RENEWALS,
        }
    }
}

impl IdentityTable {
    /// Applies `command` at the time `now`, as format level 4 does. After an error nothing has changed.
    pub fn change(&mut self, now: Timestamp, command: &IdentityCommand) -> Result<(), String> {
        self.change_at(FormatLevel::IDENTITY, now, command)
    }

    /// Below level 5 the result must equal that of release 0.3.0, which may run on other servers.
    pub(super) fn change_at(
        &mut self,
        level: FormatLevel,
        now: Timestamp,
        command: &IdentityCommand,
    ) -> Result<(), String> {
        let has_fields = level >= FormatLevel::RENEWALS;

        match command {
            IdentityCommand::Import(rows) => self.import(rows),
            IdentityCommand::CreateJoinToken(token) => self.create_join_token(now, token)?,
            IdentityCommand::RevokeJoinToken(id) => self.revoke_join_token(id)?,
            IdentityCommand::RevokeAllJoinTokens => self.revoke_all_join_tokens(),
            IdentityCommand::Enroll { node, .. } if self.enrolled(node).is_some() => {}
            IdentityCommand::Enroll { node, join_token } => {
                self.enroll(now, node, join_token.as_ref(), has_fields)?;
            }
            IdentityCommand::RevokeNode(name) if self.is_revoked(name) => {}
            IdentityCommand::RevokeNode(name) => self.revoke(now, name, has_fields)?,
            IdentityCommand::Rotate {
                replaces,
                root,
                key,
            } => {
                let exposes_tokens = has_fields && !self.root_holders().is_empty();
                let has_begun = self
                    .ca
                    .as_mut()
                    .ok_or(NO_CA)?
                    .rotate(now, replaces, root, key);
                if has_begun && exposes_tokens {
                    self.mark_tokens_exposed();
                }
            }
            IdentityCommand::FinishRotation(root) => {
                if self.ca.as_mut().ok_or(NO_CA)?.finish_rotation(now, root) {
                    self.forget_exposures();
                    if_planted!("rotation-readmits" => self.revoked.clear());
                }
            }
            IdentityCommand::Renew {
                node,
                key,
                token,
                replaces,
            } => {
                let row = self.nodes.get_mut(&fold(node.as_str()));
                if let Some(row) = row.filter(|row| row.key == *key) {
                    row.renew(now, token.as_ref(), *replaces);
                }
            }
            IdentityCommand::Expire(nodes) => {
                for (name, renewed) in nodes {
                    let is_absent = |row: &EnrolledNode| {
                        row.role == NodeRole::Client && row.fields.renewed == *renewed
                    };
                    if self.node(name).is_some_and(is_absent) {
                        self.forget(name);
                    }
                }
            }
        }
        Ok(())
    }

    /// Why `node` cannot enroll. Servers check this before they propose it, so that strangers cause no log entries.
    pub fn check_enrollment(
        &self,
        now: Timestamp,
        node: &EnrolledNode,
        join_token: Option<&SecretDigest>,
    ) -> Result<(), String> {
        let token = match join_token {
            Some(digest) => Some(self.check_join_token(now, node, digest)?),
            None if self.is_revoked(&node.name) => return Err(REVOKED_NODE.to_owned()),
            None => None,
        };

        let Some(holder) = self.node(&node.name) else {
            if self.nodes.len() >= MAX_NODES {
                return Err(format!(
                    "{MAX_NODES} nodes are enrolled, the limit: revoke those that are gone, or set client_identity_ttl"
                ));
            }
            return Ok(());
        };

        let takes_over = match token {
            // A JWT vouches for the name, so a reinstalled machine may have it.
            None => holder.role == NodeRole::Client,
            // Autoscaling reuses host names. A node that an operator has admitted by hand keeps its own.
            Some(token) => token.is_reusable() && holder.fields.reusable_token.is_some(),
        };
        if takes_over {
            return Ok(());
        }
        Err(format!(
            "the node name {0} is already enrolled: choose another, or run 'muster node revoke {0}' first",
            node.name
        ))
    }

    fn enroll(
        &mut self,
        now: Timestamp,
        node: &EnrolledNode,
        join_token: Option<&SecretDigest>,
        has_fields: bool,
    ) -> Result<(), String> {
        // Its certificate has let it propose this. The row may be of a machine that was reinstalled before the quorum.
        let enrolls_itself = has_fields && node.role == NodeRole::Server && join_token.is_none();
        if !enrolls_itself || self.is_revoked(&node.name) {
            self.check_enrollment(now, node, join_token)?;
        }

        let mut row = node.clone();
        row.fields.renewed = has_fields.then_some(now);
        if let Some(token) = join_token.and_then(|digest| self.join_tokens.get_mut(digest)) {
            token.count_use(&node.name);
            row.fields.reusable_token = token.is_reusable().then_some(token.digest);
        }

        let folded = fold(node.name.as_str());
        // A readmitted server replays its own revocation, and recognises by the version that this is in the past.
        if let (Some(_), Some(ca)) = (self.revoked.remove(&folded), &mut self.ca) {
            ca.next_version(now);
        }
        self.nodes.insert(folded, row);
        Ok(())
    }

    fn revoke(&mut self, now: Timestamp, name: &NodeName, has_fields: bool) -> Result<(), String> {
        let folded = fold(name.as_str());
        let is_client = self
            .node(name)
            .is_some_and(|it| it.role == NodeRole::Client);
        let was_server_before = self.root_holders().iter().any(|it| fold(it) == folded);

        let ca = self.ca.as_mut().ok_or(NO_CA)?;
        if ca.trust.revoked.len() >= MAX_REVOCATIONS {
            return Err(format!(
                "the revocation list has {MAX_REVOCATIONS} nodes, the limit: 'muster tls rotate-ca' empties it"
            ));
        }
        let trust = ca.next_version(now);
        trust
            .revoked
            .insert(name.as_str().to_lowercase(), trust.version);

        if has_fields && is_client && !was_server_before {
            self.revoked_clients.insert(folded.clone());
        } else {
            self.revoked_clients.remove(&folded);
        }

        if self.revoked.len() >= MAX_NODES
            && let Some(oldest) = self
                .revoked
                .iter()
                .min_by_key(|(_, at)| **at)
                .map(|(name, _)| name.clone())
        {
            self.revoked.remove(&oldest);
        }
        self.nodes.remove(&folded);
        self.revoked.insert(folded, now);
        Ok(())
    }

    /// Every member renews during a rotation, and gets its new token with its certificate.
    fn mark_tokens_exposed(&mut self) {
        let holders = self.nodes.iter().filter(|(_, node)| node.token.is_some());
        for name in Vec::from_iter(holders.map(|(name, _)| name.clone())) {
            self.nodes[&name].fields.has_exposed_token = true;
        }
    }

    /// At the end of a rotation: drops the exposed tokens of absent nodes, and the roles that no longer matter.
    fn forget_exposures(&mut self) {
        let absent = self
            .nodes
            .iter()
            .filter(|(_, it)| it.fields.has_exposed_token);
        for name in Vec::from_iter(absent.map(|(name, _)| name.clone())) {
            let node = &mut self.nodes[&name];
            node.token = None;
            node.fields.has_exposed_token = false;
        }

        let listed = self.ca.iter().flat_map(|ca| ca.trust.revoked.keys());
        let needed = listed
            .map(|name| fold(name))
            .chain(self.revoked.keys().cloned());
        self.revoked_clients = needed
            .filter(|name| self.revoked_clients.contains(name))
            .collect();
    }
}

impl EnrolledNode {
    fn renew(&mut self, now: Timestamp, token: Option<&NodeToken>, replaces: Option<AclId>) {
        self.fields.renewed = Some(now);

        let present = self.token.as_ref().map(|token| token.ids.accessor);
        if token.is_some() && present == replaces {
            self.token = token.cloned();
            self.fields.has_exposed_token = false;
        }
    }
}
