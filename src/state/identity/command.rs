//! The changes to the identity table, and the rules of join tokens.

use super::{BuiltInCa, EnrolledNode, IdentityRow, IdentityTable, StoredJoinToken};
use crate::model::simulation::if_planted;
use crate::model::{
    CaRoot, NodeName, NodeRole, PrivateScalar, SecretDigest, Timestamp, TrustBundle, quote,
    short_id,
};
use crate::state::nodes::fold;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const MAX_JOIN_TOKENS: usize = 10_000;
/// Applies to enrolled nodes, and to revoked names.
const MAX_NODES: usize = 100_000;
/// Every agent holds the revocation list.
const MAX_REVOCATIONS: usize = 4_096;
/// Each adds a cross-signed certificate to every chain, and webpki follows at most six.
const MAX_PREVIOUS_ROOTS: usize = 4;
/// How long an expired join token is remembered, to tell its holder what happened.
const EXPIRED_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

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
        /// The join token to use up. `None` if a server has verified a JWT instead.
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
}

impl IdentityTable {
    /// Applies `command` at the time `now`. After an error nothing has changed.
    pub fn change(&mut self, now: Timestamp, command: &IdentityCommand) -> Result<(), String> {
        match command {
            IdentityCommand::Import(rows) => self.import(rows),
            IdentityCommand::CreateJoinToken(token) => self.create_join_token(now, token)?,
            IdentityCommand::RevokeJoinToken(id) => {
                let token = self
                    .join_tokens()
                    .find(|token| short_id(&token.digest) == *id)
                    .cloned();
                let token = token.ok_or_else(|| {
                    format!(
                        "no join token has the ID {}: 'muster join-token list' shows them",
                        quote(id)
                    )
                })?;
                if let Some(node) = &token.used_by {
                    return Err(format!(
                        "node {node} has already used this join token: 'muster node revoke {node}' removes it"
                    ));
                }
                self.join_tokens.insert(
                    token.digest,
                    StoredJoinToken {
                        is_revoked: true,
                        ..token
                    },
                );
            }
            IdentityCommand::Enroll { node, .. } if self.enrolled(node).is_some() => {}
            IdentityCommand::Enroll { node, join_token } => {
                self.enroll(now, node, join_token.as_ref())?
            }
            IdentityCommand::RevokeNode(name) if self.is_revoked(name) => {}
            IdentityCommand::RevokeNode(name) => self.revoke(now, name)?,
            IdentityCommand::Rotate {
                replaces,
                root,
                key,
            } => {
                let ca = self.ca.as_mut().ok_or(NO_CA)?;
                if ca.trust.rotating_since.is_none() && ca.trust.active.id == *replaces {
                    ca.key = key.clone();
                    let trust = ca.next_version(now);
                    trust
                        .previous
                        .insert(0, std::mem::replace(&mut trust.active, root.clone()));
                    trust.previous.truncate(MAX_PREVIOUS_ROOTS);
                    trust.rotating_since = Some(trust.version);
                }
            }
            IdentityCommand::FinishRotation(root) => {
                let ca = self.ca.as_mut().ok_or(NO_CA)?;
                if let Some(began) = ca
                    .trust
                    .rotating_since
                    .filter(|_| ca.trust.active.id == *root)
                {
                    let trust = ca.next_version(now);
                    trust.rotating_since = None;
                    // Certificates revoked before the rotation are all from roots that are no longer trusted.
                    trust.revoked.retain(|_, since| *since > began);
                }
            }
        }
        Ok(())
    }

    fn create_join_token(&mut self, now: Timestamp, token: &StoredJoinToken) -> Result<(), String> {
        let is_full = self.join_tokens.len() >= MAX_JOIN_TOKENS;
        let is_spent =
            |old: &StoredJoinToken| old.expires <= now || old.used_by.is_some() || old.is_revoked;
        let forgotten = self
            .join_tokens()
            .filter(|old| now.since(old.expires) > EXPIRED_RETENTION || is_full && is_spent(old));
        for digest in forgotten.map(|old| old.digest).collect::<Vec<_>>() {
            self.join_tokens.remove(&digest);
        }
        if self.join_tokens.len() >= MAX_JOIN_TOKENS {
            return Err(format!(
                "there are {MAX_JOIN_TOKENS} unused join tokens, the limit: revoke some"
            ));
        }
        self.join_tokens
            .entry(token.digest)
            .or_insert_with(|| token.clone());
        Ok(())
    }

