//! Listening sockets and their backlog.

use super::connection::{ConnectionId, SideOf};
use super::{Stream, flow};
use crate::runtime::udp::free_address;
use muster_runtime::TcpListener;
use sim_record::{Entry, HostId};
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::task::{Poll, Waker};

/// Limit of connections waiting to be accepted. Further SYNs are dropped, so the dialer retransmits them.
pub const BACKLOG: usize = 1024;

/// The kernel's state of a listening socket.
pub struct Listening {
    /// The number of the owning process.
    process: u64,
    /// Established, but not yet accepted.
    pub backlog: VecDeque<ConnectionId>,
    /// The accepting task.
    pub waiting: Option<Waker>,
}

/// A listening socket.
#[derive(Debug)]
pub struct Listener {
    host_id: HostId,
    process: u64,
    addr: SocketAddr,
}

impl Listener {
    /// Listens on the running task's host.
    pub fn bind(addr: SocketAddr) -> io::Result<Listener> {
        let host_id = crate::me();
        crate::with(|w| {
            let host = w.host(host_id);
            let process = host.process;
            let addr = free_address(host, addr, |host, addr| {
                host.listeners
                    .keys()
                    .any(|bound| crate::collide(*bound, addr))
            })?;
            host.listeners.insert(
                addr,
                Listening {
                    process,
                    backlog: VecDeque::new(),
                    waiting: None,
                },
            );
            w.record(
                host_id,
                Entry::plain("tcp.listen", u64::from(addr.port()), 0),
            );
            Ok(Listener {
                host_id,
                process,
                addr,
            })
        })
    }
}

impl TcpListener for Listener {
    type Stream = Stream;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }

    async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        std::future::poll_fn(|cx| {
            crate::with(|w| {
                w.host(self.host_id).take_descriptor()?;
                let Some(listening) = w.host(self.host_id).listeners.get_mut(&self.addr) else {
                    return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
                };
                let Some(id) = listening.backlog.pop_front() else {
                    let old = listening.waiting.replace(cx.waker().clone());
                    w.discard(old);
                    return Poll::Pending;
                };
                let stream =
                    Stream::new(w, id, SideOf::Acceptor).ok_or(io::ErrorKind::ConnectionAborted)?;
                w.record(self.host_id, Entry::plain("tcp.accept", id, 0));
                let peer = muster_runtime::TcpStream::peer_addr(&stream)?;
                Poll::Ready(Ok((stream, peer)))
            })
        })
        .await
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        crate::try_with(|w| {
            let listeners = &mut w.host(self.host_id).listeners;
            if listeners
                .get(&self.addr)
                .is_some_and(|listening| listening.process == self.process)
            {
                let Some(listening) = listeners.remove(&self.addr) else {
                    return;
                };
                w.discard(listening.waiting);
                for id in listening.backlog {
                    flow::close(w, id, SideOf::Acceptor);
                }
            }
        });
    }
}
