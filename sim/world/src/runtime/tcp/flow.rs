//! TCP data transfer: sending, retransmission, acknowledgement and reset.

use super::connection::{ConnectionId, Holder, Segment, SideOf, TcpConnection};
use crate::network::retransmission_delay;
use crate::{Event, FIRST_RETRANSMISSION, Host, Power, World};
use sim_record::fault::Traffic;
use sim_record::{Entry, HostId};
use std::collections::VecDeque;
use std::io;
use std::time::Duration;

/// Longest retransmission timeout, as Linux's TCP_RTO_MAX.
const MAX_BACKOFF: Duration = Duration::from_secs(120);
/// Up to this many losses of a segment are simply added to its latency. A longer series goes through [`retransmit`], so
/// that it ends with the fault.
const MAX_FORESEEN_LOSSES: usize = 3;
const RPC_PORT: u16 = 8300;
/// RPC and gossip. HTTP and DNS have no checksums of their own, so a corrupted message there would be no bug.
const PORTS_BETWEEN_AGENTS: [u16; 3] = [RPC_PORT, 8301, 8302];

/// Sends `segment` from one side. If it does not get through, [`retransmit`] resends it.
pub(super) fn send(w: &mut World, id: ConnectionId, from: SideOf, segment: Segment) {
    let Some(connection) = w.connections.find(id) else {
        return;
    };
    let (me, peer) = connection.way(from);
    if connection.side(from).backoff.is_none()
        && gets_through(w, id, me, peer)
        && !w.network.drops_size(me, peer, entry(id, &segment).len)
    {
        fly(w, id, from, segment);
    } else {
        stall(w, id, from, segment);
    }
}

/// Whether a segment of this connection gets from one of its hosts to the other now.
fn gets_through(w: &mut World, id: ConnectionId, from: HostId, to: HostId) -> bool {
    let (port, is_stalled) = w.connections.find(id).map_or((0, false), |connection| {
        let port = connection.side(SideOf::Acceptor).addr.port();
        (port, connection.is_stalled)
    });
    !is_stalled && w.reaches(from, to) && !w.network.blocks(from, to, Traffic::Port(port))
}

fn fly(w: &mut World, id: ConnectionId, from: SideOf, mut segment: Segment) {
    let now = w.now();
    let Some((me, peer)) = w.connections.find(id).map(|c| c.way(from)) else {
        return;
    };
    let now = w.network.departure(now, me, peer, entry(id, &segment).len);
    let latency = w.network_now().latency(me, peer);
    let losses = w.network.segment_losses(me, peer);
    let Some(connection) = w.connections.find(id) else {
        return;
    };

    let side = connection.side(from);
    // A reset may come from a kernel that has forgotten the connection, and so has no timer for it.
    if losses > MAX_FORESEEN_LOSSES && !matches!(segment, Segment::Reset) {
        side.losses_left = losses - 1;
        return stall(w, id, from, segment);
    }

    let arrival = now + latency + retransmission_delay(losses);
    side.latest_arrival = arrival.max(side.latest_arrival + 1);
    let (at, port) = (
        side.latest_arrival,
        connection.side(SideOf::Acceptor).addr.port(),
    );
    if let Segment::Content(bytes, _) = &mut segment {
        if PORTS_BETWEEN_AGENTS.contains(&port) {
            w.network.corrupt_segment(me, peer, bytes);
        }
        crate::timeline::message(w, (me, peer), port, bytes.len(), Some(at));
        if w.network.link(me, peer).is_some() {
            w.schedule(
                at + w.network.distance(peer, me),
                Event::Acknowledgement {
                    id,
                    side: from,
                    bytes: bytes.len(),
                },
            );
        }
    }
    w.schedule(
        at,
        Event::Segment {
            id,
            side: from.other(),
            segment,
        },
    );
}

/// `bytes` of a side are no longer in flight: its congestion window has room again.
pub(crate) fn widen(w: &mut World, id: ConnectionId, side: SideOf, bytes: usize) {
    let now = w.now();
    let Some((me, peer)) = w.connections.find(id).map(|c| c.way(side)) else {
        return;
    };
    let (Some(link), Some(connection)) = (w.network.link(me, peer), w.connections.find(id)) else {
        return;
    };
    let side = connection.side(side);
    side.congestion.acknowledged(now, &link, bytes);
    let writer = side.writer.take();
    w.wake_any(writer);
}

