//! Commands on tokens, policies and roles. Error messages follow Consul's, because clients match on them.

use super::rows::{
    AclLinks, AclPolicy, AclRole, AclRow, AclToken, AclVersion, PolicySpec, RoleSpec, TokenSpec,
    TokenSpelling,
};
use super::{AclRowId, AclTables, AuthCommand, ReplicationPiece};
use crate::{AppliedAt, Reply};
use muster_acl::{ANONYMOUS_TOKEN, Denial, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, PolicyTemplate};
use muster_model::{
    AclId, FormatLevel, Index, Secret, Table, Timestamp, Topic, Touched, duration, quote,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const MIN_TOKEN_TTL: Duration = Duration::from_secs(60);
/// Applies below [`FormatLevel::LATER_CONSUL`].
const MAX_TOKEN_TTL: Duration = Duration::from_secs(24 * 60 * 60);
/// Limit on tokens deleted per command, and on expired tokens remembered.
pub(super) const MAX_EXPIRED: usize = 1_024;

/// The two IDs of a new token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenIds {
    /// The public identifier.
    pub accessor: AclId,
    /// The credential.
    pub secret: Secret,
}

/// Whether a policy or role is created or updated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclWrite {
    /// Create one with this ID.
    Create(AclId),
    /// Replace the one with this ID.
    Update(AclId),
}

/// An ACL change. Those that write a row for a client return [`Reply::Acl`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclCommand {
    /// Leader-internal: creates the built-in rows and the configured management token, if missing.
    Initialize(Option<TokenIds>),
    /// Creates the first management token.
    Bootstrap {
        /// IDs of the new token.
        ids: TokenIds,
        /// The number in the leader's reset file, which allows one more bootstrap.
        reset: Option<Index>,
    },
    /// Creates a token.
    CreateToken {
        /// IDs of the new token.
        ids: TokenIds,
        /// Description, links and expiry.
        spec: TokenSpec,
        /// Lifetime, counted from the command's timestamp.
        ttl: Option<Duration>,
    },
    /// Replaces a token's description and links.
    UpdateToken {
        /// The token to update.
        accessor: AclId,
        /// If given, must match the token's secret.
        secret: Option<Secret>,
        /// The new content.
        spec: TokenSpec,
    },
    /// Creates a token with the permissions and expiry of another.
    CloneToken {
        /// Accessor of the token to clone.
        original: AclId,
        /// IDs of the clone.
        ids: TokenIds,
        /// Description of the clone. If empty, the original's is used.
        description: String,
    },
    /// Deletes the token with this accessor.
    DeleteToken(AclId),
    /// Leader-internal: deletes the tokens that have expired by the command's timestamp.
    DeleteExpired,
    /// Writes a policy. The leader has validated its rules.
    SetPolicy(AclWrite, PolicySpec),
    /// Deletes a policy.
    DeletePolicy(AclId),
    /// Writes a role.
    SetRole(AclWrite, RoleSpec),
    /// Deletes a role.
    DeleteRole(AclId),
    /// Leader-internal: applies changes replicated from the primary datacenter.
    Replicate(Arc<ReplicationPiece>),
    /// Changes auth methods, binding rules or logins.
    Auth(AuthCommand),
}

