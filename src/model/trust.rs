//! The public state of the built-in CA, which every agent with one of its certificates follows.

use super::{NodeName, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// What a certificate or a join token allows a node to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// A server.
    Server,
    /// A client agent.
    Client,
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == NodeRole::Server {
            "server"
        } else {
            "client"
        })
    }
}

/// The SHA-256 of `bytes`.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    ring::digest::digest(&ring::digest::SHA256, bytes)
        .as_ref()
        .try_into()
        .expect("SHA-256 has 32 bytes")
}

/// The first 12 hexadecimal digits of a hash, by which operators name a root or a join token.
pub fn short_id(hash: &[u8; 32]) -> String {
    hash[..6].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A P-256 private key. Redacted in logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateScalar(pub [u8; 32]);

impl fmt::Debug for PrivateScalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateScalar(hidden)")
    }
}

/// A root certificate of the built-in CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaRoot {
    /// The [`short_id`] of its public key.
    pub id: String,
    /// The self-signed certificate, in DER.
    pub certificate: Vec<u8>,
    /// The same key, signed by the previous root. With it, a peer that has missed a rotation accepts new certificates.
    pub cross_signed: Option<Vec<u8>>,
    /// The start of its validity.
    pub not_before: Timestamp,
    /// The end of its validity.
    pub not_after: Timestamp,
}

/// The roots and the revocation list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustBundle {
    /// Identifies the CA across rotations.
    pub trust_domain: String,
    /// Rises with every change. A certificate records the version at which it was issued.
    pub version: u64,
    /// The root that signs.
    pub active: CaRoot,
    /// Earlier roots, newest first.
    pub previous: Vec<CaRoot>,
    /// The version at which an unfinished rotation began. Until it ends, the first previous root is trusted too.
    pub rotating_since: Option<u64>,
    /// By lowercase node name: certificates issued before this version are revoked.
    /// Unlike a list of serial numbers, this covers all of a node's certificates, so a renewal needs no write.
    pub revoked: BTreeMap<String, u64>,
}

impl TrustBundle {
    /// The active root, then the previous ones.
    pub fn roots(&self) -> impl Iterator<Item = &CaRoot> {
        std::iter::once(&self.active).chain(&self.previous)
    }

    /// The roots whose certificates are accepted.
    pub fn trusted(&self) -> impl Iterator<Item = &CaRoot> {
        self.roots()
            .take(1 + usize::from(self.rotating_since.is_some()))
    }

    /// Whether a certificate that `node` got at `version` is revoked.
    pub fn revokes(&self, node: &NodeName, version: u64) -> bool {
        self.revoked
            .get(&node.as_str().to_lowercase())
            .is_some_and(|since| version < *since)
    }

    /// Whether it replaces `known`: it is newer, or belongs to a rebuilt cluster.
    pub fn supersedes(&self, known: Option<&TrustBundle>) -> bool {
        known.is_none_or(|known| {
            self.version > known.version || self.trust_domain != known.trust_domain
        })
    }
}
