//! Federation. Each datacenter is its own Raft cluster; their servers meet in the WAN pool and forward requests to each
//! other.
//!
//! To another datacenter a server acts like a client agent: it sends the same RPCs with the caller's token, and takes
//! no part in that datacenter's Raft. [`muster_logic::federation`] picks the server.

mod failover;
mod forward;
mod links;
mod primary;
mod replication;

pub(crate) use primary::{check_primary, primary_changed};

use crate::cluster::requests::Router;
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

    pub fn with<'a>(&'a self, router: &'a Router<R>) -> Federation<'a, R> {
        Federation {
            state: self,
            router,
        }
    }
}

/// Forwards requests to other datacenters and replicates ACLs from the primary. Local requests go to the router.
pub(crate) struct Federation<'a, R: Runtime> {
    state: &'a FederationState<R>,
    router: &'a Router<R>,
}

impl<'a, R: Runtime> Federation<'a, R> {
    pub fn links(&self) -> &'a DatacenterLinks<R> {
        &self.state.links
    }

    fn replication(&self) -> MutexGuard<'a, ReplicationProgress> {
        self.state.replication.lock().expect("no panic while held")
    }
}