impl AclTables {
    pub(crate) fn apply(
        &mut self,
        at: AppliedAt,
        command: &AclCommand,
        touched: &mut Touched,
    ) -> Reply {
        let mut edit = AclEdit {
            tables: self,
            index: at.index,
            now: at.at,
            format: at.format,
            touched,
        };
        edit.add_built_ins();
        let outcome = match command {
            AclCommand::Initialize(Some(ids)) if edit.tables.token_of(&ids.secret).is_none() => {
                edit.create_management(ids, "Initial Management Token")
            }
            AclCommand::Initialize(_) => Ok(Reply::Done),
            AclCommand::Bootstrap { ids, reset } => edit.bootstrap(ids, *reset),
            AclCommand::CreateToken { ids, spec, ttl } => {
                edit.end_of(spec, *ttl).and_then(|expires| {
                    edit.create_token(
                        ids,
                        TokenSpec {
                            expires,
                            ..spec.clone()
                        },
                    )
                })
            }
            AclCommand::UpdateToken {
                accessor,
                secret,
                spec,
            } => edit.update_token(*accessor, secret.as_ref(), spec),
            AclCommand::CloneToken {
                original,
                ids,
                description,
            } => edit.clone_token(*original, ids, description),
            AclCommand::DeleteToken(ANONYMOUS_TOKEN) => {
                Err("Delete operation not permitted on the anonymous token".to_owned())
            }
            AclCommand::DeleteToken(accessor) => {
                edit.delete_token(*accessor);
                Ok(Reply::Done)
            }
            AclCommand::DeleteExpired => Ok(edit.delete_expired()),
            AclCommand::SetPolicy(write, spec) => edit.set_policy(*write, spec),
            AclCommand::DeletePolicy(id) => edit.delete_policy(*id),
            AclCommand::SetRole(write, spec) => edit.set_role(*write, spec),
            AclCommand::DeleteRole(id) => Ok(edit.delete_role(*id)),
            AclCommand::Auth(command) => edit.auth(command),
            AclCommand::Replicate(piece) => edit.tables.replicate(at, piece, edit.touched),
        };
        outcome.unwrap_or_else(Reply::Refused)
    }
}

/// Context for applying one command.
pub(super) struct AclEdit<'a> {
    pub tables: &'a mut AclTables,
    pub index: Index,
    now: Timestamp,
    format: FormatLevel,
    pub touched: &'a mut Touched,
}

