//! Connects the real host and the simulated ones: each agent's HTTP and DNS ports, and the targets of its checks.
//!
//! The real sockets belong to tasks of the agent's own process. So they close when it dies, and hang while it is
//! frozen.

use super::framing::MAX_HEAD_BYTES;
use super::reactor::{Readiness, RealSocket};
use super::tap::{HttpTap, QueryReplay, TapLink};
use crate::harness::dns::DNS;
use crate::harness::real_agent::HTTP;
use crate::harness::script::until;
use mio::net::{TcpListener, TcpStream, UdpSocket};
use muster_model::Probe;
use muster_runtime::tokio::sys::system;
use muster_runtime::{Runtime, TcpListener as _, UdpSocket as _, timeout};
use rustix::net::{AddressFamily, SocketType, sockopt};
use sim_record::HostId;
use sim_world::runtime::{KernelWait, Sim, tcp, udp};
use sim_world::{self as world, RealDial};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::sync::Semaphore;

/// With fixed ports, an agent's DNS port is this far above its HTTP port.
pub(crate) const DNS_PORT_OFFSET: u16 = 100;
/// The ports at which the address of a simulated host means its agent, and not the real host.
const AGENT_PORTS: [u16; 5] = [8300, 8301, 8302, HTTP, DNS];
const START_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The pause after `accept` has failed, as it does without file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Further datagrams are dropped, as by a full socket buffer.
const MAX_DNS_QUERIES: usize = 1_024;
const DNS_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_DATAGRAM_BYTES: usize = 65_535;
/// So many free TCP ports are tried, to find one that is also free for UDP.
const PORT_ATTEMPTS: usize = 8;
/// The port of a dead agent refuses connections for this long, and then drops requests for as long.
const STAND_IN_PERIOD: Duration = Duration::from_secs(1);
/// So much of a request is read before it is dropped.
const STAND_IN_BYTES: usize = 16 << 10;

/// An agent's real addresses.
#[derive(Debug)]
pub(crate) struct AgentPorts {
    pub http: SocketAddr,
    pub dns: SocketAddr,
    /// The DNS queries over UDP, and the connections over TCP.
    dns_queries: AtomicU64,
    /// Locked while the agent or its stand-in listens.
    bound: tokio::sync::Mutex<()>,
    /// Locked while the agent listens.
    open: tokio::sync::Mutex<()>,
    /// Bound, but not listening. While the agent is dead they refuse connections, and keep the ports from other
    /// programs.
    _reserved: [OwnedFd; 2],
}

impl AgentPorts {
    /// Reserves `http_port` and its DNS port, or else any two.
    pub(super) fn reserve(http_port: Option<u16>) -> Result<AgentPorts, String> {
        let describe = |port, error| format!("cannot listen on 127.0.0.1:{port}: {error}");
        let port = http_port.unwrap_or(0);
        let (http, http_socket) = reserve_port(port).map_err(|error| describe(port, error))?;

        let port = http_port.map_or(0, |port| port + DNS_PORT_OFFSET);
        let reserve_both = || {
            let (addr, socket) = reserve_port(port)?;
            UdpSocket::bind(addr).map(|_| (addr, socket))
        };
        let found =
            (1..PORT_ATTEMPTS).fold(reserve_both(), |found, _| found.or_else(|_| reserve_both()));
        let (dns, dns_socket) = found.map_err(|error| describe(port, error))?;

        Ok(AgentPorts {
            http,
            dns,
            dns_queries: AtomicU64::new(0),
            bound: Default::default(),
            open: Default::default(),
            _reserved: [http_socket, dns_socket],
        })
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.try_lock().is_err()
    }

    pub(super) fn dns_queries(&self) -> u64 {
        self.dns_queries.load(Ordering::Relaxed)
    }
}

fn reserve_port(port: u16) -> io::Result<(SocketAddr, OwnedFd)> {
    let socket = system().socket(AddressFamily::INET, SocketType::STREAM)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    rustix::net::bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?;

    let addr = SocketAddr::try_from(rustix::net::getsockname(&socket)?)?;
    Ok((addr, socket))
}

