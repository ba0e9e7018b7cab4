//! Requests and JSON of the built-in CA: its roots, join tokens, rotation and revocation.

use super::ApiError;
use crate::config::{Config, IdentityMode};
use crate::model::{
    CaRoot, Index, JoinToken, NodeName, NodeRole, Secret, Timestamp, TrustBundle, duration,
    short_id,
};
use crate::state::identity::StoredJoinToken;
use sec1::der::pem::{LineEnding, encode_string};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a join token lasts by default.
pub const JOIN_TOKEN_TTL: Duration = Duration::from_secs(3600);
const MAX_JOIN_TOKEN_TTL: Duration = Duration::from_secs(30 * 24 * 3600);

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
    /// Ends the rotation if every member uses the new root.
    FinishRotation,
    /// Revokes a node.
    RevokeNode {
        /// Its name.
        node: NodeName,
        /// Whether to accept a name that the cluster does not know.
        force: bool,
    },
}

impl IdentityOperation {
    /// Parses the body that creates a join token.
    ///
    /// # Errors
    /// 400, with the field and its rule.
    pub fn create_join_token(body: &[u8]) -> Result<IdentityOperation, ApiError> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct JoinTokenBody {
            #[serde(rename = "Role", alias = "role")]
            role: Option<NodeRole>,
            #[serde(rename = "TTL", alias = "ttl")]
            ttl: Option<String>,
        }
        let read = serde_json::from_slice(if body.is_empty() { b"{}" } else { body });
        let JoinTokenBody { role, ttl } =
            read.map_err(|error| ApiError::bad_request(format!("Request decode failed: {error}")))?;
        let ttl = ttl.map_or(Ok(JOIN_TOKEN_TTL), |text| {
            let ttl = duration::parse(&text)
                .ok()
                .filter(|ttl| (Duration::from_secs(1)..=MAX_JOIN_TOKEN_TTL).contains(ttl));
            ttl.ok_or_else(|| {
                ApiError::bad_request(format!("TTL {text:?} must be a duration from 1s to 720h"))
            })
        })?;
        Ok(IdentityOperation::CreateJoinToken(
            role.unwrap_or(NodeRole::Client),
            ttl,
        ))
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
    /// `unused`, `used`, `revoked` or `expired`.
    pub status: String,
    /// The node that has used it.
    pub node: Option<NodeName>,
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
            _ => "unused",
        };
        let (id, expiration_time) = (short_id(&token.digest), to_seconds(token.expires));
        ListedJoinToken {
            id,
            role: token.role,
            expiration_time,
            status: status.to_owned(),
            node: token.used_by.clone(),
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
    /// Whether the previous root is no longer trusted.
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
