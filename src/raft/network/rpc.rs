//! Other servers by way of [`crate::rpc`].

use super::{PeerCalls, PeerError};
use crate::model::NodeId;
use crate::rpc::{CallError, Method, RpcPool};
use crate::runtime::Runtime;
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Where a server is now, if that is known better than from the configuration.
pub type AddressBook = Arc<dyn Fn(NodeId) -> Option<SocketAddr> + Send + Sync>;

/// The way to other servers over a pool of connections of its own.
///
/// A server is its id and not its address: when all of a cluster come back with new addresses, the configuration still
/// has the old ones, and to correct it they must first elect.
pub struct RpcPeers<R: Runtime> {
    pool: RpcPool<R>,
    address_book: AddressBook,
}

impl<R: Runtime> RpcPeers<R> {
    /// Calls through a sibling of `pool`, each server where `address_book` finds it, else where the configuration says.
    pub fn new(pool: RpcPool<R>, address_book: AddressBook) -> RpcPeers<R> {
        RpcPeers { pool: pool.sibling(), address_book }
    }
}

impl<R: Runtime> Clone for RpcPeers<R> {
    fn clone(&self) -> RpcPeers<R> {
        RpcPeers { pool: self.pool.clone(), address_book: self.address_book.clone() }
    }
}

impl<R: Runtime> PeerCalls for RpcPeers<R> {
    async fn call(&self, to: NodeId, known: SocketAddr, method: Method, body: Bytes, timeout: Duration) -> Result<Bytes, PeerError> {
        let addr = (self.address_book)(to).unwrap_or(known);
        self.pool.call(addr, method, body, timeout).await.map_err(|error| match error {
            CallError::NotSent(_) => PeerError::Unreachable(error.to_string()),
            CallError::Unknown(_) => PeerError::Silent(error.to_string()),
            CallError::Refused(text) => PeerError::Refused(text),
        })
    }

    fn connect(&self, id: NodeId, known: SocketAddr) {
        self.pool.connect((self.address_book)(id).unwrap_or(known));
    }

    fn urgent(&self) -> RpcPeers<R> {
        RpcPeers::new(self.pool.clone(), self.address_book.clone())
    }
}
