//! Requests and JSON of the built-in CA: its roots, join tokens, rotation and revocation.

use super::ApiError;
use muster_config::{Config, IdentityMode};
use muster_model::{
    CaRoot, FormatLevel, Index, JoinToken, NodeName, NodeRole, Secret, Timestamp, TrustBundle,
    duration, short_id,
};
use muster_state::identity::{EnrolledNode, JoinTokenFields, StoredJoinToken};
use sec1::der::pem::{LineEnding, encode_string};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;

/// Marks the one task after a compromise that only the first revocation reports.
pub const LAUNCH_TEMPLATE: &str = "launch template";

/// How long a join token lasts by default.
pub const JOIN_TOKEN_TTL: Duration = Duration::from_secs(3600);
const MAX_JOIN_TOKEN_TTL: Duration = Duration::from_secs(30 * 24 * 3600);
/// A launch template is seldom rebuilt.
const MAX_REUSABLE_TTL: Duration = Duration::from_secs(365 * 24 * 3600);
const MAX_USES: u32 = 1_000_000;
const MAX_PATTERN_BYTES: usize = 128;

/// An operator's request, which the leader executes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityOperation {
    /// Creates a join token for this role, with this lifetime.
    CreateJoinToken(NodeRole, Duration),
    /// Lists the join tokens.
    ListJoinTokens,
    /// Withdraws the join token with this ID.
    RevokeJoinToken(String),
    /// Starts a CA rotation, unless one is in progress.
    StartRotation,
    /// Ends the rotation if every member uses the new root. Starts another if a revoked server has that root's key.
    FinishRotation,
    /// Revokes a node.
    RevokeNode {
        /// Its name.
        node: NodeName,
        /// Whether to accept a name that the cluster does not know.
        force: bool,
    },
    /// Creates a join token for several client agents, or for certain names.
    CreateClientToken {
        /// Its lifetime.
        ttl: Duration,
        /// How many nodes it admits.
        uses: u32,
        /// The names that it admits, with `*` for any text; empty for all.
        name_pattern: String,
    },
    /// Lists the enrolled nodes.
    ListNodes,
    /// Revokes the node with this name if it is a server.
    PruneNode(NodeName),
    /// Revokes a node, and withdraws the join tokens that it may know.
    RevokeCompromised {
        /// Its name.
        node: NodeName,
        /// Whether to accept a name that the cluster does not know.
        force: bool,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JoinTokenBody {
    #[serde(rename = "Role", alias = "role")]
    role: Option<NodeRole>,
    #[serde(rename = "TTL", alias = "ttl")]
    ttl: Option<String>,
    #[serde(rename = "Uses", alias = "uses")]
    uses: Option<i64>,
    #[serde(rename = "NamePattern", alias = "name_pattern")]
    name_pattern: Option<String>,
}

impl JoinTokenBody {
    fn operation(self) -> Result<IdentityOperation, String> {
        let role = self.role.unwrap_or(NodeRole::Client);

        let given = self.uses.unwrap_or(1);
        let uses = u32::try_from(given)
            .ok()
            .filter(|uses| (1..=MAX_USES).contains(uses));
        let uses = uses.ok_or_else(|| format!("Uses {given} must be from 1 to {MAX_USES}"))?;

        let max_ttl = if uses > 1 {
            MAX_REUSABLE_TTL
        } else {
            MAX_JOIN_TOKEN_TTL
        };
        let ttl = match self.ttl {
            None => JOIN_TOKEN_TTL,
            Some(text) => {
                let is_allowed = |ttl: &Duration| (Duration::from_secs(1)..=max_ttl).contains(ttl);
                let hours = max_ttl.as_secs() / 3600;
                let ttl = duration::parse_with_days(&text).ok().filter(is_allowed);
                ttl.ok_or_else(|| format!("TTL {text:?} must be a duration from 1s to {hours}h"))?
            }
        };

        let is_limited = uses > 1 || self.name_pattern.is_some();
        if !is_limited {
            return Ok(IdentityOperation::CreateJoinToken(role, ttl));
        }
        if role == NodeRole::Server {
            return Err(
                "Uses and NamePattern are only for the role client: a server gets the CA's key"
                    .to_owned(),
            );
        }

        if let Some(pattern) = &self.name_pattern {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.*".contains(c);
            if !(1..=MAX_PATTERN_BYTES).contains(&pattern.len()) || !pattern.chars().all(is_plain) {
                return Err(format!(
                    "NamePattern {} must have 1 to {MAX_PATTERN_BYTES} letters, digits, '-', '_', '.' or '*', such as web-*",
                    muster_model::quote(pattern)
                ));
            }
        }
        let name_pattern = self.name_pattern.unwrap_or_default();
        Ok(IdentityOperation::CreateClientToken {
            ttl,
            uses,
            name_pattern,
        })
    }
}

impl IdentityOperation {
    /// Parses the body that creates a join token.
    ///
    /// # Errors
    /// 400, with the field and its rule.
    pub fn create_join_token(body: &[u8]) -> Result<IdentityOperation, ApiError> {
        let read = serde_json::from_slice(if body.is_empty() { b"{}" } else { body });
        let body: JoinTokenBody =
            read.map_err(|error| ApiError::bad_request(format!("Request decode failed: {error}")))?;

        body.operation().map_err(ApiError::bad_request)
    }

    /// The format level required to decode it.
    pub const fn needs(&self) -> FormatLevel {
        match self {
            IdentityOperation::CreateJoinToken(..)
            | IdentityOperation::ListJoinTokens
            | IdentityOperation::RevokeJoinToken(_)
            | IdentityOperation::StartRotation
            | IdentityOperation::FinishRotation
            | IdentityOperation::RevokeNode { .. } => FormatLevel::IDENTITY,
            IdentityOperation::CreateClientToken { .. }
            | IdentityOperation::ListNodes
            | IdentityOperation::PruneNode(_)
            | IdentityOperation::RevokeCompromised { .. } => FormatLevel::RENEWALS,
        }
    }
}

/// The result of an [`IdentityOperation`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityOutcome {
    /// A join token was created.
    Created(NewJoinToken),
    /// The join tokens, by expiry.
    Listed(Vec<ListedJoinToken>),
    /// A join token was withdrawn.
    Done,
    /// The state of the CA rotation.
    Rotation(CaRotation),
    /// A node was revoked.
    Revoked(NodeRevocation),
    /// The enrolled nodes, by name.
    Nodes(Vec<ListedIdentity>),
}

