//! Auth methods, binding rules and the tokens of logins. They belong to one datacenter, and are not replicated.

use super::command::AclEdit;
use super::named::is_plain_name;
use super::{AclLinks, AclRow, AclTables, AclWrite, TokenIds, TokenSpec};
use crate::Reply;
use imbl::OrdMap;
use muster_acl::Denial;
use muster_model::{AclId, Index, Secret, Table, Topic, quote};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const MAX_NAME_BYTES: usize = 128;
const MAX_METHODS: usize = 1_024;
/// A login evaluates every rule of its auth method.
const MAX_RULES: usize = 4_096;
/// A login needs no permission, so a workload in a crash loop must not be able to fill the servers' memory.
const MAX_LOGINS: usize = 262_144;

/// The client-supplied fields of an auth method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthMethodSpec {
    /// Unique among auth methods, case-insensitive.
    pub name: String,
    /// `jwt` or `kubernetes`. It cannot change.
    pub kind: String,
    /// A name for user interfaces.
    pub display_name: String,
    /// Free text.
    pub description: String,
    /// The lifetime of its tokens. Without one they last until the logout.
    pub max_token_ttl: Option<Duration>,
    /// `global`, `local`, or empty for `local`.
    pub token_locality: String,
    /// A JSON object, as it was sent. It may hold credentials.
    pub config: Secret,
}

impl AuthMethodSpec {
    /// Whether its tokens are valid in all datacenters.
    pub fn is_global(&self) -> bool {
        self.token_locality == "global"
    }
}

/// What a binding rule links to a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BindType {
    /// A service identity.
    Service,
    /// A node identity in the datacenter of the login.
    Node,
    /// A role, if it exists.
    Role,
    /// A policy, if it exists.
    Policy,
    /// A templated policy.
    TemplatedPolicy,
}

impl BindType {
    /// Every bind type.
    pub const ALL: [BindType; 5] = [
        Self::Service,
        Self::Node,
        Self::Role,
        Self::Policy,
        Self::TemplatedPolicy,
    ];

    /// Its name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Node => "node",
            Self::Role => "role",
            Self::Policy => "policy",
            Self::TemplatedPolicy => "templated-policy",
        }
    }
}

/// The client-supplied fields of a binding rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingRuleSpec {
    /// The name of its auth method. It cannot change.
    pub method: String,
    /// Free text.
    pub description: String,
    /// A filter expression on the verified identity. An empty one matches all.
    pub selector: String,
    /// What `bind_name` names.
    pub bind_type: BindType,
    /// A name, in which `${…}` stands for a value of the identity.
    pub bind_name: String,
    /// The variable `name` of a templated policy, interpolated in the same way.
    pub bind_variable: Option<String>,
}

/// A stored auth method or binding rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthEntry<T> {
    /// The client-supplied fields.
    pub spec: T,
    /// Index at which the row was created.
    pub create_index: Index,
    /// Index of the last modification.
    pub modify_index: Index,
}

impl<T: Clone> AuthEntry<T> {
    fn after(old: Option<&Arc<Self>>, index: Index, spec: &T) -> Arc<Self> {
        Arc::new(AuthEntry {
            spec: spec.clone(),
            create_index: old.map_or(index, |old| old.create_index),
            modify_index: index,
        })
    }
}

/// A way to verify bearer tokens.
pub type AuthMethod = AuthEntry<AuthMethodSpec>;
/// Grants permissions to the logins of an auth method that match its selector.
pub type BindingRule = AuthEntry<BindingRuleSpec>;

/// A row in the response to an agent that knows auth methods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthRow {
    /// An auth method.
    Method(Arc<AuthMethod>),
    /// A binding rule with its ID.
    Rule(AclId, Arc<BindingRule>),
    /// A token, policy or role. The token of a login has the name of its auth method.
    Acl(AclRow, Option<String>),
}

/// A request to exchange a bearer token for an ACL token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginRequest {
    /// The name of the auth method.
    pub method: String,
    /// The credential to verify.
    pub bearer: Secret,
    /// Recorded in the token's description.
    pub meta: BTreeMap<String, String>,
}

/// A login that the leader has verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedLogin {
    /// IDs of the new token.
    pub ids: TokenIds,
    /// The name of the auth method.
    pub method: String,
    /// [`AuthTables::index`] of the auth method and the rules that were used.
    pub verified_at: Index,
    /// Description of the new token.
    pub description: String,
    /// What the rules bind. Roles and policies that do not exist are skipped.
    pub links: AclLinks,
}

