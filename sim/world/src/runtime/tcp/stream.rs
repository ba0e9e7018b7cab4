//! A process's handle to one side of a connection.

use super::connection::{ConnectionId, Segment, Side, SideOf, WINDOW};
use super::flow;
use crate::World;
use crate::resources::SocketDescriptor;
use bytes::{Buf, Bytes};
use muster_runtime::TcpStream;
use sim_record::trace::digest;
use sim_record::{Entry, HostId};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const MAX_SEGMENT_BYTES: usize = 64 * 1024;
/// The segment size on a bandwidth-limited link, which connections share.
const LINK_SEGMENT: usize = 8 * 1024;

/// A connected stream. Dropping it closes the side.
#[derive(Debug)]
pub struct Stream {
    id: ConnectionId,
    side: SideOf,
    host_id: HostId,
    peer_host: HostId,
    local: SocketAddr,
    peer: SocketAddr,
    /// Whether the process has written anything.
    spoke: bool,
    descriptor: SocketDescriptor,
}

const AGENTS_PORT: u16 = 8300;

/// Whether `bytes` start with a TLS record type and major version (RFC 8446, section 5.1).
fn begins_record(bytes: &[u8]) -> bool {
    matches!(bytes, [0x14..=0x17] | [0x14..=0x17, 3, ..])
}

impl Stream {
    pub(super) fn new(w: &mut World, id: ConnectionId, side: SideOf) -> Option<Stream> {
        let connection = w.connections.find(id)?;
        let (host_id, local) = (connection.side(side).host_id, connection.side(side).addr);
        let peer = connection.side(side.other()).addr;
        let peer_host = connection.side(side.other()).host_id;

        let host = w.host(host_id);
        Some(Stream {
            descriptor: host.descriptors.open(host.process),
            id,
            side,
            host_id,
            peer_host,
            local,
            peer,
            spoke: false,
        })
    }

    fn with_side<T>(&self, w: &mut World, f: impl FnOnce(&mut Side) -> T) -> io::Result<T> {
        let connection = w
            .connections
            .find(self.id)
            .ok_or(io::ErrorKind::NotConnected)?;
        Ok(f(connection.side(self.side)))
    }

    fn read(
        &self,
        w: &mut World,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let max = w
            .network_now()
            .short_transfer(self.host_id, self.peer_host)
            .unwrap_or(usize::MAX)
            .min(buf.remaining());
        let taken = self.with_side(w, |side| {
            let mut taken = 0;
            while let Some(first) = side.inbox.front_mut().filter(|_| taken < max) {
                let n = first.len().min(max - taken);
                buf.put_slice(&first[..n]);
                first.advance(n);
                taken += n;
                if first.is_empty() {
                    side.inbox.pop_front();
                }
            }
            if taken > 0 || max == 0 || side.ended {
                return Poll::Ready(Ok(taken));
            }
            if let Some(kind) = side.broken {
                return Poll::Ready(Err(kind.into()));
            }
            side.reader = Some(cx.waker().clone());
            Poll::Pending
        })?;
        taken.map_ok(|taken| {
            w.record(
                self.host_id,
                Entry::plain("tcp.read", self.id, taken as u64),
            );
            if taken > 0 {
                flow::acknowledge(w, self.id, self.side, taken);
            }
        })
    }

    fn write(&self, w: &mut World, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let (now, link) = (w.now(), w.network.link(self.host_id, self.peer_host));
        let segment = if link.is_some() {
            LINK_SEGMENT
        } else {
            MAX_SEGMENT_BYTES
        };
        let max = w
            .network_now()
            .short_transfer(self.host_id, self.peer_host)
            .unwrap_or(segment)
            .min(bytes.len());
        let room = self.with_side(w, |side| {
            if let Some(kind) = side.broken {
                return Poll::Ready(Err(kind.into()));
            }
            if side.finished {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            let room = WINDOW.saturating_sub(side.outstanding).min(max);
            let room = link.map_or(room, |link| side.congestion.send(now, &link, room));
            if room == 0 && max > 0 {
                side.writer = Some(cx.waker().clone());
                return Poll::Pending;
            }
            side.outstanding += room;
            Poll::Ready(Ok(room))
        })?;
        room.map_ok(|room| {
            let content = Bytes::copy_from_slice(&bytes[..room]);
            let digest = digest(&content);
            w.record(
                self.host_id,
                Entry {
                    kind: "tcp.write",
                    numbers: [self.id, 0],
                    len: room,
                    digest,
                },
            );
            if room > 0 {
                flow::send(w, self.id, self.side, Segment::Content(content, digest));
            }
            room
        })
    }

    /// With TLS enabled, agents must send no plaintext.
    fn check_first_words(&mut self, w: &mut World, bytes: &[u8]) {
        let between_agents = [self.local.port(), self.peer.port()].contains(&AGENTS_PORT);
        if w.in_tls && between_agents && !self.spoke && !begins_record(bytes) {
            w.fail(
                "G9-never-in-clear",
                format!("{} sent plaintext to {}", self.host_id, self.peer),
            );
        }
        self.spoke = true;
    }

    fn finish(&self, w: &mut World) -> io::Result<()> {
        let first = self.with_side(w, |side| {
            !std::mem::replace(&mut side.finished, true) && side.broken.is_none()
        })?;
        if first {
            w.record(self.host_id, Entry::plain("tcp.finish", self.id, 0));
            flow::send(w, self.id, self.side, Segment::End);
        }
        Ok(())
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        crate::with(|w| self.read(w, cx, buf))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        crate::with(|w| {
            self.check_first_words(w, bytes);
            self.write(w, cx, bytes)
        })
    }

    /// A no-op: writes are sent at once, as with a socket.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(crate::with(|w| self.finish(w)))
    }
}

impl TcpStream for Stream {
    // A host has one executor.
    fn adopt(&mut self) {}

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.peer)
    }

    fn descriptor(&self) -> usize {
        self.descriptor.number
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        crate::try_with(|w| {
            w.host(self.host_id).descriptors.close(self.descriptor);
            flow::close(w, self.id, self.side)
        });
    }
}