/// A join token with its secret, which is shown only once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NewJoinToken {
    /// Names it in lists.
    #[serde(rename = "ID")]
    pub id: String,
    /// The role that it admits.
    pub role: NodeRole,
    /// RFC 3339.
    pub expiration_time: String,
    /// The value for `-join-token`.
    pub token: Secret,
    /// The other flags of the new agent. Empty unless the cluster is `secure`.
    pub flags: Vec<String>,
}

impl NewJoinToken {
    /// Describes `token`, which the server with this configuration has created.
    pub fn of(token: &JoinToken, stored: &StoredJoinToken, config: &Config) -> NewJoinToken {
        let (is_server, gossip) = (
            stored.role == NodeRole::Server,
            SocketAddr::new(config.advertise_addr, config.listen.serf_lan.port()),
        );
        let domain = config
            .tls
            .server_name
            .splitn(3, '.')
            .last()
            .unwrap_or_default();
        let flags = [
            is_server.then(|| "-server".to_owned()),
            (is_server && config.bootstrap_expect > 1)
                .then(|| format!("-bootstrap-expect={}", config.bootstrap_expect)),
            (config.datacenter.as_str() != "dc1")
                .then(|| format!("-datacenter={}", config.datacenter)),
            (domain != "consul").then(|| format!("-domain={domain}")),
            config
                .data_dir
                .as_ref()
                .map(|path| format!("-data-dir={}", path.display())),
            Some(format!("-retry-join={gossip}")),
            Some("-secure".to_owned()),
        ];
        let flags = flags
            .into_iter()
            .flatten()
            .filter(|_| config.identity.mode == IdentityMode::Secure)
            .collect();
        NewJoinToken {
            id: short_id(&stored.digest),
            role: stored.role,
            expiration_time: to_seconds(stored.expires),
            token: token.text(),
            flags,
        }
    }

    /// Adds the gossip addresses of further servers, so that the command depends on none.
    pub fn add_servers(&mut self, servers: &[SocketAddr]) {
        let first = self
            .flags
            .iter()
            .position(|it| it.starts_with("-retry-join="));
        let Some(first) = first else { return };

        let mut others = Vec::from_iter(servers.iter().map(|it| format!("-retry-join={it}")));
        others.retain(|flag| !self.flags.contains(flag));
        self.flags.splice(first + 1..first + 1, others);
    }
}

