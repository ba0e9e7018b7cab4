//! Connecting: a SYN, retransmitted while there is no response.

use super::Stream;
use super::connection::{ConnectionId, SideOf};
use super::listener::BACKLOG;
use crate::impairments::HTTP_PORT;
use crate::runtime::kernel_wait::KernelWait;
use crate::{Power, World};
use sim_record::fault::Traffic;
use sim_record::{Entry, HostId};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// First wait for a response to a SYN; it doubles each time (RFC 6298 section 2).
const FIRST_WAIT: Duration = Duration::from_secs(1);

/// Longest wait: with it seven SYNs take 127 s, as Linux's tcp_syn_retries of 6.
const LAST_WAIT: Duration = Duration::from_secs(64);

/// How long ARP tries an unknown address before the dial fails.
const NEIGHBOUR_WAIT: Duration = Duration::from_secs(3);

/// How long a router takes to reject a SYN by ICMP, and what the dialer then sees.
const ROUTER_TIME: Duration = Duration::from_millis(1);
const UNREACHABLE: [io::ErrorKind; 2] = [
    io::ErrorKind::HostUnreachable,
    io::ErrorKind::NetworkUnreachable,
];

enum SynResult {
    Connection(ConnectionId),
    Refusal,
    Silence,
}

/// Connects from the running task's host. A living host without a listener refuses after a round trip; silence lasts
/// 127 s.
pub async fn connect(addr: SocketAddr) -> io::Result<Stream> {
    let me = crate::me();
    crate::with(|w| w.host(me).take_descriptor())?;
    let port = u64::from(addr.port());
    let known =
        HostId::behind(addr.ip(), me).filter(|to| crate::with(|w| w.hosts.contains_key(to)));
    let Some(to) = known else {
        KernelWait::after(NEIGHBOUR_WAIT).await;
        return Err(io::ErrorKind::HostUnreachable.into());
    };
    let ip = if addr.ip().is_loopback() && HostId::at(addr.ip()).is_none() {
        addr.ip()
    } else {
        me.ip()
    };
    let from = SocketAddr::new(ip, crate::with(|w| w.host(me).ephemeral_port()));
    let mut wait = FIRST_WAIT;
    loop {
        crate::record(Entry::plain("tcp.syn", u64::from(to.0), port));
        let there = crate::with(|w| {
            w.reaches(me, to)
                .then(|| w.network_now().segment_latency(me, to))
        });
        if there.is_none() && crate::with(|w| w.rejects_dials) {
            KernelWait::after(ROUTER_TIME).await;
            return Err(UNREACHABLE[usize::from(to.0) % UNREACHABLE.len()].into());
        }

        let mut met = SynResult::Silence;
        let mut spent = Duration::ZERO;
        if let Some(latency) = there {
            spent = Duration::from_nanos(latency);
            KernelWait::after(spent).await;
            met = crate::with(|w| knock(w, (me, from), (to, addr)));
        }
        match met {
            SynResult::Connection(id) => return established(id, me, to).await,
            SynResult::Refusal => {
                answer_time(to, me).await;
                crate::record(Entry::plain("tcp.refused", u64::from(to.0), port));
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            SynResult::Silence => KernelWait::after(wait.saturating_sub(spent)).await,
        }
        if wait == LAST_WAIT {
            crate::record(Entry::plain("tcp.syn-timeout", u64::from(to.0), port));
            return Err(io::ErrorKind::TimedOut.into());
        }
        wait *= 2;
    }
}

/// Handles a SYN at its destination. The handshake counts as complete if the response can get back.
fn knock(w: &mut World, dialer: (HostId, SocketAddr), acceptor: (HostId, SocketAddr)) -> SynResult {
    let (to, addr) = acceptor;
    let is_blocked = [Traffic::Syn, Traffic::Port(addr.port())]
        .iter()
        .any(|traffic| w.network.blocks(dialer.0, to, *traffic));
    if w.host(to).power == Power::Off || is_blocked || !w.reaches(to, dialer.0) {
        return SynResult::Silence;
    }

    let addr = if addr.port() == HTTP_PORT && w.host(to).forwards_http {
        SocketAddr::from((Ipv4Addr::LOCALHOST, HTTP_PORT))
    } else {
        addr
    };
    let listening = w
        .host(to)
        .listeners
        .iter_mut()
        .find(|(bound, _)| crate::takes(**bound, addr));
    let Some((bound, listening)) = listening else {
        return SynResult::Refusal;
    };
    if listening.backlog.len() >= BACKLOG {
        return SynResult::Silence;
    }
    let bound = *bound;
    let id = w.connections.open(dialer, acceptor);
    if let Some(listening) = w.host(to).listeners.get_mut(&bound) {
        listening.backlog.push_back(id);
        let waiting = listening.waiting.take();
        w.wake_any(waiting);
    }
    SynResult::Connection(id)
}

/// The dialer's side exists from here on: a dropped dial closes it.
async fn established(id: ConnectionId, me: HostId, to: HostId) -> io::Result<Stream> {
    let stream = crate::with(|w| Stream::new(w, id, SideOf::Dialer))
        .ok_or(io::ErrorKind::ConnectionReset)?;
    answer_time(to, me).await;
    crate::record(Entry::plain("tcp.connected", id, u64::from(to.0)));
    Ok(stream)
}

async fn answer_time(from: HostId, to: HostId) {
    let latency = crate::with(|w| w.network_now().latency(from, to));
    KernelWait::after(Duration::from_nanos(latency)).await;
}