fn stall(w: &mut World, id: ConnectionId, from: SideOf, segment: Segment) {
    let Some(connection) = w.connections.find(id) else {
        return;
    };

    let side = connection.side(from);
    side.stalled.push_back(segment);

    if side.backoff.is_none() {
        side.backoff = Some(FIRST_RETRANSMISSION);
        w.schedule_after(
            FIRST_RETRANSMISSION,
            Event::Retransmission { id, side: from },
        );
    }
}

/// Retransmits stalled segments and acknowledgements, if the link is open by now.
pub(crate) fn retransmit(w: &mut World, id: ConnectionId, from: SideOf) {
    let Some(connection) = w.connections.find(id) else {
        return;
    };
    let (me, peer) = connection.way(from);
    let side = connection.side(from);
    let Some(backoff) = side.backoff.filter(|_| side.holder != Holder::Nobody) else {
        return;
    };
    let first_bytes = side.stalled.front().map_or(0, |first| entry(id, first).len);
    let is_lost = side.losses_left > 0 && w.network.is_lossy(me, peer);
    side.losses_left = if is_lost { side.losses_left - 1 } else { 0 };

    let open = !is_lost
        && gets_through(w, id, me, peer)
        && gets_through(w, id, peer, me)
        && !w.network.drops_size(me, peer, first_bytes);
    w.record(me, Entry::plain("tcp.retransmit", id, u64::from(open)));
    let Some(connection) = w.connections.find(id) else {
        return;
    };
    let side = connection.side(from);
    if !open {
        let longer = (backoff * 2).min(MAX_BACKOFF);
        side.backoff = Some(longer);
        w.schedule_after(longer, Event::Retransmission { id, side: from });
        return;
    }
    side.backoff = None;
    let stalled = std::mem::take(&mut side.stalled);
    side.outstanding -= std::mem::take(&mut side.unacknowledged);
    let writer = side.writer.take();

    w.wake_any(writer);
    for segment in stalled {
        send(w, id, from, segment);
    }
}

/// The reader has consumed `bytes`, which opens the sender's window once the ACK gets through.
pub(super) fn acknowledge(w: &mut World, id: ConnectionId, reader: SideOf, bytes: usize) {
    let sender = reader.other();
    let Some((me, peer)) = w.connections.find(id).map(|c| c.way(reader)) else {
        return;
    };
    let received = gets_through(w, id, me, peer);
    let Some(connection) = w.connections.find(id) else {
        return;
    };
    let side = connection.side(sender);
    if received {
        side.outstanding -= bytes + std::mem::take(&mut side.unacknowledged);
        let writer = side.writer.take();
        w.wake_any(writer);
        return;
    }
    side.unacknowledged += bytes;
    if side.backoff.is_none() {
        side.backoff = Some(FIRST_RETRANSMISSION);
        w.schedule_after(
            FIRST_RETRANSMISSION,
            Event::Retransmission { id, side: sender },
        );
    }
}

/// A segment arrives at `side`.
pub(crate) fn arrive(w: &mut World, id: ConnectionId, side: SideOf, segment: Segment) {
    let Some(connection) = w.connections.find(id) else {
        return;
    };
    let host_id = connection.side(side).host_id;
    if w.hosts
        .get(&host_id)
        .is_none_or(|host| host.power == Power::Off)
    {
        stall(w, id, side.other(), segment);
        return;
    }
    w.record(host_id, entry(id, &segment));
    let Some(connection) = w.connections.find(id) else {
        return;
    };
    let this = connection.side(side);
    match (this.holder, &segment) {
        (Holder::Process, Segment::Content(..)) if this.broken.is_some() => {
            refuse(w, id, side, segment)
        }
        (Holder::Process, Segment::End) if this.broken.is_some() => {}
        (Holder::Process, _) => take(w, id, side, segment),
        (Holder::Nobody, Segment::Content(..) | Segment::End)
        | (Holder::Kernel, Segment::Content(..)) => refuse(w, id, side, segment),
        (Holder::Kernel, Segment::End) | (Holder::Kernel | Holder::Nobody, Segment::Reset) => {}
    }
}

