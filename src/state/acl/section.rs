//! The ACL tables in a snapshot. A state that never had ACLs has no such section, so older releases can read it.

use super::rows::{AclPolicy, AclRole, AclToken};
use super::{AclMarks, AclTables, AuthMethod, BindingRule};
use crate::snapshot::batches;
use muster_model::{AclId, FormatLevel, Index, SecretDigest, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A batch of rows.
#[derive(Serialize, Deserialize)]
pub(crate) enum AclSection {
    Policies(Vec<Arc<AclPolicy>>),
    Roles(Vec<Arc<AclRole>>),
    Tokens(Vec<Arc<AclToken>>),
    Expired(Vec<(SecretDigest, (Timestamp, AclId))>),
    Marks {
        marks: AclMarks,
        policies: Index,
        roles: Index,
    },
    Methods(Vec<Arc<AuthMethod>>),
    Rules(Vec<(AclId, Arc<BindingRule>)>),
    Logins(Vec<(AclId, String)>),
    AuthMark(Index),
}

impl AclSection {
    /// The format level required to decode this section.
    pub(crate) const fn needs(&self) -> FormatLevel {
        match self {
            Self::Policies(_)
            | Self::Roles(_)
            | Self::Tokens(_)
            | Self::Expired(_)
            | Self::Marks { .. } => FormatLevel::ACL,
            Self::Methods(_) | Self::Rules(_) | Self::Logins(_) | Self::AuthMark(_) => {
                FormatLevel::IDENTITY
            }
        }
    }

    /// The row kind and count, for `snapshot inspect`.
    pub(crate) fn tally(&self) -> (&'static str, usize) {
        match self {
            AclSection::Policies(rows) => ("ACLPolicy", rows.len()),
            AclSection::Roles(rows) => ("ACLRole", rows.len()),
            AclSection::Tokens(rows) => ("ACLToken", rows.len()),
            AclSection::Expired(rows) => ("ACLExpiredToken", rows.len()),
            AclSection::Methods(rows) => ("ACLAuthMethod", rows.len()),
            AclSection::Rules(rows) => ("ACLBindingRule", rows.len()),
            AclSection::Logins(rows) => ("ACLLogin", rows.len()),
            AclSection::Marks { .. } | AclSection::AuthMark(_) => ("Index", 1),
        }
    }
}

impl AclTables {
    pub(crate) fn sections(&self) -> impl Iterator<Item = AclSection> + '_ {
        let policies = batches(self.policies.iter().cloned(), size).map(AclSection::Policies);
        let roles = batches(self.roles.iter().cloned(), size).map(AclSection::Roles);
        let tokens = batches(self.tokens().cloned(), size).map(AclSection::Tokens);
        let expired = batches(
            self.expired.iter().map(|(digest, end)| (*digest, *end)),
            size,
        )
        .map(AclSection::Expired);
        let marks = AclSection::Marks {
            marks: self.marks,
            policies: self.policies.index,
            roles: self.roles.index,
        };
        let methods = batches(self.auth.methods().cloned(), size).map(AclSection::Methods);
        let rules = batches(self.auth.rules().map(|(id, rule)| (id, rule.clone())), size)
            .map(AclSection::Rules);
        let logins = batches(
            self.auth
                .logins
                .iter()
                .map(|(id, method)| (*id, method.clone())),
            size,
        )
        .map(AclSection::Logins);
        let auth = methods
            .chain(rules)
            .chain(logins)
            .chain((self.auth.index > 0).then_some(AclSection::AuthMark(self.auth.index)));
        policies
            .chain(roles)
            .chain(tokens)
            .chain(expired)
            .chain(auth)
            .chain((self.index() > 0).then_some(marks))
    }

    /// Loads a section. Returns `false` on a duplicate row.
    pub(crate) fn add(&mut self, section: AclSection) -> bool {
        match section {
            AclSection::Policies(rows) => rows.into_iter().all(|row| self.policies.put(row)),
            AclSection::Roles(rows) => rows.into_iter().all(|row| self.roles.put(row)),
            AclSection::Tokens(rows) => rows.into_iter().all(|row| self.put_token(row)),
            AclSection::Expired(rows) => rows
                .into_iter()
                .all(|(digest, end)| self.expired.insert(digest, end).is_none()),
            AclSection::Methods(rows) => rows.into_iter().all(|row| {
                self.auth
                    .methods
                    .insert(row.spec.name.to_ascii_lowercase(), row)
                    .is_none()
            }),
            AclSection::Rules(rows) => rows
                .into_iter()
                .all(|(id, rule)| self.auth.rules.insert(id, rule).is_none()),
            AclSection::Logins(rows) => rows
                .into_iter()
                .all(|(id, method)| self.auth.logins.insert(id, method).is_none()),
            AclSection::AuthMark(index) => std::mem::replace(&mut self.auth.index, index) == 0,
            AclSection::Marks {
                marks,
                policies,
                roles,
            } => {
                (self.marks, self.policies.index, self.roles.index) = (marks, policies, roles);
                true
            }
        }
    }

    /// Whether every non-empty table has its index, and no row lacks one that it depends on.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_initialized() && self.auth_is_whole() || *self == AclTables::default()
    }
}

pub(super) fn size<T: Serialize>(row: &T) -> usize {
    bincode::serialized_size(row).map_or(0, |bytes| bytes as usize)
}
