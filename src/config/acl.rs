//! The `acl` block and the legacy `acl_*` keys. If both are set, the block wins.

use super::error::Problem;
use super::identity::{self, IdentityMode};
use super::reader::SettingsReader;
use muster_model::Secret;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const TOKEN_TTL: Duration = Duration::from_secs(30);

/// Whether and how requests are authorized.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AclSettings {
    /// `acl.enabled`.
    pub enabled: bool,
    /// `acl.default_policy`.
    pub default_policy: DefaultPolicy,
    /// `acl.down_policy`.
    pub down_policy: DownPolicy,
    /// `acl.token_ttl`: how long a cached token works without the leader before the down policy applies.
    pub token_ttl: Duration,
    /// `acl.enable_key_list_policy`: listing keys needs `key:list` on the prefix.
    pub key_list_policy: bool,
    /// Whether the configuration states the loose value, for each of [`AclSwitch::ALL`](super::AclSwitch::ALL).
    pub stated_loose: [bool; 3],
    /// `acl.enable_token_persistence`: agent tokens set over HTTP survive a restart.
    pub persist_tokens: bool,
    /// `acl.lenient_rules`: a policy may contain unknown keywords, which grant nothing.
    pub lenient_rules: bool,
    /// `acl.tokens.initial_management`: the leader creates a management token with this secret.
    pub initial_management: Option<Secret>,
    /// The other `acl.tokens`.
    pub tokens: BTreeMap<AgentTokenKind, Secret>,
}

/// The decision when no rule matches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefaultPolicy {
    /// Everything is allowed, except reading or changing ACLs.
    #[default]
    Allow,
    /// Nothing is allowed.
    Deny,
}

impl DefaultPolicy {
    /// Its name in configuration files and headers.
    pub const fn as_str(self) -> &'static str {
        match self {
            DefaultPolicy::Allow => "allow",
            DefaultPolicy::Deny => "deny",
        }
    }
}

/// The policy for a token that cannot be confirmed with the leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DownPolicy {
    /// Everything is allowed, except reading or changing ACLs.
    Allow,
    /// Nothing is allowed.
    Deny,
    /// The token keeps its cached permissions.
    #[default]
    ExtendCache,
    /// Like `ExtendCache`, but requests do not wait for the attempt to reach the leader.
    AsyncCache,
}

/// What an agent uses one of its own tokens for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AgentTokenKind {
    /// Requests that carry no token.
    Default,
    /// Registering the agent's node in the catalog.
    Agent,
    /// Access to this agent's own endpoints, even without servers.
    Recovery,
    /// Replication from another datacenter.
    Replication,
    /// Services and checks of configuration files that have no token.
    FileRegistration,
    /// DNS queries.
    Dns,
    /// The services of containers.
    Containers,
}

/// Each kind with its keys, the newest first. The last part of an `acl` key is its name in `/v1/agent/token/`.
pub(super) const TOKEN_KEYS: [(AgentTokenKind, &[&str]); 7] = [
    (
        AgentTokenKind::Default,
        &["acl.tokens.default", "acl_token"],
    ),
    (
        AgentTokenKind::Agent,
        &["acl.tokens.agent", "acl_agent_token"],
    ),
    (
        AgentTokenKind::Recovery,
        &[
            "acl.tokens.agent_recovery",
            "acl.tokens.agent_master",
            "acl_agent_master_token",
        ],
    ),
    (
        AgentTokenKind::Replication,
        &["acl.tokens.replication", "acl_replication_token"],
    ),
    (
        AgentTokenKind::FileRegistration,
        &["acl.tokens.config_file_service_registration"],
    ),
    (AgentTokenKind::Dns, &["acl.tokens.dns"]),
    (AgentTokenKind::Containers, &["docker.token"]),
];

impl AgentTokenKind {
    /// Parses a current or legacy name.
    pub fn parse(name: &str) -> Option<AgentTokenKind> {
        let has_name = |key: &&str| key.starts_with("acl") && key.rsplit('.').next() == Some(name);
        TOKEN_KEYS
            .iter()
            .find(|(_, keys)| keys.iter().any(has_name))
            .map(|(kind, _)| *kind)
    }

    /// Its name in `acl-tokens.json`.
    pub const fn as_str(self) -> &'static str {
        match self {
            AgentTokenKind::Default => "default",
            AgentTokenKind::Agent => "agent",
            AgentTokenKind::Recovery => "agent_master",
            AgentTokenKind::Replication => "replication",
            AgentTokenKind::FileRegistration => "config_file_service_registration",
            AgentTokenKind::Dns => "dns",
            AgentTokenKind::Containers => "docker",
        }
    }
}

