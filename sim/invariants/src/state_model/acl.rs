//! The model of tokens, policies and roles.

use super::restore::versioned;
use super::{AuthModel, Versioned, differing, store};
use muster_acl::{ANONYMOUS_TOKEN, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY};
use muster_model::{AclId, Index, Timestamp};
use muster_state::acl::{
    AclCommand, AclLink, AclLinks, AclTables, AclWrite, PolicySpec, RoleSpec, TokenIds, TokenSpec,
};
use std::collections::BTreeMap;

/// The built-in policies. The model knows their rules by the ID, and keeps no text of them.
const BUILT_IN: [(AclId, &str); 2] = [
    (GLOBAL_MANAGEMENT, "global-management"),
    (GLOBAL_READ_ONLY, "builtin/global-read-only"),
];

/// A token.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ModelToken {
    /// `SecretID`.
    pub secret: String,
    /// `Description`.
    pub description: String,
    /// The links by ID. Those to deleted rows stay, and grant nothing.
    pub links: AclLinks,
    /// Whether it is valid in one datacenter only.
    pub local: bool,
    /// `ExpirationTime`.
    pub expires: Option<Timestamp>,
}

/// The ACL tables.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AclModel {
    /// By accessor.
    pub tokens: BTreeMap<AclId, Versioned<ModelToken>>,
    /// By ID.
    pub policies: BTreeMap<AclId, Versioned<PolicySpec>>,
    /// By ID.
    pub roles: BTreeMap<AclId, Versioned<RoleSpec>>,
    /// Auth methods, binding rules and logins.
    pub auth: AuthModel,
    is_bootstrapped: bool,
    /// The tables of a secondary datacenter, which X4 checks against the primary's instead.
    pub is_replica: bool,
}

impl AclModel {
    pub(super) fn of(tables: &AclTables) -> AclModel {
        let mut model = AclModel {
            is_bootstrapped: tables.is_bootstrapped(),
            auth: AuthModel::of(tables),
            ..AclModel::default()
        };
        for row in tables.tokens() {
            let TokenSpec {
                description,
                links,
                local,
                expires,
                ..
            } = row.spec.clone();
            let token = ModelToken {
                secret: row.secret.reveal().to_owned(),
                description,
                links: by_id(links),
                local,
                expires,
            };
            model.tokens.insert(
                row.accessor,
                versioned(token, row.version.create_index, row.version.modify_index),
            );
        }
        for row in tables.policies().iter() {
            let spec = if is_built_in(row.id) {
                built_in(&row.spec.name)
            } else {
                row.spec.clone()
            };
            model.policies.insert(
                row.id,
                versioned(spec, row.version.create_index, row.version.modify_index),
            );
        }
        for row in tables.roles().iter() {
            let spec = RoleSpec {
                links: by_id(row.spec.links.clone()),
                ..row.spec.clone()
            };
            model.roles.insert(
                row.id,
                versioned(spec, row.version.create_index, row.version.modify_index),
            );
        }
        model
    }

    pub(super) fn difference(&self, server: &AclModel) -> Option<String> {
        let bootstrap = || {
            format!(
                "ACLs are bootstrapped: {} in place of {}",
                server.is_bootstrapped, self.is_bootstrapped
            )
        };
        let found = differing("token", &self.tokens, &server.tokens)
            .or_else(|| differing("policy", &self.policies, &server.policies))
            .or_else(|| differing("role", &self.roles, &server.roles))
            .or_else(|| self.auth.difference(&server.auth))
            .or_else(|| (self.is_bootstrapped != server.is_bootstrapped).then(bootstrap));
        found.filter(|_| !self.is_replica)
    }

    /// The accessor and the token of a secret.
    pub fn token_of(&self, secret: &str) -> Option<(&AclId, &Versioned<ModelToken>)> {
        self.tokens
            .iter()
            .find(|(_, token)| token.spec.secret == secret)
    }

    /// The ID of the policy that a link names, if it exists.
    pub fn policy_id(&self, link: &AclLink) -> Option<AclId> {
        find(&self.policies, link, |policy| &policy.name)
    }

    /// The ID of the role that a link names, if it exists.
    pub fn role_id(&self, link: &AclLink) -> Option<AclId> {
        find(&self.roles, link, |role| &role.name)
    }

