//! Every bound of the calls between agents, and what happens at it.

use arc_swap::ArcSwap;
use std::sync::Arc;
use std::time::Duration;

/// The usual [`RpcLimits::frame`]. Whatever agents send each other has to fit.
pub const FRAME_BYTES: usize = 8 << 20;

/// Bytes a second below which a transfer is given up: an eighth of the slowest supported link, which several share.
pub(super) const MIN_RATE: usize = 16_000;

/// The longest that `bytes` take to transfer at the minimum rate.
pub fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis((bytes / (MIN_RATE / 1_000)) as u64)
}

/// Bounds of one side. Both sides of a cluster should agree on [`frame`](RpcLimits::frame); the others are each side's
/// own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RpcLimits {
    /// Longest body of a request in bytes. A longer call is not sent, and a longer frame closes the connection.
    pub frame: usize,
    /// Longest body of a reply in bytes: a reader may ask for everything below a prefix. A longer reply is refused in
    /// its stead.
    pub reply: usize,
    /// Calls of one peer without a reply yet. The next is not sent ([`Cause::QueueFull`](super::Cause::QueueFull)).
    pub calls: usize,
    /// Bytes that wait to be written to one peer, beyond the one frame always allowed. The next call is not sent.
    pub queue_bytes: usize,
    /// Requests of one connection being handled, those of long patience apart. No more is read until one is done.
    pub in_flight: usize,
    /// Bytes of bodies of one connection being handled, beyond the one always allowed. No more is read until one is
    /// done.
    pub in_flight_bytes: usize,
    /// Requests of one connection with more than [`long_wait`](RpcLimits::long_wait) of patience. The next is answered
    /// [`Cause::Busy`](super::Cause::Busy).
    pub waiting: usize,
    /// The patience from which a request is a wait: it would hold back-pressure on others for too long, so it is
    /// counted apart.
    pub long_wait: Duration,
    /// Connections from one address. The next is refused with a text and closed.
    pub connections_per_address: usize,
    /// From a connection's acceptance to its hello. Then it is closed.
    pub handshake: Duration,
    /// From the first SYN to the peer's hello. Then the dial has failed.
    pub dial: Duration,
    /// How long a peer may stay silent while it owes a reply, before calls that can go elsewhere do. A handling side
    /// says that it is alive at a third of this.
    pub unresponsive: Duration,
    /// A client agent probes a server that it has not heard for so long before it sends a write. The link may have been
    /// cut meanwhile, and the write's outcome would be unknown. Servers know from heartbeats that their leader is
    /// there.
    pub unprobed: Duration,
    /// The same, before the connection is dropped. It outlasts packets that are held for 2 s at a round trip of 500 ms.
    /// A stream that sat through a partition goes on only after TCP's long back-off: a new one is faster.
    pub silence: Duration,
    /// How long a call that waits [while its peer is alive](super::CallTimeout::WhileAlive) may outlast its timeout.
    /// The peer may be passing it on over a narrow link, and has deadlines of its own.
    pub overtime: Duration,
    /// How long a connection without calls is kept. The answering side waits twice as long, so that no call meets a
    /// closing door.
    pub idle: Duration,
    /// How long written bytes may stay unaccepted by a peer that reads nothing. Then the connection is dropped.
    pub stalled: Duration,
}

/// The bounds of a listener, which can be replaced while it serves. Clones are the same bounds.
#[derive(Debug, Clone)]
pub struct ListenerLimits(Arc<ArcSwap<RpcLimits>>);

impl ListenerLimits {
    /// Connections that come from now on have these.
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
            reply: 256 << 20,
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