impl AclEdit<'_> {
    fn add_built_ins(&mut self) {
        if self.tables.is_initialized() {
            return;
        }
        for (id, name, description, access) in [
            (
                GLOBAL_MANAGEMENT,
                "global-management",
                "Builtin Policy that grants unlimited access",
                "write",
            ),
            (
                GLOBAL_READ_ONLY,
                "builtin/global-read-only",
                "Builtin Policy that grants unlimited read-only access",
                "read",
            ),
        ] {
            let (name, description) = (name.to_owned(), description.to_owned());
            self.put_policy(
                id,
                PolicySpec {
                    name,
                    description,
                    rules: rules_for_everything(access).into(),
                    ..PolicySpec::default()
                },
            );
        }
        let ids = TokenIds {
            accessor: ANONYMOUS_TOKEN,
            secret: Secret::anonymous().clone(),
        };
        self.put_token(
            &ids,
            TokenSpec {
                description: "Anonymous Token".to_owned(),
                ..TokenSpec::default()
            },
        );
    }

    fn bootstrap(&mut self, ids: &TokenIds, reset: Option<Index>) -> Result<Reply, String> {
        match (self.tables.marks.bootstrap, reset) {
            (done @ 1.., None) => {
                let reason = format!("ACL bootstrap no longer allowed (reset index: {done})");
                Ok(Reply::Denied(Denial::Forbidden(reason)))
            }
            (done @ 1.., Some(reset)) if reset != done => Err(format!(
                "Invalid bootstrap reset index (specified {reset}, reset index: {done})"
            )),
            _ => self.create_management(ids, "Bootstrap Token (Global Management)"),
        }
    }

    fn create_management(&mut self, ids: &TokenIds, description: &str) -> Result<Reply, String> {
        let links = AclLinks {
            policies: vec![GLOBAL_MANAGEMENT.into()],
            ..AclLinks::default()
        };
        let reply = self.create_token(
            ids,
            TokenSpec {
                description: description.to_owned(),
                links,
                ..TokenSpec::default()
            },
        )?;
        self.tables.marks.bootstrap = self.index;
        Ok(reply)
    }

    pub(super) fn end_of(
        &self,
        spec: &TokenSpec,
        ttl: Option<Duration>,
    ) -> Result<Option<Timestamp>, String> {
        let life = match (spec.expires, ttl) {
            (None, None) => return Ok(None),
            (Some(_), Some(_)) => {
                return Err(
                    "Token Expiration TTL and Expiration Time cannot both be set".to_owned(),
                );
            }
            (Some(at), None) if at < self.now => {
                return Err("ExpirationTime cannot be before CreateTime".to_owned());
            }
            (Some(at), None) => at.since(self.now),
            (None, Some(ttl)) => ttl,
        };
        let bound = life.clamp(
            MIN_TOKEN_TTL,
            if self.format < FormatLevel::LATER_CONSUL {
                MAX_TOKEN_TTL
            } else {
                Duration::MAX
            },
        );
        if bound != life {
            let hint = if life > bound {
                ": upgrade all servers first"
            } else {
                ""
            };
            let (side, [bound, life]) = (
                if life < bound { "less" } else { "more" },
                [bound, life].map(duration::format),
            );
            return Err(format!(
                "ExpirationTime cannot be {side} than {bound} in the future (was {life}){hint}"
            ));
        }
        // Later times cannot be shown, so a client could not send back what it read.
        let end = (u128::from(self.now.as_unix_nanos()) + life.as_nanos()).min(i64::MAX as u128);
        Ok(Some(Timestamp::from_unix_nanos(end as u64)))
    }

    pub(super) fn create_token(
        &mut self,
        ids: &TokenIds,
        spec: TokenSpec,
    ) -> Result<Reply, String> {
        // Accessors are public, so none may also be a secret.
        let accessor_as_secret = Secret::new(&ids.accessor.to_string());
        if self.tables.token(ids.accessor).is_some()
            || self.tables.token_of(&accessor_as_secret).is_some()
        {
            return Err("Invalid Token: AccessorID is already in use".to_owned());
        }
        let is_accessor = AclId::parse(ids.secret.reveal())
            .is_ok_and(|id| id == ids.accessor || self.tables.token(id).is_some());
        if is_accessor || self.tables.token_of(&ids.secret).is_some() {
            return Err("Invalid Token: SecretID is already in use".to_owned());
        }
        self.write_token(ids, spec)
    }

    fn update_token(
        &mut self,
        accessor: AclId,
        secret: Option<&Secret>,
        spec: &TokenSpec,
    ) -> Result<Reply, String> {
        let old = self
            .living_token(accessor)
            .ok_or_else(|| format!("Cannot find token \"{accessor}\""))?;
        if secret.is_some_and(|secret| *secret != old.secret) {
            return Err("Changing a tokens SecretID is not permitted".to_owned());
        }
        if spec.local != old.spec.local {
            return Err(format!("cannot toggle local mode of {accessor}"));
        }
        if spec.expires.is_some() && spec.expires != old.spec.expires {
            return Err(format!("Cannot change expiration time of {accessor}"));
        }
        let spec = TokenSpec {
            expires: old.spec.expires,
            spelling: old.spec.spelling.clone(),
            ..spec.clone()
        };
        self.write_token(
            &TokenIds {
                accessor,
                secret: old.secret.clone(),
            },
            spec,
        )
    }

    fn clone_token(
        &mut self,
        original: AclId,
        ids: &TokenIds,
        description: &str,
    ) -> Result<Reply, String> {
        let Some(original) = self.living_token(original) else {
            return Ok(Reply::Denied(Denial::NotFound));
        };
        // The clone would outlive the logout and the auth method.
        if self.tables.auth.method_of(original.accessor).is_some() {
            return Err("Cannot clone a token created from an auth method".to_owned());
        }
        let description = if description.is_empty() {
            &original.spec.description
        } else {
            description
        }
        .to_owned();
        let spelling = TokenSpelling {
            accessor: None,
            ..original.spec.spelling.clone()
        };
        self.create_token(
            ids,
            TokenSpec {
                description,
                spelling,
                links: self.tables.current(&original.spec.links),
                ..original.spec
            },
        )
    }

    fn living_token(&self, accessor: AclId) -> Option<Arc<AclToken>> {
        self.tables
            .token(accessor)
            .filter(|token| token.spec.expires.is_none_or(|at| at > self.now))
            .cloned()
    }

    fn write_token(&mut self, ids: &TokenIds, spec: TokenSpec) -> Result<Reply, String> {
        let links = self.tables.checked(&spec.links, "token")?;
        let limited = links
            .identities
            .iter()
            .find(|one| one.template == PolicyTemplate::Service && !one.datacenters.is_empty());
        if let Some(one) = limited.filter(|_| spec.local) {
            return Err(format!(
                "Service identity {} cannot specify a list of datacenters on a local token",
                quote(&one.name)
            ));
        }
        Ok(self.put_token(ids, TokenSpec { links, ..spec }))
    }

    fn put_token(&mut self, ids: &TokenIds, spec: TokenSpec) -> Reply {
        let old = self.tables.token(ids.accessor);
        let content = [
            spec.description.as_str(),
            if spec.local { "local" } else { "global" },
            &spec.links.content(),
        ]
        .concat();
        let version = AclVersion::after(old.map(|old| old.version), self.index, &content);
        let created = old.map_or(self.now, |old| old.created);
        let token = Arc::new(AclToken {
            accessor: ids.accessor,
            secret: ids.secret.clone(),
            spec,
            created,
            version,
        });
        self.tables.put_token(token.clone());
        self.note_token(ids.accessor);
        Reply::Acl(AclRow::Token(token))
    }

    pub(super) fn delete_token(&mut self, accessor: AclId) -> Option<Arc<AclToken>> {
        let token = self.tables.take_token(accessor)?;
        self.note_token(accessor);
        if !token.spec.local {
            self.note_deletion(AclRowId::Token(accessor));
        }
        Some(token)
    }

    fn note_deletion(&mut self, row: AclRowId) {
        // Below that level no secondary has a position, and snapshots cannot store one.
        if self.format >= FormatLevel::FEDERATION {
            self.tables.replication.note_deletion(self.index, row);
        }
    }

    fn note_token(&mut self, accessor: AclId) {
        self.tables.marks.tokens = self.index;
        self.touched.add(Topic::Token(accessor));
        self.touched.add(Topic::Table(Table::AclTokens));
    }

    fn delete_expired(&mut self) -> Reply {
        let due: Vec<_> = self
            .tables
            .expiring
            .iter()
            .take_while(|(at, _)| *at <= self.now)
            .take(MAX_EXPIRED)
            .copied()
            .collect();
        for (at, accessor) in due {
            if let Some(token) = self.delete_token(accessor) {
                self.tables
                    .expired
                    .insert(*token.secret.digest(), (at, accessor));
            }
        }
        let mut oldest_first: Vec<_> = self
            .tables
            .expired
            .iter()
            .map(|(digest, end)| (*end, *digest))
            .collect();
        oldest_first.sort_unstable();
        for (_, digest) in oldest_first.iter().rev().skip(MAX_EXPIRED) {
            self.tables.expired.remove(digest);
        }
        Reply::Done
    }

    fn set_policy(&mut self, write: AclWrite, spec: &PolicySpec) -> Result<Reply, String> {
        let id = write.id("policy", |id| {
            self.tables.policies.find(&id.into()).is_some()
        })?;
        self.tables.policies.check_name(
            id,
            &spec.name,
            self.format >= FormatLevel::LATER_CONSUL,
        )?;
        if let (Some(name), Some(old)) = (built_in_name(id), self.tables.policies.find(&id.into()))
        {
            for (field, changes) in [
                ("Rules", spec.rules != old.spec.rules),
                ("Datacenters", !spec.datacenters.is_empty()),
            ] {
                if changes {
                    return Err(format!(
                        "Changing the {field} for the builtin {name} policy is not permitted"
                    ));
                }
            }
        }
        Ok(self.put_policy(id, spec.clone()))
    }

    fn put_policy(&mut self, id: AclId, spec: PolicySpec) -> Reply {
        let content = [
            spec.name.as_str(),
            &spec.description,
            &*spec.rules,
            &spec.datacenters.concat(),
        ]
        .concat();
        let version = AclVersion::after(
            self.tables.policies.find(&id.into()).map(|old| old.version),
            self.index,
            &content,
        );
        let policy = Arc::new(AclPolicy { id, spec, version });
        self.tables.policies.put(policy.clone());
        self.tables.policies.index = self.index;
        self.touched.add(Topic::PolicyOrRole(id));
        self.touched.add(Topic::Table(Table::AclPolicies));
        Reply::Acl(AclRow::Policy(policy))
    }

    fn delete_policy(&mut self, id: AclId) -> Result<Reply, String> {
        if let Some(name) = built_in_name(id) {
            return Err(format!(
                "Delete operation not permitted on the builtin {name} policy"
            ));
        }
        if self.tables.policies.take(id) {
            self.note_deletion(AclRowId::Policy(id));
            (self.tables.policies.index, self.tables.marks.unlinked) = (self.index, self.index);
            self.touched.add(Topic::PolicyOrRole(id));
            self.touched.add(Topic::Table(Table::AclPolicies));
        }
        Ok(Reply::Done)
    }

    fn set_role(&mut self, write: AclWrite, spec: &RoleSpec) -> Result<Reply, String> {
        let id = write.id("role", |id| self.tables.roles.find(&id.into()).is_some())?;
        self.tables.roles.check_name(id, &spec.name, false)?;
        let spec = RoleSpec {
            links: self.tables.checked(&spec.links, "role")?,
            ..spec.clone()
        };
        let content = [spec.name.as_str(), &spec.description, &spec.links.content()].concat();
        let version = AclVersion::after(
            self.tables.roles.find(&id.into()).map(|old| old.version),
            self.index,
            &content,
        );
        let role = Arc::new(AclRole { id, spec, version });
        self.tables.roles.put(role.clone());
        self.tables.roles.index = self.index;
        self.touched.add(Topic::PolicyOrRole(id));
        self.touched.add(Topic::Table(Table::AclRoles));
        Ok(Reply::Acl(AclRow::Role(role)))
    }

    fn delete_role(&mut self, id: AclId) -> Reply {
        if self.tables.roles.take(id) {
            self.note_deletion(AclRowId::Role(id));
            (self.tables.roles.index, self.tables.marks.unlinked) = (self.index, self.index);
            self.touched.add(Topic::PolicyOrRole(id));
            self.touched.add(Topic::Table(Table::AclRoles));
        }
        Reply::Done
    }
}

