//! The Raft transport over [`muster_rpc`].

use super::{PeerCalls, PeerError};
use bytes::Bytes;
use muster_model::{Instant, NodeId};
use muster_rpc::{CallError, Method, RpcPool};
use muster_runtime::{Executor, Runtime};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Looks up a server's current address, which may be newer than the Raft configuration's.
pub type AddressBook = Arc<dyn Fn(NodeId) -> Option<SocketAddr> + Send + Sync>;

/// The transport to other servers, on its own connection pool.
///
/// Servers are identified by ID, not by address. If a whole cluster restarts with new addresses, the configuration
/// still has the old ones, and can be corrected only after an election.
pub struct RpcPeers<R: Runtime> {
    pool: RpcPool<R>,
    /// The pool that forwards requests. Raft itself gives a follower no reason to connect to its leader.
    forwarding: RpcPool<R>,
    address_book: AddressBook,
}

impl<R: Runtime> RpcPeers<R> {
    /// Uses a sibling of `pool`. Addresses come from `address_book`, or else from the Raft configuration.
    pub fn new(pool: RpcPool<R>, address_book: AddressBook) -> RpcPeers<R> {
        RpcPeers {
            pool: pool.sibling(Executor::Control),
            forwarding: pool,
            address_book,
        }
    }

    fn current_addr(&self, id: NodeId, known: SocketAddr) -> SocketAddr {
        (self.address_book)(id).unwrap_or(known)
    }
}

impl<R: Runtime> Clone for RpcPeers<R> {
    fn clone(&self) -> RpcPeers<R> {
        RpcPeers {
            pool: self.pool.clone(),
            forwarding: self.forwarding.clone(),
            address_book: self.address_book.clone(),
        }
    }
}

impl<R: Runtime> PeerCalls for RpcPeers<R> {
    async fn call(
        &self,
        to: NodeId,
        known: SocketAddr,
        method: Method,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        let addr = self.current_addr(to, known);
        let response = self.pool.call(addr, method, body, timeout).await;
        response.map_err(peer_error)
    }

    async fn call_in_order(
        &self,
        to: NodeId,
        known: SocketAddr,
        method: Method,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, PeerError> {
        let addr = self.current_addr(to, known);
        let response = self.pool.call_in_order(addr, method, body, timeout).await;
        response.map_err(peer_error)
    }

    fn connect(&self, id: NodeId, known: SocketAddr) {
        self.pool.connect(self.current_addr(id, known));
    }

    fn chunk_acknowledged(&self, id: NodeId, known: SocketAddr) -> Option<Instant> {
        self.pool
            .last_chunk_acknowledged(self.current_addr(id, known))
    }

    fn is_cut_off(&self, id: NodeId, known: SocketAddr) -> bool {
        self.pool.is_cut_off(self.current_addr(id, known))
    }

    fn is_leader_cut_off(&self, id: NodeId, known: SocketAddr) -> bool {
        self.forwarding.is_cut_off(self.current_addr(id, known))
    }

    fn urgent(&self) -> RpcPeers<R> {
        RpcPeers::new(self.forwarding.clone(), self.address_book.clone())
    }
}

fn peer_error(error: CallError) -> PeerError {
    match error {
        CallError::NotSent(_) => PeerError::Unreachable(error.to_string()),
        CallError::Unknown(_) => PeerError::Silent(error.to_string()),
        CallError::Refused(text) => PeerError::Refused(text),
    }
}
