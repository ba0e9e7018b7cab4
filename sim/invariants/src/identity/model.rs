//! The identity table on plain maps, by the rules of `docs/secure/secure-cluster.md`.

use super::lowercase;
use crate::state_model::differing;
use muster_model::BuiltInCa;
use muster_model::{AclId, NodeRole, SecretDigest, Timestamp, short_id};
use muster_state::identity::{
    EnrolledNode, IdentityCommand, IdentityRow, IdentityTable, StoredJoinToken,
};
use std::collections::{BTreeMap, BTreeSet};

/// Node names are in lowercase.
#[derive(Debug, Clone, Default)]
pub(super) struct IdentityModel {
    ca: Option<ModelCa>,
    nodes: BTreeMap<String, ModelEnrollment>,
    /// The names that enroll only with a single-use join token.
    revoked: BTreeSet<String>,
    join_tokens: BTreeMap<SecretDigest, ModelJoinToken>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ModelCa {
    root: String,
    revocation_list: BTreeSet<String>,
    /// During a rotation: the names that were revoked since it began, and so may hold a certificate of the new root.
    rotation: Option<BTreeSet<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ModelEnrollment {
    role: NodeRole,
    key: [u8; 32],
    token: Option<AclId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ModelJoinToken {
    role: NodeRole,
    expires: Timestamp,
    /// Whether it has neither a number of uses nor a name pattern.
    is_plain: bool,
    /// How many more nodes it admits, if it is reusable.
    uses_left: Option<u32>,
    /// Whether it is used up or withdrawn.
    is_spent: bool,
}

impl IdentityModel {
    pub(super) fn of(table: &IdentityTable) -> IdentityModel {
        let mut model = IdentityModel::default();
        for row in table.rows() {
            model.insert_if_absent(&row);
        }
        model
    }

    pub(super) fn has_ca(&self) -> bool {
        self.ca.is_some()
    }

    pub(super) fn agent_tokens(&self) -> BTreeSet<AclId> {
        self.nodes.values().filter_map(|node| node.token).collect()
    }

    /// How a server's table differs, in a sentence.
    pub(super) fn difference(&self, server: &IdentityModel) -> Option<String> {
        if self.ca != server.ca {
            return Some(format!(
                "the CA is {:?} in place of {:?}",
                server.ca, self.ca
            ));
        }
        if self.revoked != server.revoked {
            return Some(format!(
                "the revoked names are {:?} in place of {:?}",
                server.revoked, self.revoked
            ));
        }

        differing("the enrollment of", &self.nodes, &server.nodes)
            .or_else(|| differing("the join token", &self.join_tokens, &server.join_tokens))
    }

    /// Why no server may accept `command` at the leader's time `now`.
    pub(super) fn forbids(&self, command: &IdentityCommand, now: Timestamp) -> Option<String> {
        let IdentityCommand::Enroll { node, join_token } = command else {
            return None;
        };
        if self.is_enrolled(node) {
            return None;
        }

        let name = lowercase(&node.name);
        let holder = self.nodes.get(&name).map(|it| it.role);
        let reason = match join_token.map(|digest| self.join_tokens.get(&digest)) {
            None if self.revoked.contains(&name) => "it is revoked",
            None if holder == Some(NodeRole::Server) && node.role == NodeRole::Client => {
                "a server has its name"
            }
            Some(None) => "its join token is unknown",
            Some(Some(token)) if token.is_spent => "its join token is spent",
            Some(Some(token)) if token.expires <= now => "its join token has expired",
            Some(Some(token)) if token.role != node.role => "its join token is for another role",
            Some(Some(token)) if token.uses_left.is_some() && self.revoked.contains(&name) => {
                "it is revoked, and its join token is reusable"
            }
            Some(Some(token)) if token.is_plain && holder.is_some() => "its name is taken",
            _ => return None,
        };
        Some(format!("{name} is enrolled, although {reason}"))
    }

    /// Applies an accepted command. Where the rules allow two outcomes, it takes that of `server`.
    pub(super) fn apply(&mut self, command: &IdentityCommand, now: Timestamp, server: &Self) {
        match command {
            IdentityCommand::Import(rows) => {
                for row in rows {
                    self.import(row);
                }
            }
            IdentityCommand::CreateJoinToken(token) => {
                // Useless tokens may be forgotten.
                self.join_tokens.retain(|digest, old| {
                    server.join_tokens.contains_key(digest) || (!old.is_spent && now < old.expires)
                });
                self.insert_if_absent(&IdentityRow::JoinToken(token.clone()));
            }
            IdentityCommand::RevokeJoinToken(id) => {
                for (digest, token) in &mut self.join_tokens {
                    token.is_spent |= short_id(digest) == *id;
                }
            }
            IdentityCommand::RevokeAllJoinTokens => {
                for token in self.join_tokens.values_mut() {
                    token.is_spent = true;
                }
            }
            IdentityCommand::Enroll { node, join_token } => self.enroll(node, *join_token),
            IdentityCommand::RevokeNode(name) => self.revoke(lowercase(name)),
            IdentityCommand::Rotate { replaces, root, .. } => {
                if let Some(ca) = &mut self.ca
                    && ca.root == *replaces
                    && ca.rotation.is_none()
                {
                    ca.root.clone_from(&root.id);
                    ca.rotation = Some(BTreeSet::new());
                }
            }
            IdentityCommand::FinishRotation(root) => self.finish_rotation(root, server),
            IdentityCommand::Renew {
                node,
                key,
                token,
                replaces,
            } => {
                if let Some(row) = self.nodes.get_mut(&lowercase(node))
                    && let Some(token) = token
                    && row.key == *key
                    && row.token == *replaces
                {
                    row.token = Some(token.ids.accessor);
                }
            }
            IdentityCommand::Expire(absent) => {
                // One that has renewed meanwhile stays.
                self.nodes.retain(|name, node| {
                    let is_listed = absent.iter().any(|(it, _)| lowercase(it) == *name);
                    !is_listed || node.role == NodeRole::Server || server.nodes.contains_key(name)
                });
            }
        }
    }

    fn is_enrolled(&self, node: &EnrolledNode) -> bool {
        let known = self.nodes.get(&lowercase(&node.name));
        known.is_some_and(|it| it.key == node.key && it.role == node.role)
    }

    /// A late import undoes neither a revocation nor a readmission.
    fn import(&mut self, row: &IdentityRow) {
        match row {
            IdentityRow::Node(node) if self.revoked.contains(&lowercase(&node.name)) => {}
            IdentityRow::Revoked(name, _) if self.nodes.contains_key(&**name) => {}
            _ => self.insert_if_absent(row),
        }
    }

    fn insert_if_absent(&mut self, row: &IdentityRow) {
        match row {
            IdentityRow::Ca(ca) => {
                self.ca.get_or_insert_with(|| ca.into());
            }
            IdentityRow::JoinToken(token) => {
                self.join_tokens.entry(token.digest).or_insert(token.into());
            }
            IdentityRow::Node(node) => {
                let name = lowercase(&node.name);
                self.nodes.entry(name).or_insert(node.into());
            }
            IdentityRow::Revoked(name, _) => {
                self.revoked.insert(name.to_string());
            }
            IdentityRow::HandedOver | IdentityRow::RevokedClient(_) => {}
        }
    }

    fn enroll(&mut self, node: &EnrolledNode, join_token: Option<SecretDigest>) {
        if self.is_enrolled(node) {
            return;
        }

        if let Some(digest) = join_token
            && let Some(token) = self.join_tokens.get_mut(&digest)
        {
            token.uses_left = token.uses_left.map(|left| left.saturating_sub(1));
            token.is_spent = token.uses_left.is_none_or(|left| left == 0);
        }

        let name = lowercase(&node.name);
        self.revoked.remove(&name);
        self.nodes.insert(name, node.into());
    }

    fn revoke(&mut self, name: String) {
        self.nodes.remove(&name);

        let is_new = self.revoked.insert(name.clone());
        if is_new && let Some(ca) = &mut self.ca {
            ca.revocation_list.insert(name.clone());
            if let Some(revoked_since) = &mut ca.rotation {
                revoked_since.insert(name);
            }
        }
    }

    fn finish_rotation(&mut self, root: &str, server: &Self) {
        let Some(ca) = self.ca.as_mut().filter(|ca| ca.root == root) else {
            return;
        };
        let Some(revoked_since) = ca.rotation.take() else {
            return;
        };

        // An absent node loses the token that a revoked server has seen.
        if !ca.revocation_list.is_empty() {
            for (name, node) in &mut self.nodes {
                if server.nodes.get(name).is_some_and(|it| it.token.is_none()) {
                    node.token = None;
                }
            }
        }
        ca.revocation_list = revoked_since;
    }
}

impl From<&BuiltInCa> for ModelCa {
    fn from(ca: &BuiltInCa) -> ModelCa {
        let revoked_after = |version: u64| {
            let later = ca.trust.revoked.iter().filter(|(_, at)| **at > version);
            later.map(|(name, _)| name.clone()).collect()
        };

        ModelCa {
            root: ca.trust.active.id.clone(),
            revocation_list: ca.trust.revoked.keys().cloned().collect(),
            rotation: ca.trust.rotating_since.map(revoked_after),
        }
    }
}

impl From<&EnrolledNode> for ModelEnrollment {
    fn from(node: &EnrolledNode) -> ModelEnrollment {
        ModelEnrollment {
            role: node.role,
            key: node.key,
            token: node.token.as_ref().map(|token| token.ids.accessor),
        }
    }
}

impl From<&StoredJoinToken> for ModelJoinToken {
    fn from(token: &StoredJoinToken) -> ModelJoinToken {
        let (uses, used) = (token.fields.uses, token.fields.used);

        ModelJoinToken {
            uses_left: (uses > 1).then(|| uses.saturating_sub(used)),
            role: token.role,
            expires: token.expires,
            is_plain: token.fields == Default::default(),
            is_spent: token.is_revoked || token.used_by.is_some(),
        }
    }
}