/// A change to auth methods, binding rules or logins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthCommand {
    /// Creates or replaces an auth method, whose configuration the leader has validated. Returns [`Reply::Auth`].
    SetMethod(AuthMethodSpec),
    /// Deletes an auth method with its rules and tokens.
    DeleteMethod(String),
    /// Writes a binding rule that the leader has validated. Returns [`Reply::Auth`].
    SetRule(AclWrite, BindingRuleSpec),
    /// Deletes a binding rule. Its tokens stay.
    DeleteRule(AclId),
    /// The leader replaces this by [`AuthCommand::IssueToken`], so no bearer token reaches the log.
    Login(LoginRequest),
    /// Leader-internal. Returns [`Reply::Auth`], or `Took(false)` if the login must be verified again.
    IssueToken(VerifiedLogin),
    /// Deletes the token of a login.
    Logout(Secret),
}

/// The auth methods and binding rules of this datacenter.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AuthTables {
    /// Keyed by lowercase name.
    pub(super) methods: OrdMap<String, Arc<AuthMethod>>,
    pub(super) rules: OrdMap<AclId, Arc<BindingRule>>,
    /// The auth method of each token that a login created, by accessor.
    pub(super) logins: OrdMap<AclId, String>,
    pub(super) index: Index,
}

impl AuthTables {
    /// Index of the last change of an auth method or binding rule.
    pub fn index(&self) -> Index {
        self.index
    }

    /// The auth method with this name.
    pub fn method(&self, name: &str) -> Option<&Arc<AuthMethod>> {
        self.methods.get(&name.to_ascii_lowercase())
    }

    /// All auth methods, by name.
    pub fn methods(&self) -> impl Iterator<Item = &Arc<AuthMethod>> {
        self.methods.values()
    }

    /// The binding rule with this ID.
    pub fn rule(&self, id: AclId) -> Option<&Arc<BindingRule>> {
        self.rules.get(&id)
    }

    /// All binding rules, by ID.
    pub fn rules(&self) -> impl Iterator<Item = (AclId, &Arc<BindingRule>)> {
        self.rules.iter().map(|(id, rule)| (*id, rule))
    }

    /// The binding rules of an auth method.
    pub fn rules_of(&self, method: &str) -> impl Iterator<Item = (AclId, &Arc<BindingRule>)> {
        self.rules()
            .filter(move |(_, rule)| rule.spec.method.eq_ignore_ascii_case(method))
    }

    /// The auth method that created this token, if any.
    pub fn method_of(&self, accessor: AclId) -> Option<&str> {
        self.logins.get(&accessor).map(String::as_str)
    }
}

impl AclTables {
    /// The accessor of the token that a logout with `secret` deletes.
    pub fn login_of(&self, secret: &Secret) -> Result<AclId, Denial> {
        let accessor = self.token_of(secret).ok_or(Denial::NotFound)?.accessor;
        self.auth
            .method_of(accessor)
            .map(|_| accessor)
            .ok_or_else(|| Denial::Forbidden("this token was not made by a login".to_owned()))
    }

    /// The links of a login's token. A login that would have none is denied.
    pub fn links_of_login(&self, login: &VerifiedLogin) -> Result<AclLinks, Denial> {
        let links = self.current(&login.links);
        if links != AclLinks::default() {
            return Ok(links);
        }

        let reason = match login.links.roles.iter().chain(&login.links.policies).next() {
            Some(missing) => format!(
                "the bound role or policy {} does not exist",
                quote(&missing.name)
            ),
            None => format!(
                "no binding rule of auth method {} matches this bearer token",
                quote(&login.method)
            ),
        };
        Err(Denial::Forbidden(reason))
    }

    /// Fails if logins have created their maximum of tokens.
    pub fn has_room_for_login(&self) -> Result<(), String> {
        if self.auth.logins.len() >= MAX_LOGINS {
            return Err(format!(
                "logins have created {MAX_LOGINS} tokens, the limit: delete unused ones, and set MaxTokenTTL"
            ));
        }
        Ok(())
    }

    /// Whether every rule and login has its auth method, and every login its token.
    pub(super) fn auth_is_whole(&self) -> bool {
        let auth = &self.auth;
        (auth.index > 0 || auth.methods.is_empty())
            && auth
                .rules()
                .all(|(_, rule)| auth.method(&rule.spec.method).is_some())
            && auth.logins.iter().all(|(accessor, method)| {
                self.token(*accessor).is_some() && auth.method(method).is_some()
            })
    }
}

