//! Several datacenters. Each is a cluster of its own; their servers meet in the WAN pool and pass requests to each
//! other.
//!
//! To another datacenter a server is a client agent: it makes the same calls, brings the token of whoever asked, and
//! has no part in that datacenter's Raft. [`crate::logic::federation`] decides which server it calls.

mod failover;
mod forward;
mod links;
mod primary;
mod replication;
mod requests;
mod wan_pool;

pub use failover::FailoverResult;
pub(super) use links::DatacenterLinks;
pub(super) use primary::{check_primary, primary_changed};
pub(super) use replication::ReplicationProgress;
pub(super) use requests::{FederationRequest, FederationResponse};
pub(super) use wan_pool::WanMemory;
