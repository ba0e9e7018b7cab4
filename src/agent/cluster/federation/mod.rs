//! Federation. Each datacenter is its own Raft cluster; their servers meet in the WAN pool and forward requests to each
//! other.
//!
//! To another datacenter a server acts like a client agent: it sends the same RPCs with the caller's token, and takes
//! no part in that datacenter's Raft. [`muster_route::federation`] picks the server.

mod failover;
mod forward;
mod links;
mod primary;
mod replication;

pub use primary::check_primary;
pub use primary::primary_changed;

use crate::cluster::requests::{Router, router_part};
use links::DatacenterLinks;
use muster_rpc::RpcPool;
use muster_runtime::Runtime;
use replication::ReplicationProgress;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// The connections to other datacenters, and the progress of ACL replication.
pub(crate) struct FederationState<R: Runtime> {
    links: DatacenterLinks<R>,
    replication: Mutex<ReplicationProgress>,
}

impl<R: Runtime> FederationState<R> {
    pub fn new(pool: RpcPool<R>, hold_timeout: Duration) -> FederationState<R> {
        FederationState {
            links: DatacenterLinks::new(pool, hold_timeout),
            replication: Mutex::default(),
        }
    }
}

router_part! {
    /// Forwards requests to other datacenters, and replicates ACLs from the primary.
    Federation
}

impl<'a, R: Runtime> Federation<'a, R> {
    /// The routes to other datacenters.
    pub fn links(&self) -> &'a DatacenterLinks<R> {
        &self.router.federation.links
    }

    fn replication(&self) -> MutexGuard<'a, ReplicationProgress> {
        self.router
            .federation
            .replication
            .lock()
            .expect("no panic while held")
    }
}