impl AclEdit<'_> {
    pub(super) fn auth(&mut self, command: &AuthCommand) -> Result<Reply, String> {
        match command {
            AuthCommand::SetMethod(spec) => {
                return self
                    .set_method(spec)
                    .map_err(|why| format!("Invalid Auth Method: {why}"));
            }
            AuthCommand::SetRule(write, spec) => return self.set_rule(*write, spec),
            AuthCommand::IssueToken(login) => return self.issue_token(login),
            AuthCommand::Login(_) => {
                return Err("the leader has not verified this login".to_owned());
            }
            AuthCommand::DeleteMethod(name) => self.delete_method(name),
            AuthCommand::DeleteRule(id) => {
                if self.tables.auth.rules.remove(id).is_some() {
                    self.note_auth();
                }
            }
            AuthCommand::Logout(secret) => match self.tables.login_of(secret) {
                Ok(accessor) => _ = self.delete_token(accessor),
                Err(denial) => return Ok(Reply::Denied(denial)),
            },
        }
        Ok(Reply::Done)
    }

    fn note_auth(&mut self) {
        self.tables.auth.index = self.index;
        self.touched.add(Topic::Table(Table::AclAuth));
    }

    fn set_method(&mut self, spec: &AuthMethodSpec) -> Result<Reply, String> {
        if !is_plain_name(&spec.name) || !(1..=MAX_NAME_BYTES).contains(&spec.name.len()) {
            return Err(format!(
                "Name {} must have 1 to {MAX_NAME_BYTES} letters, digits, '-' and '_'",
                quote(&spec.name)
            ));
        }
        let old = self.tables.auth.method(&spec.name);
        if let Some(old) = old.filter(|old| old.spec.kind != spec.kind) {
            return Err(format!(
                "Type cannot change from {} to {}",
                quote(&old.spec.kind),
                quote(&spec.kind)
            ));
        }
        if old.is_none() && self.tables.auth.methods.len() >= MAX_METHODS {
            return Err(format!("there are {MAX_METHODS} auth methods, the limit"));
        }
        self.end_of(&TokenSpec::default(), spec.max_token_ttl)
            .map_err(|why| format!("MaxTokenTTL: {why}"))?;
        let method = AuthEntry::after(old, self.index, spec);
        self.tables
            .auth
            .methods
            .insert(spec.name.to_ascii_lowercase(), method.clone());
        self.note_auth();
        Ok(Reply::Auth(AuthRow::Method(method)))
    }

    fn delete_method(&mut self, name: &str) {
        let before = self.tables.auth.clone();
        if self
            .tables
            .auth
            .methods
            .remove(&name.to_ascii_lowercase())
            .is_none()
        {
            return;
        }
        for (id, _) in before.rules_of(name) {
            self.tables.auth.rules.remove(&id);
        }
        for (accessor, _) in before
            .logins
            .iter()
            .filter(|(_, method)| method.eq_ignore_ascii_case(name))
        {
            self.delete_token(*accessor);
        }
        self.note_auth();
    }

    fn set_rule(&mut self, write: AclWrite, spec: &BindingRuleSpec) -> Result<Reply, String> {
        let auth = &mut self.tables.auth;
        let id = write.id("binding rule", |id| auth.rule(id).is_some())?;
        auth.method(&spec.method)
            .ok_or_else(|| format!("cannot find auth method with name {}", quote(&spec.method)))?;
        let old = auth.rule(id);
        if let Some(old) = old.filter(|old| !old.spec.method.eq_ignore_ascii_case(&spec.method)) {
            return Err(format!(
                "Invalid Binding Rule: AuthMethod cannot change from {} to {}",
                quote(&old.spec.method),
                quote(&spec.method)
            ));
        }
        if old.is_none() && auth.rules.len() >= MAX_RULES {
            return Err(format!("there are {MAX_RULES} binding rules, the limit"));
        }
        let rule = AuthEntry::after(old, self.index, spec);
        auth.rules.insert(id, rule.clone());
        self.note_auth();
        Ok(Reply::Auth(AuthRow::Rule(id, rule)))
    }

    fn issue_token(&mut self, login: &VerifiedLogin) -> Result<Reply, String> {
        // Once the removal of a key or rule is acknowledged, no token may appear that relied on it.
        let Some(method) = self
            .tables
            .auth
            .method(&login.method)
            .filter(|_| login.verified_at == self.tables.auth.index)
            .cloned()
        else {
            return Ok(Reply::Took(false));
        };

        let links = match self.tables.links_of_login(login) {
            Ok(links) => links,
            Err(denial) => return Ok(Reply::Denied(denial)),
        };
        self.tables.has_room_for_login()?;

        let spec = TokenSpec {
            description: login.description.clone(),
            links,
            local: !method.spec.is_global(),
            expires: self.end_of(&TokenSpec::default(), method.spec.max_token_ttl)?,
            ..TokenSpec::default()
        };
        self.create_token(&login.ids, spec)?;
        self.tables
            .auth
            .logins
            .insert(login.ids.accessor, method.spec.name.clone());
        let token = AclRow::Token(self.tables.tokens[&login.ids.accessor].clone());
        Ok(Reply::Auth(AuthRow::Acl(
            token,
            Some(method.spec.name.clone()),
        )))
    }
}
