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

pub(crate) use links::DatacenterLinks;
pub(crate) use primary::{check_primary, primary_changed};
pub(crate) use replication::ReplicationProgress;
