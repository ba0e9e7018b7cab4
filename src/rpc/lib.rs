//! Layer 4: RPC between agents. Concurrent calls are multiplexed as frames over one TCP connection per peer.
//!
//! This crate may use layer 0, `muster-runtime` and `muster-tls`, and knows nothing of what the calls mean.
//!
//! [`RpcPool`] is the client. It opens a connection on first use, shares it between all callers and closes it when it
//! is idle. [`serve`] is the server. One task per connection reads requests, drives their [`Handler`] futures and
//! writes the replies, so that replies which are ready together go out in one write. Neither side spawns a task per
//! call.
//!
//! Bodies are opaque bytes here; the module that owns a [`Method`] defines them. The wire format is in `frame.rs`, and
//! the handshake in [`Hello`].

mod backpressure;
mod checksum;
mod conn;
mod counters;
mod enrollment;
mod error;
mod frame;
mod guard;
mod hello;
mod limits;
mod parts;
mod pool;
mod queue;
mod round_trips;
mod serve;
mod serving;
mod source;
#[cfg(any(test, feature = "contract-suite"))]
pub mod suite;
#[cfg(test)]
mod tests;
mod tls_record;
mod wire;

pub use backpressure::room_for_reply;
pub use counters::{CounterValues, Counters};
pub use enrollment::enroll;
pub use enrollment::enroll_from;
pub use error::{CallError, Cause};
pub use frame::{Frame, FrameError, FrameKind, read_frame};
pub use guard::{ClusterGuard, ClusterMark, NodeClaim};
pub use hello::{Hello, PeerRole};
pub use limits::{FRAME_BYTES, ListenerLimits, MAX_REPLY_BYTES, RpcLimits, transfer_time};
pub use pool::{CallTimeout, RpcPool};
pub use serve::serve;
pub use serve::serve_guarded;
pub use source::SourceAddress;

use bytes::Bytes;
use muster_runtime::{Executor, watch};
use muster_tls::PublicPoint;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};

/// An RPC's method number, assigned by the module that owns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Method(pub u16);

/// The sender of an RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    /// The remote address of its connection.
    pub address: SocketAddr,
    /// Its role. With `verify_server_hostname`, its certificate proves it.
    pub role: PeerRole,
}

/// The status that a server announces to its RPC clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerStatus {
    /// It can serve their requests.
    Serving,
    /// It has no contact with a leader. Another server may have.
    CutOff,
    /// Graceful shutdown: [`serve`] tells each client which calls were started, closes the connections and returns.
    Closing,
}

/// Handles incoming RPCs.
pub trait Handler: Clone + Send + Sync + 'static {
    /// Handles one RPC. `Err` reaches the caller as [`CallError::Refused`].
    ///
    /// The connection's task drives the future between its reads and writes. Computing for more than about 1 ms between
    /// awaits delays that peer's other calls, so spawn such work. The future is dropped on cancellation, timeout or
    /// connection loss, so also spawn work that must complete.
    fn handle(
        &self,
        caller: Caller,
        method: Method,
        body: Bytes,
    ) -> impl Future<Output = Result<Bytes, String>> + Send;

    /// Handles the request of an agent that has proved only that it holds `key`. Default: refuses it.
    fn enroll(
        &self,
        peer: SocketAddr,
        key: PublicPoint,
        body: Bytes,
    ) -> impl Future<Output = Result<Bytes, String>> + Send {
        drop((peer, key, body));
        std::future::ready(Err("this server issues no certificates".to_owned()))
    }

    /// Where a server's connection is served if its first request has `method`. Default: with all others.
    fn executor_of(&self, _method: Method) -> Executor {
        Executor::Main
    }

    /// Whether a server is known at `address`, so that its handshakes must not wait behind requests. Default: no.
    fn has_server_at(&self, _address: IpAddr) -> bool {
        false
    }

    /// Refuses a connection from `source`, where no certificate will identify the caller. Default: allows all.
    fn check_source(&self, _source: IpAddr) -> Result<(), String> {
        Ok(())
    }

    /// Watches this server's status. Default: always serving.
    fn status(&self) -> watch::Receiver<ServerStatus> {
        watch::channel(ServerStatus::Serving).1
    }
}
