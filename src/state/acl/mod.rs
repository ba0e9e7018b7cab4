//! Tokens, policies, roles and auth methods.

mod auth;
mod command;
mod import;
mod links;
mod named;
mod replication;
mod restore;
mod rows;
mod section;
#[cfg(test)]
mod tests;

pub use auth::{
    AuthCommand, AuthEntry, AuthMethod, AuthMethodSpec, AuthRow, AuthTables, BindType, BindingRule,
    BindingRuleSpec, LoginRequest, VerifiedLogin,
};
pub use command::{AclCommand, AclWrite, TokenIds};
pub use named::is_plain_name;
pub use named::{NamedRow, NamedTable};
pub(super) use replication::ReplicationSection;
pub use replication::{AclChanges, AclRowId, ReplicationPiece, ReplicationPosition};
pub use restore::{AclRestoreReport, RowNames};
pub use rows::{
    AclLink, AclLinks, AclPolicy, AclRole, AclRow, AclToken, AclVersion, PolicySpec, RoleSpec,
    TemplatedPolicy, TokenSpec, TokenSpelling,
};
pub(super) use section::AclSection;

use imbl::{OrdMap, OrdSet};
use muster_acl::{ANONYMOUS_TOKEN, Denial, Grant};
use muster_model::{AclId, Datacenter, Index, Secret, SecretDigest, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The ACL tables.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AclTables {
    tokens: OrdMap<AclId, Arc<AclToken>>,
    secrets: OrdMap<SecretDigest, AclId>,
    /// Tokens with an expiration time, soonest first.
    expiring: OrdSet<(Timestamp, AclId)>,
    /// Recently expired tokens, so that a denial can give the reason.
    expired: OrdMap<SecretDigest, (Timestamp, AclId)>,
    policies: NamedTable<AclPolicy>,
    roles: NamedTable<AclRole>,
    marks: AclMarks,
    auth: AuthTables,
    replication: replication::ReplicationLog,
}

/// Indexes of the last changes; 0 if there was none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AclMarks {
    tokens: Index,
    /// Last deletion of a policy or role. Links to it stay in their rows but are ignored.
    unlinked: Index,
    /// Creation of the first management token. This is the bootstrap reset index.
    bootstrap: Index,
}

impl AclTables {
    /// Whether a leader has created the built-in rows.
    pub fn is_initialized(&self) -> bool {
        self.marks.tokens > 0
    }

    /// Whether a management token was ever created.
    pub fn is_bootstrapped(&self) -> bool {
        self.marks.bootstrap > 0
    }

    /// The index of the last change of any of the tables.
    pub fn index(&self) -> Index {
        self.marks
            .tokens
            .max(self.policies.index)
            .max(self.roles.index)
            .max(self.auth.index)
    }

    /// The index of the last change of a token.
    pub fn tokens_index(&self) -> Index {
        self.marks.tokens
    }

    /// All tokens, by accessor.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<AclToken>> {
        self.tokens.values()
    }

    /// The token with this accessor.
    pub fn token(&self, accessor: AclId) -> Option<&Arc<AclToken>> {
        self.tokens.get(&accessor)
    }

    /// The token with this secret.
    pub fn token_of(&self, secret: &Secret) -> Option<&Arc<AclToken>> {
        self.tokens.get(self.secrets.get(secret.digest())?)
    }

    /// The policies.
    pub fn policies(&self) -> &NamedTable<AclPolicy> {
        &self.policies
    }

    /// The roles.
    pub fn roles(&self) -> &NamedTable<AclRole> {
        &self.roles
    }

    /// The auth methods and binding rules.
    pub fn auth(&self) -> &AuthTables {
        &self.auth
    }

    /// When the next token expires.
    pub fn next_expiry(&self) -> Option<Timestamp> {
        self.expiring.get_min().map(|(at, _)| *at)
    }

    /// The permissions that `secret` has in `datacenter`.
    pub fn resolve(&self, secret: &Secret, datacenter: &Datacenter) -> Result<Grant, Denial> {
        match self.token_of(secret) {
            Some(token) => Ok(self.grant(token, datacenter)),
            None if secret == Secret::anonymous() => Ok(Grant::empty(ANONYMOUS_TOKEN)),
            None => Err(self.expired.get(secret.digest()).map_or(
                Denial::NotFound,
                |&(at, accessor)| Denial::Expired { accessor, at },
            )),
        }
    }

    /// Adds or replaces a token. Returns whether both its accessor and its secret were new.
    fn put_token(&mut self, token: Arc<AclToken>) -> bool {
        self.expired.remove(token.secret.digest());
        self.expiring
            .extend(token.spec.expires.map(|at| (at, token.accessor)));
        let secret_is_new = self
            .secrets
            .insert(*token.secret.digest(), token.accessor)
            .is_none();
        self.tokens.insert(token.accessor, token).is_none() && secret_is_new
    }

    fn take_token(&mut self, accessor: AclId) -> Option<Arc<AclToken>> {
        let token = self.tokens.remove(&accessor)?;
        self.secrets.remove(token.secret.digest());
        self.auth.logins.remove(&accessor);
        if let Some(at) = token.spec.expires {
            self.expiring.remove(&(at, accessor));
        }
        Some(token)
    }

    pub(super) fn check_invariants(&self) {
        self.policies.check_invariants();
        self.roles.check_invariants();
        assert!(
            self.auth_is_whole(),
            "rules and logins end with their auth method"
        );
        assert_eq!(
            self.tokens.len(),
            self.secrets.len(),
            "each token has a secret of its own"
        );
        assert!(
            self.tokens()
                .all(|token| self.secrets.get(token.secret.digest()) == Some(&token.accessor))
        );
        let expiring: OrdSet<_> = self
            .tokens()
            .filter_map(|token| Some((token.spec.expires?, token.accessor)))
            .collect();
        assert_eq!(
            self.expiring, expiring,
            "exactly the tokens with an end wait for it"
        );
    }
}
