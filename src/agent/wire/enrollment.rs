//! The messages by which an agent gets or renews its certificate.

use bytes::Bytes;
use muster_config::{DefaultPolicy, DownPolicy};
use muster_model::codec::{self, CodecError};
use muster_model::{BootstrapMac, Datacenter, PrivateScalar, Secret, Timestamp, TrustBundle};
use muster_state::identity::IdentityRow;
use muster_tls::{CertificateSubject, LeafCertificate};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const VERSION: u8 = 1;

/// What a server reads from a peer that is not authenticated yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum EnrollmentRequest {
    /// The current and the previous roots, to compare with a join token's pin.
    Roots,
    /// A certificate for the key of this connection.
    Certificate(Box<CertificateRequest>),
    /// How far the server is in forming a cluster by its bootstrap secret. The response's MAC covers this nonce.
    FoundingStatus([u8; 32]),
    /// A server's certificate before the cluster has formed, with a MAC by the bootstrap secret.
    Founder(Box<CertificateRequest>, [u8; 32]),
}

/// A request for a certificate, with all credentials that the agent has. An enrolled key needs none.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CertificateRequest {
    /// The names to certify.
    pub subject: CertificateSubject,
    /// The text of a join token.
    pub join_token: Option<Secret>,
    /// The JWT of `auto_config`.
    pub intro_token: Option<Secret>,
    /// The ACL token of `auto_encrypt`.
    pub acl_token: Option<Secret>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum EnrollmentResponse {
    Roots(Vec<Vec<u8>>),
    Issued(Box<Enrollment>),
    Failed(EnrollmentError),
    FoundingStatus(FoundingStatus, BootstrapMac),
}

/// The CA of a server that has a bootstrap secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FoundingStatus {
    pub phase: FoundingPhase,
    pub trust_domain: String,
    /// The SHA-256 of the active root.
    pub pin: [u8; 32],
    /// When that root expires, which tells its age.
    pub not_after: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum FoundingPhase {
    /// It would still exchange its CA for another.
    Open,
    /// It has agreed to form a cluster with servers of this CA.
    Claimed,
    Formed,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub(crate) enum EnrollmentError {
    /// A later attempt or another server may succeed.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Revoked(String),
    /// No server has the root that a join token pins. The agent concludes this itself.
    #[error("{0}")]
    Foreign(String),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Enrollment {
    pub certificate: LeafCertificate,
    pub trust: Arc<TrustBundle>,
    /// Only for enrolled nodes. `node:write` alone earns no secrets.
    pub settings: Option<ClusterSettings>,
    /// Only for servers.
    pub ca_key: Option<PrivateScalar>,
    /// Only for servers before the first quorum, so that the cluster does not depend on the first server from then on.
    pub founding: Option<FoundingRecord>,
}

/// What an enrolled node takes from the server instead of from its own files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClusterSettings {
    /// In base64, the primary key first.
    pub gossip_keys: Vec<Secret>,
    /// `encrypt_verify_incoming` and `encrypt_verify_outgoing`.
    pub verifies_gossip: (bool, bool),
    pub verify_server_hostname: bool,
    pub primary_datacenter: Option<Datacenter>,
    /// The default policy, the down policy and the token TTL, if ACLs are enabled.
    pub acl: Option<(DefaultPolicy, DownPolicy, Duration)>,
    pub agent_token: Option<Secret>,
    /// The servers' gossip addresses. Empty if the issuer gossips with no quorum, so that its keys may be outdated.
    pub join: Vec<SocketAddr>,
}

/// The state of a `secure` cluster until Raft holds it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct FoundingRecord {
    pub management_token: Secret,
    pub rows: Vec<IdentityRow>,
    /// Whether this server decides on join tokens by `rows`. Only the first server ever does.
    pub is_authoritative: bool,
}

impl EnrollmentRequest {
    /// The bytes on the wire.
    pub fn encode(&self) -> Bytes {
        codec::encode(VERSION, self).into()
    }

    /// Reads what [`encode`](EnrollmentRequest::encode) wrote.
    pub fn decode(body: &[u8]) -> Result<EnrollmentRequest, CodecError> {
        codec::decode("enrollment request", VERSION, body)
    }
}

impl EnrollmentResponse {
    pub fn encode(&self) -> Bytes {
        codec::encode(VERSION, self).into()
    }

    pub fn decode(body: &[u8]) -> Result<EnrollmentResponse, CodecError> {
        codec::decode("enrollment response", VERSION, body)
    }
}

impl From<super::Refusal> for EnrollmentError {
    fn from(refusal: super::Refusal) -> EnrollmentError {
        EnrollmentError::Unavailable(refusal.to_string())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_value_that_is_written_reads_back() {
        muster_model::codec::samples::every_value_comes_back::<super::EnrollmentRequest>(
            "enrollment request",
        );
        muster_model::codec::samples::every_value_comes_back::<super::EnrollmentResponse>(
            "enrollment response",
        );
    }
}