fn entry(id: ConnectionId, segment: &Segment) -> Entry {
    match segment {
        Segment::Content(bytes, digest) => Entry {
            kind: "tcp.arrive",
            numbers: [id, 0],
            len: bytes.len(),
            digest: *digest,
        },
        Segment::End => Entry::plain("tcp.end", id, 0),
        Segment::Reset => Entry::plain("tcp.reset", id, 0),
    }
}

fn take(w: &mut World, id: ConnectionId, side: SideOf, segment: Segment) {
    let Some(connection) = w.connections.find(id) else {
        return;
    };
    let this = connection.side(side);
    match segment {
        Segment::Content(bytes, _) => this.inbox.push_back(bytes),
        Segment::End => this.ended = true,
        Segment::Reset => {
            this.broken = Some(io::ErrorKind::ConnectionReset);
            this.stalled.clear();
            let writer = this.writer.take();
            w.wake_any(writer);
        }
    }
    let reader = w
        .connections
        .find(id)
        .and_then(|c| c.side(side).reader.take());
    w.wake_any(reader);
}

/// No socket accepts `segment`: the sender gets a reset, or retransmits until it does.
fn refuse(w: &mut World, id: ConnectionId, side: SideOf, segment: Segment) {
    let Some((me, peer)) = w.connections.find(id).map(|c| c.way(side)) else {
        return;
    };
    if gets_through(w, id, me, peer) {
        fly(w, id, side, Segment::Reset);
    } else {
        stall(w, id, side.other(), segment);
    }
}

/// A process closes its side: unread bytes reset the connection (RFC 2525 section 2.17), otherwise a FIN is sent.
pub(super) fn close(w: &mut World, id: ConnectionId, side: SideOf) {
    let Some(connection) = w.connections.find(id) else {
        return;
    };
    let this = connection.side(side);
    if this.holder != Holder::Process {
        return;
    }
    this.holder = Holder::Kernel;
    let (unread, finished, broken) = (!this.inbox.is_empty(), this.finished, this.broken.is_some());
    this.inbox = VecDeque::new();
    let (host_id, reader, writer) = (this.host_id, this.reader.take(), this.writer.take());
    w.discard(reader);
    w.discard(writer);
    w.record(host_id, Entry::plain("tcp.close", id, u64::from(unread)));
    if unread {
        send(w, id, side, Segment::Reset);
    } else if !finished && !broken {
        send(w, id, side, Segment::End);
    }
    forget_if_abandoned(w, id);
}

fn forget_if_abandoned(w: &mut World, id: ConnectionId) {
    if w.connections
        .find(id)
        .is_some_and(|c: &mut TcpConnection| c.is_abandoned())
    {
        w.connections.forget(id);
    }
}

/// Resets a host's connections. Unless `both_ends` is set, the peer finds out when it sends.
pub fn reset_all(w: &mut World, host_id: HostId, both_ends: bool) {
    for (id, side) in w.connections.held_by(host_id) {
        if w.connections
            .find(id)
            .is_some_and(|connection| connection.way(side) != (host_id, host_id))
        {
            take(w, id, side, Segment::Reset);
            if both_ends {
                take(w, id, side.other(), Segment::Reset);
            }
        }
    }
}

/// The process on `host_id` is gone; its kernel closes its sockets.
pub fn kill_process(w: &mut World, host_id: HostId) {
    let _ = forget_sockets(w.host(host_id));
    for (id, side) in w.connections.held_by(host_id) {
        close(w, id, side);
    }
}

/// The host has lost power: its kernel forgets all connections without notifying peers.
pub fn lose_power(w: &mut World, host_id: HostId) {
    let _ = forget_sockets(w.host(host_id));
    for (id, side) in w.connections.held_by(host_id) {
        if let Some(connection) = w.connections.find(id) {
            let this = connection.side(side);
            this.holder = Holder::Nobody;
            this.inbox.clear();
            this.stalled.clear();
            let (reader, writer) = (this.reader.take(), this.writer.take());
            w.discard(reader);
            w.discard(writer);
        }
        forget_if_abandoned(w, id);
    }
}

/// Unbinds all sockets of a host. Their wakers belong to a dead process.
fn forget_sockets(host: &mut Host) -> impl Sized {
    (
        std::mem::take(&mut host.mailboxes),
        std::mem::take(&mut host.listeners),
    )
}
