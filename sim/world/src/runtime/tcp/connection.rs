//! The kernels' state of a TCP connection.

use crate::Congestion;
use bytes::Bytes;
use sim_record::HostId;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::task::Waker;
use std::time::Duration;

/// Number of a connection, from 1 in the order they were made.
pub type ConnectionId = u64;

/// Bytes one side may have sent that the other has not read: send and receive buffer together. Beyond, a write waits.
pub const WINDOW: usize = 256 * 1024;

/// One of the two sides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SideOf {
    /// The end that connected.
    Dialer,
    /// The end that accepted.
    Acceptor,
}

impl SideOf {
    /// The other side.
    pub fn other(self) -> SideOf {
        match self {
            SideOf::Dialer => SideOf::Acceptor,
            SideOf::Acceptor => SideOf::Dialer,
        }
    }
}

/// A TCP segment.
#[derive(Debug, Clone)]
pub enum Segment {
    /// Content and its digest.
    Content(Bytes, u128),
    /// FIN.
    End,
    /// RST: the sender's kernel knows no such connection.
    Reset,
}

/// The owner of a side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    /// A process has it open.
    Process,
    /// The socket is closed, but the kernel still sends the remaining data.
    Kernel,
    /// The host lost power, so its kernel has forgotten it.
    Nobody,
}

/// One side of a connection.
#[derive(Debug)]
pub struct Side {
    /// The host of this side.
    pub host_id: HostId,
    /// The local address of this side.
    pub addr: SocketAddr,
    /// Whether a process, only the kernel or nobody holds this side.
    pub holder: Holder,
    /// The receive buffer: data that has arrived but is unread.
    pub inbox: VecDeque<Bytes>,
    /// The peer's FIN has arrived.
    pub ended: bool,
    /// The error that reads and writes return once the inbox is drained.
    pub broken: Option<io::ErrorKind>,
    /// The reading task.
    pub reader: Option<Waker>,
    /// The writing task, waiting for room.
    pub writer: Option<Waker>,
    /// This side has sent its FIN.
    pub finished: bool,
    /// Bytes sent that the other side has not read, as far as this side knows.
    pub outstanding: usize,
    /// Bytes the other side has read while its acknowledgements could not get through.
    pub unacknowledged: usize,
    /// Undelivered segments, to be retransmitted in order.
    pub stalled: VecDeque<Segment>,
    /// The present retransmission timeout; `None` when everything gets through.
    pub backoff: Option<Duration>,
    /// How many more retransmissions are lost, unless the link stops losing packets.
    pub losses_left: usize,
    /// Latest arrival of anything sent: a stream stays in order.
    pub latest_arrival: u64,
    /// The congestion window, which limits the bytes in flight over a link.
    pub congestion: Congestion,
}

impl Side {
    fn new(host_id: HostId, addr: SocketAddr) -> Side {
        Side {
            host_id,
            addr,
            holder: Holder::Process,
            inbox: VecDeque::new(),
            ended: false,
            broken: None,
            reader: None,
            writer: None,
            finished: false,
            outstanding: 0,
            unacknowledged: 0,
            stalled: VecDeque::new(),
            backoff: None,
            losses_left: 0,
            latest_arrival: 0,
            congestion: Congestion::default(),
        }
    }
}

/// Both sides of a TCP connection.
#[derive(Debug)]
pub struct TcpConnection {
    dialer: Side,
    acceptor: Side,
    /// Whether a fault drops all its segments.
    pub is_stalled: bool,
}

impl TcpConnection {
    /// One side.
    pub fn side(&mut self, side: SideOf) -> &mut Side {
        match side {
            SideOf::Dialer => &mut self.dialer,
            SideOf::Acceptor => &mut self.acceptor,
        }
    }

    /// The sending and the receiving host.
    pub fn way(&mut self, from: SideOf) -> (HostId, HostId) {
        (self.side(from).host_id, self.side(from.other()).host_id)
    }

    /// Whether no process holds it any more.
    pub fn is_abandoned(&self) -> bool {
        self.dialer.holder != Holder::Process && self.acceptor.holder != Holder::Process
    }
}

/// All connections.
#[derive(Debug, Default)]
pub struct Connections {
    all: BTreeMap<ConnectionId, TcpConnection>,
    made: u64,
}

impl Connections {
    /// Makes a connection between two addresses.
    pub fn open(
        &mut self,
        dialer: (HostId, SocketAddr),
        acceptor: (HostId, SocketAddr),
    ) -> ConnectionId {
        self.made += 1;
        let connection = TcpConnection {
            dialer: Side::new(dialer.0, dialer.1),
            acceptor: Side::new(acceptor.0, acceptor.1),
            is_stalled: false,
        };
        self.all.insert(self.made, connection);
        self.made
    }

    /// A connection, unless it is gone.
    pub fn find(&mut self, id: ConnectionId) -> Option<&mut TcpConnection> {
        self.all.get_mut(&id)
    }

    /// Forgets a connection.
    pub fn forget(&mut self, id: ConnectionId) -> Option<TcpConnection> {
        self.all.remove(&id)
    }

    /// Both sides of every connection that ends at `host_id` and is held by a process there.
    pub fn held_by(&mut self, host_id: HostId) -> Vec<(ConnectionId, SideOf)> {
        let mut held = Vec::new();
        for (id, connection) in &mut self.all {
            for side in [SideOf::Dialer, SideOf::Acceptor] {
                let this = connection.side(side);
                if this.host_id == host_id && this.holder == Holder::Process {
                    held.push((*id, side));
                }
            }
        }
        held
    }

    /// The connections that `host_id` has open, to or from `port`.
    pub fn on_port(&self, host_id: HostId, port: u16) -> Vec<ConnectionId> {
        let is_its = |side: &Side| side.host_id == host_id && side.holder == Holder::Process;
        let wanted = self.all.iter().filter(|(_, it)| {
            it.acceptor.addr.port() == port && (is_its(&it.dialer) || is_its(&it.acceptor))
        });
        wanted.map(|(id, _)| *id).collect()
    }

    /// Whether the kernel of `from` still retransmits data to `to`, on a connection that its process has closed.
    pub fn may_deliver_late(&self, from: HostId, to: HostId) -> bool {
        let is_content = |segment: &Segment| matches!(segment, Segment::Content(..));

        self.all.values().any(|it| {
            (it.dialer.host_id, it.acceptor.host_id) == (from, to)
                && it.dialer.holder == Holder::Kernel
                && it.dialer.stalled.iter().any(is_content)
        })
    }

    /// The hosts at both ends of the stalled connections.
    pub fn stalled_hosts(&self) -> impl Iterator<Item = HostId> {
        let stalled = self.all.values().filter(|it| it.is_stalled);
        stalled.flat_map(|it| [it.dialer.host_id, it.acceptor.host_id])
    }

    /// The number of connections.
    pub fn count(&self) -> usize {
        self.all.len()
    }
}