/// Serves the ports of the agent on `host`, for as long as its process lives. It returns only if one cannot be bound.
pub(super) async fn serve(host: HostId, ports: &AgentPorts, taps: TapLink) -> io::Result<()> {
    until(START_TIMEOUT, || has_started(host)).await;

    // The task of the previous process may not have been dropped yet.
    let _bound = ports.bound.lock().await;
    let _open = ports.open.lock().await;
    let http = RealSocket::new(TcpListener::bind(ports.http)?)?;
    let dns_tcp = RealSocket::new(TcpListener::bind(ports.dns)?)?;
    let dns_udp = RealSocket::new(UdpSocket::bind(ports.dns)?)?;

    let count_query = || _ = ports.dns_queries.fetch_add(1, Ordering::Relaxed);
    let relay_dns = |mut real: RealSocket<TcpStream>| {
        count_query();
        async move {
            let mut simulated = tcp::connect(host.addr(DNS)).await?;
            copy_bidirectional(&mut real, &mut simulated)
                .await
                .map(drop)
        }
    };
    tokio::join!(
        biased;
        accept(&http, |real| relay_http(HttpTap::new(real, host, taps.clone()), host.addr(HTTP))),
        accept(&dns_tcp, relay_dns),
        relay_datagrams(Arc::new(dns_udp), host.addr(DNS), count_query),
    );
    Ok(())
}

fn has_started(host: HostId) -> bool {
    world::with(|w| w.host(host).has_started)
}

/// Shows how often a copy retries while its agent is dead, forever.
///
/// Only root can count refused connections. So every other second the HTTP port accepts them instead, and closes each
/// after its request, as a dying agent would.
pub(super) async fn stand_in(
    host: HostId,
    ports: &AgentPorts,
    taps: &TapLink,
    has_copy: impl Fn() -> bool,
) {
    let is_needed = || !has_started(host) && has_copy();

    loop {
        until(START_TIMEOUT, is_needed).await;
        KernelWait::after(STAND_IN_PERIOD).await;

        if is_needed()
            && let Ok(_bound) = ports.bound.try_lock()
            && let Ok(listener) = TcpListener::bind(ports.http).and_then(RealSocket::new)
        {
            tokio::select! {
                biased;
                _ = until(STAND_IN_PERIOD, || !is_needed()) => {}
                _ = drop_requests(host, &listener, taps) => {}
            }
        }
    }
}

async fn drop_requests(
    host: HostId,
    listener: &RealSocket<TcpListener>,
    taps: &TapLink,
) -> io::Result<()> {
    loop {
        let (stream, _) = listener
            .when(Readiness::Readable, TcpListener::accept)
            .await?;
        let mut tap = HttpTap::new(RealSocket::new(stream)?, host, taps.clone());

        drop(Sim::spawn(async move {
            let mut request = vec![0; STAND_IN_BYTES];
            timeout::<Sim, _>(STAND_IN_PERIOD, tap.read(&mut request))
                .await
                .is_ok()
        }));
    }
}

async fn accept<F>(listener: &RealSocket<TcpListener>, relay: impl Fn(RealSocket<TcpStream>) -> F)
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let accept = |listener: &TcpListener| {
        let (stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        RealSocket::new(stream)
    };

    loop {
        let Ok(real) = listener.when(Readiness::Readable, accept).await else {
            KernelWait::after(ACCEPT_BACKOFF).await;
            continue;
        };

        drop(Sim::spawn(relay(real)));
    }
}

async fn relay_http(mut tap: HttpTap<RealSocket<TcpStream>>, to: SocketAddr) -> io::Result<()> {
    let mut simulated = tcp::connect(to).await?;

    loop {
        let copied = copy_bidirectional(&mut tap, &mut simulated).await;
        let Some(QueryReplay { head, shift }) = tap.take_replay() else {
            return copied.map(drop);
        };

        simulated = tcp::connect(to).await?;
        simulated.write_all(&head).await?;
        let head = read_head(&mut simulated).await?;
        tap.write_all(shift.apply(&head).as_bytes()).await?;
    }
}