    /// The links whose targets exist, by ID and without duplicates.
    pub fn resolved(&self, links: &AclLinks) -> AclLinks {
        AclLinks {
            policies: distinct(
                links
                    .policies
                    .iter()
                    .filter_map(|link| self.policy_id(link))
                    .map(AclLink::from),
            ),
            roles: distinct(
                links
                    .roles
                    .iter()
                    .filter_map(|link| self.role_id(link))
                    .map(AclLink::from),
            ),
            identities: distinct(links.identities.iter().cloned()),
            templated: distinct(links.templated.iter().cloned()),
        }
    }

    pub(super) fn rejects(&self, command: &AclCommand, now: Timestamp) -> bool {
        let dangles = |links: &AclLinks| {
            links
                .policies
                .iter()
                .any(|link| self.policy_id(link).is_none())
                || links.roles.iter().any(|link| self.role_id(link).is_none())
        };
        let is_in_use = |ids: &TokenIds| {
            self.tokens.contains_key(&ids.accessor) || self.token_of(ids.secret.reveal()).is_some()
        };
        let living = |accessor| {
            self.tokens
                .get(accessor)
                .map(|row| &row.spec)
                .filter(|token| token.expires.is_none_or(|at| at > now))
        };
        let named = |name: &String| AclLink {
            id: None,
            name: name.clone(),
        };
        let clashes = |write: &AclWrite, exists: &dyn Fn(&AclId) -> bool, holder: Option<AclId>| {
            match write {
                AclWrite::Create(id) => exists(id) || holder.is_some(),
                AclWrite::Update(id) => !exists(id) || holder.is_some_and(|holder| holder != *id),
            }
        };
        match command {
            AclCommand::Bootstrap { reset, .. } => self.is_bootstrapped && reset.is_none(),
            AclCommand::CreateToken { ids, spec, .. } => is_in_use(ids) || dangles(&spec.links),
            AclCommand::UpdateToken { accessor, spec, .. } => {
                living(accessor).is_none_or(|old| old.local != spec.local) || dangles(&spec.links)
            }
            AclCommand::CloneToken { original, ids, .. } => {
                living(original).is_none()
                    || self.auth.logins.contains_key(original)
                    || is_in_use(ids)
            }
            AclCommand::DeleteToken(accessor) => *accessor == ANONYMOUS_TOKEN,
            AclCommand::SetPolicy(write, spec) => clashes(
                write,
                &|id| self.policies.contains_key(id),
                self.policy_id(&named(&spec.name)),
            ),
            AclCommand::Auth(command) => self.rejects_auth(command),
            AclCommand::DeletePolicy(id) => is_built_in(*id),
            AclCommand::SetRole(write, spec) => {
                clashes(
                    write,
                    &|id| self.roles.contains_key(id),
                    self.role_id(&named(&spec.name)),
                ) || dangles(&spec.links)
            }
            AclCommand::Initialize(_)
            | AclCommand::DeleteExpired
            | AclCommand::DeleteRole(_)
            | AclCommand::Replicate(_) => false,
        }
    }

