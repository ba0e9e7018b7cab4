//! The decisions of the sync. Sans-IO.
//!
//! A replica that holds the lock lists and watches three resources (`reflector`), maps them to rows (`mapping`,
//! `mirror`), and writes those that differ from the catalog's (`writer`). `machine` gets the lock, and orders the rest.

mod calls;
mod machine;
mod mapping;
mod mirror;
mod objects;
mod options;
mod outbox;
mod ownership;
mod queue;
mod read_timeout;
mod reflector;
mod rows;
mod tenure;
#[cfg(test)]
mod tests;
mod writer;

pub use machine::CatalogSync;
pub use mapping::instance_id;
pub use options::{NodePortAddress, SyncOptions};
pub use reflector::API_IDLE_TIMEOUT;
pub use rows::{ChangeKind, PlannedChange};

use muster_client::message::{HttpRequest, HttpResponse};
use std::time::Duration;

/// Ties a response to its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SyncRequestId(u64);

/// What happens to a replica. The responses to cancelled requests are ignored.
#[derive(Debug, Clone)]
pub enum SyncEvent {
    /// A part of the API server's response.
    Api(SyncRequestId, KubeResponse),
    /// The agent's response, or why there is none.
    Catalog(SyncRequestId, Result<HttpResponse, String>),
    /// A graceful shutdown begins.
    Stop,
}

/// A part of a response of the API server.
#[derive(Debug, Clone)]
pub enum KubeResponse {
    /// Its status is a success.
    Opened,
    /// More of its body.
    Chunk(Vec<u8>),
    /// The body is complete.
    Ended,
    /// At any point.
    Failed(KubeFailure),
}

/// Why a request to the API server has failed.
#[derive(Debug, Clone, Default)]
pub struct KubeFailure {
    /// The HTTP status, or the code of a watch's `ERROR` event.
    pub status: Option<u16>,
    /// For the log.
    pub reason: String,
    /// `Retry-After`.
    pub retry_after: Duration,
}

/// What the driver must do.
#[derive(Debug, PartialEq)]
pub enum SyncAction {
    /// Send a `GET` for this path and query to the API server.
    Api(SyncRequestId, String),
    /// Send this to the agent, with this timeout.
    Catalog(SyncRequestId, HttpRequest, Duration),
    /// Close the connection of a request.
    Cancel(SyncRequestId),
    /// Write a line to the log.
    Log(SyncNotice),
    /// Exit. It is the last action.
    End(SyncEnd),
}

/// A line of the log.
#[derive(Debug, PartialEq, Eq)]
pub enum SyncNotice {
    /// Nothing needs to be done.
    Progress(String),
    /// An operator may have to act.
    Problem(String),
}

/// Why a replica has ended.
#[derive(Debug, PartialEq)]
pub enum SyncEnd {
    /// It was told to. The rows stay.
    Stopped,
    /// A dry run is complete.
    Planned(Vec<PlannedChange>),
    /// It must not, or cannot, go on.
    Failed(SyncError),
}

/// What ends a sync.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SyncError {
    /// Both would delete each other's rows.
    #[error(
        "the node {node:?} belongs to the Kubernetes cluster {owner}, and this is the cluster {cluster}. Give each \
         cluster its own -consul-node-name. If this cluster replaces the other, add -take-over={owner}"
    )]
    OtherCluster {
        /// The node's name.
        node: String,
        /// The UID of its owner's namespace `kube-system`.
        owner: String,
        /// That of this cluster's.
        cluster: String,
    },
    /// Anti-entropy would delete the rows.
    #[error(
        "the node {0:?} has a node ID, as an agent's does, and that agent would remove the instances. Choose another \
         -consul-node-name"
    )]
    AgentNode(String),
    /// A dry run does not retry for ever.
    #[error("{0}")]
    Unavailable(String),
}
