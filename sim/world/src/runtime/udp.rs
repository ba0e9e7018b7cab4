//! UDP: a datagram may silently be lost, duplicated, delayed or reordered.

use crate::resources::SocketDescriptor;
use crate::runtime::packet_size;
use crate::{Event, Host, World};
use bytes::Bytes;
use muster_gossip::is_sealed;
use muster_runtime::UdpSocket;
use sim_record::judgements::judged;
use sim_record::trace::digest;
use sim_record::{Entry, HostId};
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::task::{Poll, Waker};

/// Longest content of a datagram (RFC 768, with IPv4's 20 and UDP's 8 bytes of header).
const MAX_DATAGRAM_BYTES: usize = 65_507;

/// Bytes a socket holds unread, as Linux's `net.core.rmem_default`. Beyond, datagrams are dropped.
const MAILBOX_BYTES: usize = 212_992;

/// The buffer space that a datagram takes beyond its payload.
const OVERHEAD: usize = 512;

const GOSSIP_PORTS: [u16; 2] = [8301, 8302];

/// EMSGSIZE.
const MESSAGE_TOO_LONG: i32 = 90;

/// The kernel's state of a bound UDP socket.
pub struct Mailbox {
    process: u64,
    unread: VecDeque<(Bytes, SocketAddr)>,
    held: usize,
    /// The only peer that it receives from, if it is connected.
    peer: Option<SocketAddr>,
    /// Whether a port-unreachable has arrived from its peer.
    is_refused: bool,
    reader: Option<Waker>,
}

/// A bound UDP socket.
#[derive(Debug)]
pub struct Socket {
    host_id: HostId,
    process: u64,
    addr: SocketAddr,
    descriptor: SocketDescriptor,
}

/// Binds a socket of the running task's host.
pub fn bind(addr: SocketAddr) -> io::Result<Socket> {
    let host_id = crate::me();
    crate::with(|w| {
        let host = w.host(host_id);
        let process = host.process;
        let addr = free_address(host, addr, |host, addr| {
            host.mailboxes
                .keys()
                .any(|bound| super::collide(*bound, addr))
        })?;
        host.mailboxes.insert(
            addr,
            Mailbox {
                process,
                unread: VecDeque::new(),
                held: 0,
                peer: None,
                is_refused: false,
                reader: None,
            },
        );
        w.record(host_id, Entry::plain("udp.bind", u64::from(addr.port()), 0));
        Ok(Socket {
            descriptor: w.host(host_id).descriptors.open(process),
            host_id,
            process,
            addr,
        })
    })
}

/// `addr` with a port, if a socket of `host` can be bound there.
pub(super) fn free_address(
    host: &mut Host,
    mut addr: SocketAddr,
    taken: impl Fn(&Host, SocketAddr) -> bool,
) -> io::Result<SocketAddr> {
    if !host.owns(addr.ip()) {
        return Err(io::ErrorKind::AddrNotAvailable.into());
    }
    if addr.port() != 0 {
        return if taken(host, addr) {
            Err(io::ErrorKind::AddrInUse.into())
        } else {
            Ok(addr)
        };
    }
    for _ in 0..u16::MAX {
        addr.set_port(host.ephemeral_port());
        if !taken(host, addr) {
            return Ok(addr);
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

impl UdpSocket for Socket {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }

    fn descriptor(&self) -> usize {
        self.descriptor.number
    }

    async fn connect(&self, peer: SocketAddr) -> io::Result<()> {
        crate::with(|w| {
            let mailbox = w
                .host(self.host_id)
                .mailboxes
                .get_mut(&self.addr)
                .ok_or(io::ErrorKind::NotConnected)?;
            mailbox.peer = Some(peer);
            Ok(())
        })
    }

    async fn send_to(&self, bytes: &[u8], to: SocketAddr) -> io::Result<()> {
        if bytes.len() > MAX_DATAGRAM_BYTES {
            return Err(io::Error::from_raw_os_error(MESSAGE_TOO_LONG));
        }
        crate::with(|w| {
            let is_gossip = GOSSIP_PORTS.contains(&to.port());
            judged("G9-never-in-clear", usize::from(is_gossip && w.encrypted));
            judged(packet_size::ID, usize::from(is_gossip));

            if is_gossip && w.encrypted && !is_sealed(bytes) {
                w.fail(
                    "G9-never-in-clear",
                    format!("{} sent plaintext to {to}", self.host_id),
                );
            }
            if is_gossip && let Some(message) = packet_size::violation(bytes.len()) {
                w.fail(packet_size::ID, format!("{} {message}", self.host_id));
            }
            self.send(w, bytes, to);
        });
        Ok(())
    }

    async fn recv_from(&self, buf: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let (content, from) = std::future::poll_fn(|cx| {
            crate::with(|w| {
                let Some(mailbox) = w.host(self.host_id).mailboxes.get_mut(&self.addr) else {
                    return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
                };
                if std::mem::take(&mut mailbox.is_refused) {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionRefused.into()));
                }
                let Some(datagram) = mailbox.unread.pop_front() else {
                    let old = mailbox.reader.replace(cx.waker().clone());
                    w.discard(old);
                    return Poll::Pending;
                };
                mailbox.held -= datagram.0.len() + OVERHEAD;
                Poll::Ready(Ok::<_, io::Error>(datagram))
            })
        })
        .await?;
        let n = content.len().min(buf.len());
        buf[..n].copy_from_slice(&content[..n]);
        Ok((n, from))
    }
}

