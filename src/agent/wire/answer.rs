//! The result of a request, as every part of the agent passes it on.

use crate::agent::wire::Refusal;
use crate::api::ApiError;
use crate::logic::query::{Answer, ReadMode};
use crate::model::Index;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A query's answer and where it comes from.
#[derive(Debug, Clone, PartialEq)]
pub struct QueryAnswer {
    /// What was found.
    pub answer: Answer,
    /// Whether the server that answered knows of a leader.
    pub known_leader: bool,
    /// How long ago that server heard of the leader; zero on the leader.
    pub last_contact: Duration,
    /// How it was read: where a stale answer would have been too old, the leader was asked.
    pub mode: ReadMode,
    /// What the agent's own copy had to do with it.
    pub origin: CacheStatus,
    /// How the answer is kept current for those who wait for news.
    pub query_backend: QueryBackend,
    /// Whether this agent's own checks have changed the answer, in an outage.
    pub has_own_verdicts: bool,
}

/// How an answer is kept current (`X-Consul-Query-Backend`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryBackend {
    /// By a query that waits.
    BlockingQuery,
    /// By a subscription: where Consul streams, too.
    Streaming,
}

/// What an agent's own copy of the answer ([`ReadOptions::cached`]) had to do with an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheStatus {
    /// Nothing: the servers were asked.
    Servers,
    /// The copy could have answered, but had to be fetched first.
    Fetched,
    /// The copy answered.
    Held {
        /// How long nobody has vouched for it; zero while the servers keep it current.
        age: Duration,
    },
}

/// Which gossip pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolKind {
    /// The agents of a datacenter.
    Lan,
    /// The servers of all datacenters.
    Wan,
}

/// Why a request was not done. The texts are those clients of Consul look for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// Nobody led for as long as requests are held.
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
    /// The request was sent and no answer came: it may have taken effect or not. The text says so, beginning with
    /// `rpc error making call: `.
    #[error("{0}")]
    Unknown(String),
    /// Refused with this text, which also tells the status ([`ApiError::of_refusal`]).
    #[error("{0}")]
    Refused(String),
    /// Refused with a status of its own.
    #[error("{0}")]
    Status(#[from] ApiError),
}

impl From<RequestError> for ApiError {
    fn from(error: RequestError) -> ApiError {
        match error {
            RequestError::Status(error) => error,
            error @ (RequestError::NoLeader
            | RequestError::NoServers
            | RequestError::NoPathToDatacenter
            | RequestError::NotReady
            | RequestError::Unknown(_)
            | RequestError::Refused(_)) => ApiError::of_refusal(error.to_string()),
        }
    }
}

impl From<Refusal> for RequestError {
    fn from(refusal: Refusal) -> RequestError {
        match refusal {
            Refusal::NotLeader(_) | Refusal::NoLeader => RequestError::NoLeader,
            Refusal::NoServers => RequestError::NoServers,
            Refusal::NoPath => RequestError::NoPathToDatacenter,
            Refusal::Full(text) | Refusal::Unknown(text) | Refusal::Refused(text) => RequestError::Refused(text),
        }
    }
}

/// An archive that a server has ready for a client agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArchiveOffer {
    /// Its number.
    pub id: u64,
    /// Its length in bytes.
    pub bytes: u64,
    /// The last change in it.
    pub index: Index,
    /// Whether the server knows a leader.
    pub known_leader: bool,
    /// How long ago the server last heard from the leader.
    pub last_contact: Duration,
}