    /// Why `node` cannot enroll. Servers check this before they propose it, so that strangers cause no log entries.
    pub fn check_enrollment(
        &self,
        now: Timestamp,
        node: &EnrolledNode,
        join_token: Option<&SecretDigest>,
    ) -> Result<(), String> {
        match join_token {
            Some(digest) => self.check_join_token(now, node.role, digest)?,
            None if self.is_revoked(&node.name) => return Err(REVOKED_NODE.to_owned()),
            None => {}
        }
        match self.node(&node.name) {
            // A JWT vouches for the name, so a reinstalled machine may take it over. A join token vouches for none.
            Some(holder) if join_token.is_some() || holder.role == NodeRole::Server => {
                Err(format!(
                    "the node name {0} is already enrolled: choose another, or run 'muster node revoke {0}' first",
                    node.name
                ))
            }
            None if self.nodes.len() >= MAX_NODES => Err(format!(
                "{MAX_NODES} nodes are enrolled, the limit: revoke those that are gone"
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn check_join_token(
        &self,
        now: Timestamp,
        role: NodeRole,
        digest: &SecretDigest,
    ) -> Result<(), String> {
        let fault = match self.join_tokens.get(digest) {
            None => "is unknown to this cluster".to_owned(),
            Some(StoredJoinToken {
                used_by: Some(node),
                ..
            }) => format!("was already used by node {node}"),
            Some(token) if token.is_revoked => "was revoked".to_owned(),
            Some(token) if token.expires <= now => {
                format!("expired at {}", token.expires.rfc3339())
            }
            Some(token) if token.role != role => {
                format!("is for the role {}, and this agent is a {role}", token.role)
            }
            Some(_) => return Ok(()),
        };
        Err(format!(
            "the join token {fault}: get another with 'muster join-token create -role={role}'"
        ))
    }

    fn enroll(
        &mut self,
        now: Timestamp,
        node: &EnrolledNode,
        join_token: Option<&SecretDigest>,
    ) -> Result<(), String> {
        self.check_enrollment(now, node, join_token)?;
        if let Some(token) = join_token.and_then(|digest| self.join_tokens.get_mut(digest)) {
            token.used_by = Some(node.name.clone());
            if_planted!("reusable-join-token" => token.used_by = None);
        }
        let folded = fold(node.name.as_str());
        // A readmitted server replays its own revocation, and recognises by the version that this is in the past.
        if let (Some(_), Some(ca)) = (self.revoked.remove(&folded), &mut self.ca) {
            ca.next_version(now);
        }
        self.nodes.insert(folded, node.clone());
        Ok(())
    }

    fn revoke(&mut self, now: Timestamp, name: &NodeName) -> Result<(), String> {
        let (ca, folded) = (self.ca.as_mut().ok_or(NO_CA)?, fold(name.as_str()));
        if ca.trust.revoked.len() >= MAX_REVOCATIONS {
            return Err(format!(
                "the revocation list has {MAX_REVOCATIONS} nodes, the limit: 'muster tls rotate-ca' empties it"
            ));
        }
        let trust = ca.next_version(now);
        trust
            .revoked
            .insert(name.as_str().to_lowercase(), trust.version);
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
}

impl BuiltInCa {
    /// The version follows the clock, so that it also overtakes changes that a recovery from a lost majority dropped.
    fn next_version(&mut self, now: Timestamp) -> &mut TrustBundle {
        let trust = Arc::make_mut(&mut self.trust);
        trust.version = trust
            .version
            .saturating_add(1)
            .max(now.as_unix_nanos() / 1_000_000);
        trust
    }
}