impl Socket {
    fn send(&self, w: &mut World, bytes: &[u8], addr: SocketAddr) {
        let Some(to) = HostId::behind(addr.ip(), self.host_id) else {
            return;
        };
        w.record(
            self.host_id,
            Entry::with("udp.send", u64::from(to.0), u64::from(addr.port()), bytes),
        );
        let now = w.now();
        let flight = w
            .network
            .queue(now, self.host_id, to, bytes.len())
            .filter(|_| !w.network.drops_size(self.host_id, to, bytes.len()))
            .map(|leaves| w.network_now().fly(leaves, self.host_id, to))
            .unwrap_or_default();
        crate::timeline::message(
            w,
            (self.host_id, to),
            addr.port(),
            bytes.len(),
            flight.arrivals.first().copied(),
        );
        if flight.arrivals.is_empty() {
            w.record(
                self.host_id,
                Entry::plain("udp.lost", u64::from(to.0), u64::from(addr.port())),
            );
            return;
        }
        let mut content = bytes.to_vec();
        // DNS has no checksum of its own, so a corrupted response would be no bug.
        if GOSSIP_PORTS.contains(&addr.port()) {
            w.network_now().corrupt(self.host_id, to, &mut content);
        }
        let content = Bytes::from(content);
        let ip = if addr.ip().is_loopback() && HostId::at(addr.ip()).is_none() {
            addr.ip()
        } else {
            self.host_id.ip()
        };
        let from = SocketAddr::new(
            if self.addr.ip().is_unspecified() {
                ip
            } else {
                self.addr.ip()
            },
            self.addr.port(),
        );
        for at in flight.arrivals {
            w.schedule(
                at,
                Event::Datagram {
                    to,
                    addr,
                    from,
                    content: content.clone(),
                },
            );
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        crate::try_with(|w| {
            w.host(self.host_id).descriptors.close(self.descriptor);

            let mailboxes = &mut w.host(self.host_id).mailboxes;
            if mailboxes
                .get(&self.addr)
                .is_some_and(|mailbox| mailbox.process == self.process)
            {
                let mailbox = mailboxes.remove(&self.addr);
                w.discard(mailbox.and_then(|mailbox| mailbox.reader));
            }
        });
    }
}

/// Delivers a datagram to the socket bound at `addr`, if there is one with space.
pub(crate) fn arrive(
    w: &mut World,
    to: HostId,
    addr: SocketAddr,
    from: SocketAddr,
    content: Bytes,
) {
    let entry = Entry {
        kind: "udp.arrive",
        numbers: [u64::from(addr.port()), 0],
        len: content.len(),
        digest: digest(&content),
    };
    let refused = Entry {
        kind: "udp.refused",
        ..entry
    };
    let Some(host) = w
        .hosts
        .get_mut(&to)
        .filter(|host| host.power == crate::Power::On)
    else {
        return;
    };
    let hears = |mailbox: &Mailbox| mailbox.peer.is_none_or(|peer| peer == from);
    let found = host
        .mailboxes
        .iter_mut()
        .find(|(bound, mailbox)| super::takes(**bound, addr) && hears(mailbox))
        .map(|(_, mailbox)| mailbox);
    let is_open = found.is_some();
    let Some(mailbox) = found.filter(|mailbox| mailbox.held < MAILBOX_BYTES) else {
        w.record(to, refused);
        if !is_open {
            refuse(w, to, addr, from);
        }
        return;
    };
    mailbox.held += content.len() + OVERHEAD;
    mailbox.unread.push_back((content, from));
    let reader = mailbox.reader.take();
    w.record(to, entry);
    w.wake_any(reader);
}

/// Sends a port-unreachable from host `by`. As on Linux, only a connected socket gets the error.
fn refuse(w: &mut World, by: HostId, addr: SocketAddr, from: SocketAddr) {
    let Some(to) = HostId::behind(from.ip(), by) else {
        return;
    };
    let is_heard = w
        .hosts
        .get_mut(&to)
        .is_some_and(|host| connected(host, from, addr).is_some());
    if !is_heard {
        return;
    }
    let now = w.now();
    for at in w.network_now().fly(now, by, to).arrivals {
        w.schedule(
            at,
            Event::Refusal {
                to,
                addr: from,
                peer: addr,
            },
        );
    }
}

/// Delivers a port-unreachable for what `addr` sent to `peer`.
pub(crate) fn refusal(w: &mut World, to: HostId, addr: SocketAddr, peer: SocketAddr) {
    let Some(mailbox) = w
        .hosts
        .get_mut(&to)
        .and_then(|host| connected(host, addr, peer))
    else {
        return;
    };
    mailbox.is_refused = true;
    let reader = mailbox.reader.take();
    w.record(
        to,
        Entry::plain(
            "udp.unreachable",
            u64::from(addr.port()),
            u64::from(peer.port()),
        ),
    );
    w.wake_any(reader);
}

/// The socket at `addr` if it is connected to `peer`.
fn connected(host: &mut Host, addr: SocketAddr, peer: SocketAddr) -> Option<&mut Mailbox> {
    let mut mailboxes = host
        .mailboxes
        .iter_mut()
        .filter(|(bound, mailbox)| super::takes(**bound, addr) && mailbox.peer == Some(peer));
    mailboxes.next().map(|(_, mailbox)| mailbox)
}
