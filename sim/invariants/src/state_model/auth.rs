//! The model of auth methods, binding rules and logins. It verifies no JWT: the `Meta` of a login names the `sub` of
//! its bearer token, or `forged`.

use super::restore::versioned;
use super::{AclModel, ModelToken, Versioned, differing, store};
use crate::api::PRIMARY;
use muster_acl::PolicyTemplate;
use muster_model::{AclId, Index, Timestamp};
use muster_state::acl::{
    AclLink, AclLinks, AclTables, AclWrite, AuthCommand, AuthMethodSpec, BindType, BindingRuleSpec,
    TemplatedPolicy, VerifiedLogin,
};
use std::collections::BTreeMap;

/// The auth methods of a datacenter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuthModel {
    /// By name.
    pub methods: BTreeMap<String, Versioned<AuthMethodSpec>>,
    /// By ID.
    pub rules: BTreeMap<AclId, Versioned<BindingRuleSpec>>,
    /// The auth method of each login's token, by accessor.
    pub logins: BTreeMap<AclId, String>,
    /// The last change of a method or rule.
    changed: Index,
}

impl AuthModel {
    pub(super) fn of(tables: &AclTables) -> AuthModel {
        let auth = tables.auth();
        AuthModel {
            methods: auth
                .methods()
                .map(|row| {
                    (
                        row.spec.name.clone(),
                        versioned(row.spec.clone(), row.create_index, row.modify_index),
                    )
                })
                .collect(),
            rules: auth
                .rules()
                .map(|(id, row)| {
                    (
                        id,
                        versioned(row.spec.clone(), row.create_index, row.modify_index),
                    )
                })
                .collect(),
            logins: tables
                .tokens()
                .filter_map(|token| {
                    Some((token.accessor, auth.method_of(token.accessor)?.to_owned()))
                })
                .collect(),
            changed: auth.index(),
        }
    }

    pub(super) fn difference(&self, server: &AuthModel) -> Option<String> {
        differing("auth method", &self.methods, &server.methods)
            .or_else(|| differing("binding rule", &self.rules, &server.rules))
            .or_else(|| differing("the auth method of token", &self.logins, &server.logins))
    }

    /// The `Meta` of the request that a log entry stands for.
    pub fn meta_of(login: &VerifiedLogin) -> BTreeMap<String, String> {
        login
            .description
            .split_once(": ")
            .and_then(|(_, meta)| serde_json::from_str(meta).ok())
            .unwrap_or_default()
    }
}

impl AclModel {
    /// The links that a login gets; `None` if it must be denied.
    fn bound(&self, method: &str, meta: &BTreeMap<String, String>) -> Option<AclLinks> {
        let (subject, mut links) = (
            meta.get("sub").filter(|subject| *subject != "forged")?,
            AclLinks::default(),
        );
        let selects = |rule: &&BindingRuleSpec| {
            rule.method == method
                && ["", &format!("value.sub=={subject}")].contains(&&*rule.selector)
        };
        for rule in self
            .auth
            .rules
            .values()
            .map(|row| &row.spec)
            .filter(selects)
        {
            let name = rule.bind_name.replace("${value.sub}", subject);
            let templated = |template, name, datacenters| TemplatedPolicy {
                template,
                name,
                datacenters,
            };
            match rule.bind_type {
                BindType::Service => {
                    links
                        .identities
                        .push(templated(PolicyTemplate::Service, name, Vec::new()))
                }
                BindType::Node => links.identities.push(templated(
                    PolicyTemplate::Node,
                    name,
                    vec![PRIMARY.to_owned()],
                )),
                BindType::Role => links.roles.push(AclLink { id: None, name }),
                BindType::Policy => links.policies.push(AclLink { id: None, name }),
                BindType::TemplatedPolicy => links.templated.push(templated(
                    PolicyTemplate::parse(&name).ok()?,
                    String::new(),
                    Vec::new(),
                )),
            }
        }
        Some(self.resolved(&links)).filter(|links| *links != AclLinks::default())
    }

    pub(super) fn rejects_auth(&self, command: &AuthCommand) -> bool {
        match command {
            AuthCommand::SetMethod(_)
            | AuthCommand::DeleteMethod(_)
            | AuthCommand::DeleteRule(_) => false,
            AuthCommand::SetRule(AclWrite::Create(_), rule) => {
                !self.auth.methods.contains_key(&rule.method)
            }
            AuthCommand::SetRule(AclWrite::Update(id), rule) => self
                .auth
                .rules
                .get(id)
                .is_none_or(|old| old.spec.method != rule.method),
            AuthCommand::Login(login) => self.bound(&login.method, &login.meta).is_none(),
            AuthCommand::IssueToken(login) => {
                login.verified_at == self.auth.changed
                    && self
                        .bound(&login.method, &AuthModel::meta_of(login))
                        .is_none()
            }
            AuthCommand::Logout(secret) => self
                .token_of(secret.reveal())
                .is_none_or(|(accessor, _)| !self.auth.logins.contains_key(accessor)),
        }
    }

    pub(super) fn apply_auth(&mut self, index: Index, now: Timestamp, command: &AuthCommand) {
        let before = self.auth.clone();
        match command {
            AuthCommand::SetMethod(spec) => store(
                &mut self.auth.methods,
                spec.name.clone(),
                spec.clone(),
                index,
            ),
            AuthCommand::DeleteMethod(name) => {
                self.auth.methods.remove(name);
                self.auth.rules.retain(|_, rule| rule.spec.method != *name);
                self.tokens
                    .retain(|accessor, _| before.logins.get(accessor) != Some(name));
            }
            AuthCommand::SetRule(AclWrite::Create(id) | AclWrite::Update(id), spec) => {
                store(&mut self.auth.rules, *id, spec.clone(), index)
            }
            AuthCommand::DeleteRule(id) => drop(self.auth.rules.remove(id)),
            // A successful login is never a write that changes nothing.
            AuthCommand::Login(_) => store(
                &mut self.tokens,
                AclId::from_u128(0),
                ModelToken::default(),
                index,
            ),
            AuthCommand::IssueToken(login) => {
                let links = self
                    .bound(&login.method, &AuthModel::meta_of(login))
                    .filter(|_| login.verified_at == before.changed);
                let Some((links, method)) = links.zip(before.methods.get(&login.method)) else {
                    return;
                };
                let expires = method.spec.max_token_ttl.map(|ttl| {
                    Timestamp::from_unix_nanos(now.as_unix_nanos() + ttl.as_nanos() as u64)
                });
                let (secret, description) = (
                    login.ids.secret.reveal().to_owned(),
                    login.description.clone(),
                );
                let token = ModelToken {
                    secret,
                    description,
                    links,
                    local: method.spec.token_locality != "global",
                    expires,
                };
                store(&mut self.tokens, login.ids.accessor, token, index);
                self.auth
                    .logins
                    .insert(login.ids.accessor, login.method.clone());
            }
            AuthCommand::Logout(secret) => self
                .tokens
                .retain(|_, token| token.spec.secret != secret.reveal()),
        }
        if self.auth.methods != before.methods || self.auth.rules != before.rules {
            self.auth.changed = index;
        }
    }
}