/// Reads a response's head, and no byte of its body.
async fn read_head(stream: &mut tcp::Stream) -> io::Result<String> {
    let mut head = Vec::new();

    while !head.ends_with(b"\r\n\r\n") {
        if head.len() == MAX_HEAD_BYTES {
            return Err(io::ErrorKind::InvalidData.into());
        }
        head.push(stream.read_u8().await?);
    }
    String::from_utf8(head).map_err(io::Error::other)
}

async fn relay_datagrams(real: Arc<RealSocket<UdpSocket>>, to: SocketAddr, count_query: impl Fn()) {
    let permits = Arc::new(Semaphore::new(MAX_DNS_QUERIES));
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];

    loop {
        let received = real
            .when(Readiness::Readable, |socket| socket.recv_from(&mut buffer))
            .await;
        let Ok((length, client)) = received else {
            KernelWait::after(ACCEPT_BACKOFF).await;
            continue;
        };
        count_query();
        let Ok(permit) = permits.clone().try_acquire_owned() else {
            continue;
        };

        let (real, query) = (real.clone(), buffer[..length].to_vec());
        drop(Sim::spawn(async move {
            if let Ok(Ok(response)) = timeout::<Sim, _>(DNS_TIMEOUT, query_agent(&query, to)).await
            {
                let _ = real.socket.send_to(&response, client);
            }
            drop(permit);
        }));
    }
}

async fn query_agent(query: &[u8], to: SocketAddr) -> io::Result<Vec<u8>> {
    let socket = udp::bind(SocketAddr::new(to.ip(), 0))?;
    socket.send_to(query, to).await?;

    let mut response = vec![0; MAX_DATAGRAM_BYTES];
    let (length, _) = socket.recv_from(&mut response).await?;
    response.truncate(length);
    Ok(response)
}

/// Every TCP connection that an agent opens. Those of checks go to the real host.
pub(super) const DIAL: RealDial = |addr| Box::pin(dial(addr));

async fn dial(addr: SocketAddr) -> io::Result<tcp::Stream> {
    if HostId::at(addr.ip()).is_some() && AGENT_PORTS.contains(&addr.port()) {
        return tcp::connect(addr).await;
    }
    if !addr.ip().is_loopback() && !addr.ip().is_unspecified() {
        return Err(io::Error::other(
            "a simulated agent reaches only loopback addresses",
        ));
    }
    let mut real = RealSocket::connect(addr).await?;

    // The agent needs a simulated stream, so it gets one end of a connection within its host.
    let listener = tcp::Listener::bind(world::me().addr(0))?;
    let agents_end = tcp::connect(listener.local_addr()?).await?;
    let (mut other_end, _) = listener.accept().await?;

    drop(Sim::spawn(async move {
        let (mut from_agent, mut to_agent) = tokio::io::split(&mut other_end);
        let (mut from_service, mut to_service) = tokio::io::split(&mut real);

        // No check half-closes. So its end closes the real connection, even if the service hangs.
        tokio::select! {
            biased;
            _ = tokio::io::copy(&mut from_agent, &mut to_service) => {}
            _ = tokio::io::copy(&mut from_service, &mut to_agent) => {}
        }
    }));
    Ok(agents_end)
}

/// Why a check of this kind cannot be registered.
pub(super) fn refusal_of(probe: &Probe) -> Option<String> {
    let kind = match probe {
        Probe::Http(_)
        | Probe::Tcp { .. }
        | Probe::Ttl { .. }
        | Probe::Alias { .. }
        | Probe::Maintenance => {
            return None;
        }
        Probe::Script { .. } => "script".to_owned(),
        Probe::Docker { .. } => "Docker".to_owned(),
        Probe::Udp { .. } => "UDP".to_owned(),
        Probe::Grpc { .. } => "gRPC".to_owned(),
        Probe::H2Ping { .. } => "H2PING".to_owned(),
        Probe::Native(probe) => format!("{:?}", probe.protocol),
        Probe::Tree(_) => "composite".to_owned(),
    };
    Some(format!(
        "a simulated agent runs no {kind} checks: use an HTTP, TCP, TTL or alias check"
    ))
}