    pub(super) fn apply(&mut self, index: Index, now: Timestamp, command: &AclCommand) {
        if self.tokens.is_empty() {
            BUILT_IN
                .into_iter()
                .for_each(|(id, name)| store(&mut self.policies, id, built_in(name), index));
            let anonymous = ModelToken {
                secret: "anonymous".into(),
                description: "Anonymous Token".into(),
                ..ModelToken::default()
            };
            store(&mut self.tokens, ANONYMOUS_TOKEN, anonymous, index);
        }
        match command {
            AclCommand::Initialize(Some(ids)) if self.token_of(ids.secret.reveal()).is_none() => {
                self.create_management(index, ids, "Initial Management Token");
            }
            AclCommand::Initialize(_) => {}
            AclCommand::Bootstrap { ids, .. } => {
                self.create_management(index, ids, "Bootstrap Token (Global Management)")
            }
            AclCommand::CreateToken { ids, spec, ttl } => {
                let TokenSpec {
                    description,
                    links,
                    local,
                    expires,
                    ..
                } = spec.clone();
                let expires = expires.or(ttl.map(|ttl| {
                    Timestamp::from_unix_nanos(now.as_unix_nanos() + ttl.as_nanos() as u64)
                }));
                self.put_token(
                    index,
                    ids.accessor,
                    ModelToken {
                        secret: ids.secret.reveal().to_owned(),
                        description,
                        links,
                        local,
                        expires,
                    },
                );
            }
            AclCommand::UpdateToken { accessor, spec, .. } => {
                let Some(old) = self.tokens.get(accessor).map(|row| row.spec.clone()) else {
                    return;
                };
                self.put_token(
                    index,
                    *accessor,
                    ModelToken {
                        description: spec.description.clone(),
                        links: spec.links.clone(),
                        ..old
                    },
                );
            }
            AclCommand::CloneToken {
                original,
                ids,
                description,
            } => {
                let Some(old) = self.tokens.get(original).map(|row| row.spec.clone()) else {
                    return;
                };
                let description = if description.is_empty() {
                    &old.description
                } else {
                    description
                }
                .clone();
                self.put_token(
                    index,
                    ids.accessor,
                    ModelToken {
                        secret: ids.secret.reveal().to_owned(),
                        description,
                        ..old
                    },
                );
            }
            AclCommand::DeleteToken(accessor) => drop(self.tokens.remove(accessor)),
            AclCommand::DeleteExpired => self
                .tokens
                .retain(|_, token| token.spec.expires.is_none_or(|at| at > now)),
            AclCommand::SetPolicy(AclWrite::Create(id) | AclWrite::Update(id), spec) => {
                store(&mut self.policies, *id, spec.clone(), index)
            }
            AclCommand::DeletePolicy(id) => drop(self.policies.remove(id)),
            AclCommand::SetRole(AclWrite::Create(id) | AclWrite::Update(id), spec) => {
                let spec = RoleSpec {
                    links: self.resolved(&spec.links),
                    ..spec.clone()
                };
                store(&mut self.roles, *id, spec, index);
            }
            AclCommand::DeleteRole(id) => drop(self.roles.remove(id)),
            AclCommand::Replicate(_) => self.is_replica = true,
            AclCommand::Auth(command) => self.apply_auth(index, now, command),
        }
        self.auth
            .logins
            .retain(|accessor, _| self.tokens.contains_key(accessor));
    }

    fn create_management(&mut self, index: Index, ids: &TokenIds, description: &str) {
        let links = AclLinks {
            policies: vec![GLOBAL_MANAGEMENT.into()],
            ..AclLinks::default()
        };
        let (secret, description) = (ids.secret.reveal().to_owned(), description.to_owned());
        self.put_token(
            index,
            ids.accessor,
            ModelToken {
                secret,
                description,
                links,
                ..ModelToken::default()
            },
        );
        self.is_bootstrapped = true;
    }

    fn put_token(&mut self, index: Index, accessor: AclId, token: ModelToken) {
        let links = self.resolved(&token.links);
        store(
            &mut self.tokens,
            accessor,
            ModelToken { links, ..token },
            index,
        );
    }
}

fn is_built_in(id: AclId) -> bool {
    BUILT_IN.iter().any(|(built_in, _)| *built_in == id)
}

fn built_in(name: &str) -> PolicySpec {
    PolicySpec {
        name: name.to_owned(),
        ..PolicySpec::default()
    }
}

fn by_id(links: AclLinks) -> AclLinks {
    let ids = |links: Vec<AclLink>| {
        links
            .into_iter()
            .filter_map(|link| link.id)
            .map(AclLink::from)
            .collect()
    };
    AclLinks {
        policies: ids(links.policies),
        roles: ids(links.roles),
        ..links
    }
}

fn find<T>(
    table: &BTreeMap<AclId, Versioned<T>>,
    link: &AclLink,
    name: fn(&T) -> &String,
) -> Option<AclId> {
    let is_named = |id: &AclId, spec: &T| {
        link.id.map_or_else(
            || name(spec).eq_ignore_ascii_case(&link.name),
            |wanted| wanted == *id,
        )
    };
    table
        .iter()
        .find(|(id, row)| is_named(id, &row.spec))
        .map(|(id, _)| *id)
}

fn distinct<T: PartialEq>(all: impl Iterator<Item = T>) -> Vec<T> {
    all.fold(Vec::new(), |mut kept, one| {
        if !kept.contains(&one) {
            kept.push(one);
        }
        kept
    })
}