pub(super) fn acl(reader: &mut SettingsReader<'_>, is_primary: bool) -> AclSettings {
    let old_form = first_text(reader, &["acl_datacenter"]).is_some();
    if old_form {
        reader.warnings.push("The 'acl_datacenter' field is deprecated. Use 'primary_datacenter' and 'acl.enabled' instead.".to_owned());
    }
    let enabled = reader.switch(
        "acl.enabled",
        old_form || identity::mode(reader) == IdentityMode::Secure,
    );
    let default_policies = [
        ("allow", DefaultPolicy::Allow),
        ("deny", DefaultPolicy::Deny),
    ];
    let keys = ["acl.default_policy", "acl_default_policy"];
    let default_policy = choice(reader, &keys, &default_policies);
    // A template with an unset variable writes this, and the default would allow everything.
    if first_text(reader, &keys).is_none()
        && let Some(key) = keys
            .into_iter()
            .find(|key| reader.settings.text(key).is_some())
    {
        let empty = Problem::value(key, "\"\"", "must be one of allow, deny");
        reader.or(Err(empty), ());
    }
    if !enabled && default_policy == DefaultPolicy::Deny {
        reader.warnings.push("the default ACL policy is \"deny\", but it has no effect until acl.enabled is true, here or on the servers".to_owned());
    }
    let down_policies = [
        ("allow", DownPolicy::Allow),
        ("deny", DownPolicy::Deny),
        ("extend-cache", DownPolicy::ExtendCache),
        ("async-cache", DownPolicy::AsyncCache),
    ];
    let initial_management = secret(
        reader,
        &[
            "acl.tokens.initial_management",
            "acl.tokens.master",
            "acl_master_token",
        ],
    );
    let tokens: BTreeMap<_, _> = TOKEN_KEYS
        .iter()
        .filter_map(|(kind, keys)| Some((*kind, secret(reader, keys)?)))
        .collect();
    if [
        initial_management.as_ref(),
        tokens.get(&AgentTokenKind::Recovery),
    ]
    .contains(&Some(Secret::anonymous()))
    {
        reader.broken("a management or recovery token cannot have the secret \"anonymous\", which everybody has: use a UUID");
    }
    let key_list_policy = reader
        .settings
        .switch("acl.enable_key_list_policy")
        .or(reader.settings.switch("acl_enable_key_list_policy"));
    let stated_loose = [
        reader.settings.switch("acl.enabled") == Some(false),
        first_text(reader, &keys).is_some() && default_policy == DefaultPolicy::Allow,
        key_list_policy == Some(false),
    ];

    AclSettings {
        enabled,
        default_policy,
        down_policy: choice(
            reader,
            &["acl.down_policy", "acl_down_policy"],
            &down_policies,
        ),
        token_ttl: reader
            .settings
            .span("acl.token_ttl")
            .or(reader.settings.span("acl_ttl"))
            .unwrap_or(TOKEN_TTL),
        key_list_policy: key_list_policy.unwrap_or(false),
        stated_loose,
        persist_tokens: reader.switch("acl.enable_token_persistence", false),
        lenient_rules: reader.switch("acl.lenient_rules", false),
        // A secondary gets it from the primary, like every global token.
        initial_management: initial_management.filter(|_| is_primary),
        tokens,
    }
}

/// The first of `keys` that is set, with its value.
fn first_text<'a>(
    reader: &SettingsReader<'a>,
    keys: &[&'static str],
) -> Option<(&'static str, &'a str)> {
    keys.iter().find_map(|key| {
        Some((
            *key,
            reader.settings.text(key).filter(|text| !text.is_empty())?,
        ))
    })
}

fn secret(reader: &SettingsReader<'_>, keys: &[&'static str]) -> Option<Secret> {
    first_text(reader, keys).map(|(_, text)| Secret::new(text))
}

fn choice<T: Copy + Default>(
    reader: &mut SettingsReader<'_>,
    keys: &[&'static str],
    choices: &[(&str, T)],
) -> T {
    let Some((key, given)) = first_text(reader, keys) else {
        return T::default();
    };
    let chosen = choices
        .iter()
        .find(|(word, _)| *word == given)
        .map(|(_, choice)| *choice)
        .ok_or_else(|| {
            let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
            Problem::value(
                key,
                format!("{given:?}"),
                format!("must be one of {}", words.join(", ")),
            )
        });
    reader.or(chosen, T::default())
}