/// A join token without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ListedJoinToken {
    /// Names it in `join-token revoke`.
    #[serde(rename = "ID")]
    pub id: String,
    /// The role that it admits.
    pub role: NodeRole,
    /// RFC 3339.
    pub expiration_time: String,
    /// `unused`, `used`, `revoked` or `expired`; `active` for a reusable token that has uses left.
    pub status: String,
    /// The node that has used it up.
    pub node: Option<NodeName>,
    /// Its uses and its name pattern.
    #[serde(default)]
    pub fields: JoinTokenFields,
}

impl ListedJoinToken {
    /// Describes `token` as of `now`.
    pub fn of(token: &StoredJoinToken, now: Timestamp) -> ListedJoinToken {
        let status = match token {
            StoredJoinToken {
                used_by: Some(_), ..
            } => "used",
            StoredJoinToken {
                is_revoked: true, ..
            } => "revoked",
            _ if token.expires <= now => "expired",
            _ if token.fields.used > 0 => "active",
            _ => "unused",
        };
        let (id, expiration_time) = (short_id(&token.digest), to_seconds(token.expires));
        ListedJoinToken {
            id,
            role: token.role,
            expiration_time,
            status: status.to_owned(),
            node: token.used_by.clone().filter(|_| !token.is_reusable()),
            fields: token.fields.clone(),
        }
    }

    /// The token as the API lists it.
    pub fn to_json(&self) -> Value {
        let used = self.fields.used.max(u32::from(self.node.is_some()));
        json!({
            "ID": self.id, "Role": self.role, "ExpirationTime": self.expiration_time, "Status": self.status,
            "Node": self.node, "Uses": self.fields.uses.max(1), "Used": used, "NamePattern": self.fields.name_pattern,
        })
    }
}

/// An enrolled node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ListedIdentity {
    /// The node's name.
    pub node: NodeName,
    /// Whether it enrolled as a server or as a client agent.
    pub role: NodeRole,
    /// In gossip: `alive`, `failed` or `left`; `absent` if it is no member.
    pub status: String,
    /// RFC 3339. `None` before its first renewal at format level 5.
    pub last_renewal: Option<String>,
    /// The reusable join token that admitted it.
    #[serde(rename = "JoinTokenID")]
    pub join_token: Option<String>,
}

impl ListedIdentity {
    /// The row of `node`.
    pub fn of(node: &EnrolledNode, status: &str) -> ListedIdentity {
        ListedIdentity {
            node: node.name.clone(),
            role: node.role,
            status: status.to_owned(),
            last_renewal: node.fields.renewed.map(to_seconds),
            join_token: node.fields.reusable_token.as_ref().map(short_id),
        }
    }
}

/// The progress of a CA rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CaRotation {
    /// The root that signs.
    #[serde(rename = "ActiveRootID")]
    pub active_root: String,
    /// Whether the previous root is no longer trusted, and no revoked server has the key of the active one.
    pub finished: bool,
    /// The members that do not use the active root yet.
    pub pending: Vec<NodeName>,
}

/// What the revocation of a node did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeRevocation {
    /// The node's status in gossip, if it is still a member: `alive` or `failed`.
    pub member_status: Option<String>,
    /// What the revocation does not cover.
    pub warnings: Vec<String>,
}

fn to_seconds(time: Timestamp) -> String {
    super::date::rfc3339(time.as_unix_nanos() / 1_000_000_000)
}

fn pem(der: &[u8]) -> String {
    encode_string("CERTIFICATE", LineEnding::LF, der).unwrap_or_default()
}

/// The trusted roots as one PEM file.
pub fn roots_pem(trust: &TrustBundle) -> String {
    trust.trusted().map(|root| pem(&root.certificate)).collect()
}

/// The body of `/v1/connect/ca/roots`. `index` is that of the bundle's last change.
pub fn roots_json(trust: &TrustBundle, index: Index) -> Value {
    let root = |root: &CaRoot| {
        json!({
            "ID": root.id, "Name": format!("Muster CA {}", root.id), "Active": root.id == trust.active.id,
            "ExternalTrustDomain": trust.trust_domain.split('.').next(),
            "NotBefore": to_seconds(root.not_before), "NotAfter": to_seconds(root.not_after),
            "RootCert": pem(&root.certificate), "IntermediateCerts": root.cross_signed.as_ref().map(|der| [pem(der)]),
            "PrivateKeyType": "ec", "PrivateKeyBits": 256, "CreateIndex": index, "ModifyIndex": index,
        })
    };
    json!({"ActiveRootID": trust.active.id, "TrustDomain": trust.trust_domain, "Roots": trust.trusted().map(root).collect::<Vec<_>>()})
}
