//! The limits and timeouts of RPC, and what happens when each is reached.

use super::PeerRole;
use arc_swap::ArcSwap;
use std::sync::Arc;
use std::time::Duration;

/// The default of [`RpcLimits::frame`]. Every request of a client agent must fit.
pub const FRAME_BYTES: usize = 8 << 20;

/// The default of [`RpcLimits::reply`].
pub const MAX_REPLY_BYTES: usize = 256 << 20;

/// A transfer below this many bytes per second is aborted. It is an eighth of the slowest supported link, which several
/// transfers may share.
pub(super) const MIN_RATE: usize = 16_000;

/// The time that `bytes` take at the minimum rate.
pub fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis((bytes / (MIN_RATE / 1_000)) as u64)
}

/// One agent's RPC limits. All agents should agree on [`frame`](RpcLimits::frame); the others are local.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RpcLimits {
    /// The maximum size of a request body. A larger call is not sent, and a larger frame closes the connection.
    pub frame: usize,
    /// If this is more than [`frame`](RpcLimits::frame), the maximum size of a request between two servers. It is sent
    /// in chunks, and only to a peer that reads them.
    pub long_request: usize,
    /// The maximum size of a reply body, which may list a whole prefix. A larger reply is replaced by an error, by
    /// its sender or by its receiver.
    pub reply: usize,
    /// Calls in flight to one peer. Further ones fail with [`Cause::QueueFull`](super::Cause::QueueFull).
    pub calls: usize,
    /// Bytes queued for one peer, beyond the one frame that is always allowed. Further calls are not sent.
    pub queue_bytes: usize,
    /// Concurrent requests per connection, without blocking queries. At the limit, reading pauses.
    pub in_flight: usize,
    /// Bytes of request bodies in flight per connection, beyond the one that is always allowed. At the limit, reading
    /// pauses.
    pub in_flight_bytes: usize,
    /// Blocking queries per connection: requests with a timeout above [`long_wait`](RpcLimits::long_wait). Further ones
    /// get [`Cause::Busy`](super::Cause::Busy).
    pub waiting: usize,
    /// The timeout from which a request counts as a blocking query. Those are counted separately, because they would
    /// apply backpressure to others for too long.
    pub long_wait: Duration,
    /// Further connections from the address get an error and are closed.
    pub connections_per_address: usize,
    /// The timeout from accepting a connection to its hello.
    pub handshake: Duration,
    /// The timeout from the first SYN to the peer's hello.
    pub dial: Duration,
    /// How long a peer that owes a reply may be silent before retryable calls go elsewhere. A server sends keepalives
    /// at a third of this, or at half while only blocking queries wait.
    pub unresponsive: Duration,
    /// After this much silence a client agent probes its server before it sends a write, whose outcome on a dead link
    /// would be unknown. A server does so after five times as much.
    pub unprobed: Duration,
    /// How long a peer that owes a reply may be silent before the connection is dropped. It outlasts packets held for 2
    /// s at a round trip of 500 ms. After a partition a new connection is faster than TCP's retransmission backoff.
    pub silence: Duration,
    /// How long a call that waits [while its peer is alive](super::CallTimeout::WhileAlive) may exceed its timeout. The
    /// peer may be forwarding it over a narrow link, and has its own timeouts.
    pub overtime: Duration,
    /// How long a client keeps an idle connection. The server waits twice as long, so that no call races with its
    /// close.
    pub idle: Duration,
    /// The connection is dropped if the peer accepts no written bytes for this long.
    pub stalled: Duration,
}

impl RpcLimits {
    /// The maximum size of a request from an agent with this role.
    pub(super) fn max_request(&self, caller: PeerRole) -> usize {
        match caller {
            PeerRole::Server => self.frame.max(self.long_request),
            PeerRole::Client => self.frame,
        }
    }
}

/// A listener's reloadable limits, shared between clones.
#[derive(Debug, Clone)]
pub struct ListenerLimits(Arc<ArcSwap<RpcLimits>>);

impl ListenerLimits {
    /// Applies `limits` to new connections.
    pub fn replace(&self, limits: RpcLimits) {
        self.0.store(Arc::new(limits));
    }

    pub(super) fn current(&self) -> Arc<RpcLimits> {
        self.0.load_full()
    }
}

impl From<RpcLimits> for ListenerLimits {
    fn from(limits: RpcLimits) -> ListenerLimits {
        ListenerLimits(Arc::new(ArcSwap::from_pointee(limits)))
    }
}

impl Default for RpcLimits {
    fn default() -> RpcLimits {
        RpcLimits {
            frame: FRAME_BYTES,
            long_request: 0,
            reply: MAX_REPLY_BYTES,
            calls: 270_000,
            queue_bytes: 32 << 20,
            in_flight: 1_024,
            in_flight_bytes: 32 << 20,
            waiting: 250_000,
            long_wait: Duration::from_secs(10),
            connections_per_address: 100,
            handshake: Duration::from_secs(5),
            dial: Duration::from_millis(2_600),
            unresponsive: Duration::from_secs(1),
            unprobed: Duration::from_secs(2),
            silence: Duration::from_millis(2_600),
            overtime: Duration::from_secs(600),
            idle: Duration::from_secs(120),
            stalled: Duration::from_secs(30),
        }
    }
}
