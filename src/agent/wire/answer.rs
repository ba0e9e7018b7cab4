//! The result of a request, as every part of the agent passes it on.

use crate::wire::Refusal;
use muster_acl::Denial;
use muster_api::{ApiError, RPC_RATE_EXCEEDED};
use muster_model::{ErrorKind, Index};
use muster_query::{Answer, ReadMode};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A query's answer and where it comes from.
#[derive(Debug, Clone, PartialEq)]
pub struct QueryAnswer {
    /// The rows and their index.
    pub answer: Answer,
    /// Whether the server that answered knows of a leader.
    pub known_leader: bool,
    /// The time since that server's last leader contact; zero on the leader.
    pub last_contact: Duration,
    /// The effective consistency mode. A stale read that would have been too old goes to the leader.
    pub mode: ReadMode,
    /// Whether the agent's cache served it.
    pub origin: CacheStatus,
    /// How a blocking query waited for it.
    pub query_backend: QueryBackend,
    /// Whether this agent overlaid its local check results, during an outage.
    pub has_own_verdicts: bool,
    /// See [`AnsweredFields::min_token_index`](super::AnsweredFields::min_token_index).
    pub min_token_index: muster_model::Index,
}

/// The value of `X-Consul-Query-Backend`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryBackend {
    /// A blocking query at a server.
    BlockingQuery,
    /// A subscription, where Consul would use streaming.
    Streaming,
}

/// The role of the agent's cache (`?cached`) in an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheStatus {
    /// The cache was not involved.
    Servers,
    /// A cache miss.
    Fetched,
    /// A cache hit.
    Held {
        /// How long ago a server last confirmed the entry; zero while the subscription is live.
        age: Duration,
    },
}

/// Selects one of the two gossip pools.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolKind {
    /// The agents of a datacenter.
    Lan,
    /// The servers of all datacenters.
    Wan,
}

/// Why a request failed. Consul clients match on these texts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// There was no leader within the hold timeout.
    #[error("No cluster leader")]
    NoLeader,
    /// This client agent knows no server.
    #[error("No known Consul servers")]
    NoServers,
    /// The datacenter is not known.
    #[error("No path to datacenter")]
    NoPathToDatacenter,
    /// The leader could not confirm that it leads.
    #[error("Not ready to serve consistent reads")]
    NotReady,
    /// The request may or may not have taken effect.
    #[error("{0}")]
    Unknown(String),
    /// The request was rejected, and a retry would be too.
    #[error("{0}")]
    Refused(String),
    /// Rejected with an explicit HTTP status.
    #[error("{0}")]
    Status(#[from] ApiError),
    /// The request had no effect, and a retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// This client agent's RPC rate limit was reached.
    #[error("{RPC_RATE_EXCEEDED}")]
    RateLimited,
    /// The request's token is invalid or lacks a permission.
    #[error("{0}")]
    Denied(Denial),
}

impl From<RequestError> for ApiError {
    fn from(error: RequestError) -> ApiError {
        let kind = match &error {
            RequestError::Status(error) => return error.clone(),
            RequestError::NoLeader
            | RequestError::NoServers
            | RequestError::NoPathToDatacenter
            | RequestError::NotReady
            | RequestError::Unavailable(_) => ErrorKind::Unavailable,
            RequestError::RateLimited => ErrorKind::RateLimited,
            RequestError::Unknown(_) => ErrorKind::UnknownOutcome,
            RequestError::Refused(_) => ErrorKind::Rejected,
            RequestError::Denied(denial) => denial.kind(),
        };

        ApiError::of_kind(kind, error.to_string())
    }
}

impl From<Refusal> for RequestError {
    fn from(refusal: Refusal) -> RequestError {
        match refusal {
            Refusal::NotLeader(_) | Refusal::NoLeader => RequestError::NoLeader,
            Refusal::NoServers => RequestError::NoServers,
            Refusal::NoPath => RequestError::NoPathToDatacenter,
            Refusal::Full(text) => RequestError::Unavailable(text),
            Refusal::RateLimited => RequestError::RateLimited,
            Refusal::Unknown(text) | Refusal::UnknownRemote(text) => RequestError::Unknown(text),
            Refusal::Refused(text) => RequestError::Refused(text),
            Refusal::Denied(denial) => RequestError::Denied(denial),
            Refusal::ServerRateLimited => ApiError::over_limit(429, refusal.to_string()).into(),
            Refusal::LeaderRateLimited => ApiError::over_limit(503, refusal.to_string()).into(),
            Refusal::ByConsul(status, _) => RequestError::Status(ApiError {
                status: Some(status)
                    .filter(|it| (300..600).contains(it))
                    .unwrap_or(500),
                text: refusal.to_string().into(),
                kind: Some(refusal.kind()),
            }),
            Refusal::AclDisabled
            | Refusal::NoSession(_)
            | Refusal::Overloaded(_)
            | Refusal::TooLarge(_) => ApiError::of_kind(refusal.kind(), refusal.to_string()).into(),
        }
    }
}

/// An archive that a server holds for a client agent to fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveOffer {
    pub id: u64,
    pub bytes: u64,
    /// The index of the last change that it contains.
    pub index: Index,
    pub known_leader: bool,
    pub last_contact: Duration,
}