impl AclWrite {
    /// The ID to write. Fails if a create finds the row or an update does not.
    pub(super) fn id(self, kind: &str, exists: impl Fn(AclId) -> bool) -> Result<AclId, String> {
        match self {
            AclWrite::Create(id) if exists(id) => Err(format!("{kind} {id} exists already")),
            AclWrite::Update(id) if !exists(id) => Err(format!("cannot find {kind} {id}")),
            AclWrite::Create(id) | AclWrite::Update(id) => Ok(id),
        }
    }
}

fn built_in_name(id: AclId) -> Option<&'static str> {
    match id {
        GLOBAL_MANAGEMENT => Some("global-management"),
        GLOBAL_READ_ONLY => Some("global-read-only"),
        _ => None,
    }
}

/// All releases must generate the same text for a command, so adding a resource here needs a new command.
fn rules_for_everything(access: &str) -> String {
    let single = ["acl", "keyring", "mesh", "operator", "peering"]
        .map(|word| format!("{word} = \"{access}\"\n"));
    let named = ["agent", "event", "key", "node", "query", "session"]
        .map(|word| format!("{word}_prefix \"\" {{\n\tpolicy = \"{access}\"\n}}\n"));
    format!(
        "{}{}service_prefix \"\" {{\n\tpolicy = \"{access}\"\n\tintentions = \"{access}\"\n}}\n",
        single.concat(),
        named.concat()
    )
}
