//! DNS: sockets in, answers out. What an answer says is made by [`crate::dns`], from what this agent has at hand: the
//! published view on a server, the subscribed copy on a client agent.

mod answer;
mod bridges;
mod counters;
mod last_known;
mod limiter;
mod lookup;
mod other_datacenter;
mod prepared;
mod recursor;
mod settings;
mod tcp;
mod udp;

use crate::agent::node::subscriptions::Subscriptions;
use crate::agent::support::connections::{ConnectionLimits, ConnectionSignal, Connections};
use crate::api::metrics::Metric;
use crate::config::Config;
use crate::dns::{CookieSecret, DomainError};
use crate::model::Datacenter;
use crate::runtime::Runtime;
use answer::AwaitedSource;
use arc_swap::ArcSwap;
pub(super) use bridges::ContainerDns;
use counters::DnsCounters;
use last_known::LastAnswer;
use limiter::Limiter;
use settings::ConfiguredDns;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Tasks that answer datagrams for each address. More than processors that can answer are of no use.
const MAX_WORKERS: usize = 4;
/// Questions that wait for a server, of all askers together, and as many that wait for a recursor.
const MAX_WAIT_LIST: usize = 1_024;
/// TCP connections of all askers together, and of one address: resolvers on this host share one.
const MAX_CONNECTIONS: usize = 4_096;
const MAX_CONNECTIONS_PER_CLIENT: usize = 512;
/// A TCP connection on which nothing is asked, whose answers are not taken, or whose question is not whole, is closed
/// after this long (RFC 7766 section 6.2.3 asks for seconds).
const IDLE_LIMIT: Duration = Duration::from_secs(10);

/// What all tasks that answer share. It lives as long as the agent.
pub(crate) struct SharedDns {
    current: ArcSwap<ConfiguredDns>,
    secret: CookieSecret,
    counters: Box<[DnsCounters]>,
    limiter: Mutex<Limiter>,
    waiting_for_servers: Arc<Semaphore>,
    waiting_for_recursors: Arc<Semaphore>,
    connections: Connections,
    held: Mutex<LastAnswer>,
}

impl SharedDns {
    /// As the configuration has it.
    ///
    /// # Errors
    /// A domain that is none.
    pub(super) fn new<R: Runtime>(config: &Config) -> Result<SharedDns, DomainError> {
        let [high, low] = [R::random().to_le_bytes(), R::random().to_le_bytes()];
        let secret = std::array::from_fn(|at| if at < 8 { high[at] } else { low[at - 8] });
        let allowed = ConnectionLimits {
            connections: MAX_CONNECTIONS,
            per_client: MAX_CONNECTIONS_PER_CLIENT,
            idle: IDLE_LIMIT,
            arrival: IDLE_LIMIT,
        };
        Ok(SharedDns {
            current: ArcSwap::from_pointee(ConfiguredDns::of(config, config)?),
            secret: CookieSecret::new(secret),
            counters: (0..MAX_WORKERS).map(|_| DnsCounters::default()).collect(),
            limiter: Mutex::default(),
            waiting_for_servers: Arc::new(Semaphore::new(MAX_WAIT_LIST)),
            waiting_for_recursors: Arc::new(Semaphore::new(MAX_WAIT_LIST)),
            connections: Connections::new(allowed),
            held: Mutex::default(),
        })
    }

    /// Takes over `dns_config` and `recursors` of another reading of the configuration; the domains stay those of
    /// `started`.
    pub(super) fn reload(&self, started: &Config, reread: &Config) {
        match ConfiguredDns::of(started, reread) {
            Ok(setting) => self.current.store(Arc::new(setting)),
            Err(error) => tracing::error!(%error, "dns_config is not taken over"),
        }
    }

    /// What happened so far.
    pub(super) fn metrics(&self) -> Vec<Metric> {
        counters::metrics(self.counters.iter())
    }

    /// The places of questions that wait. Recursors that are silent take none from names of ours.
    fn places(&self, source: AwaitedSource) -> &Arc<Semaphore> {
        match source {
            AwaitedSource::Servers => &self.waiting_for_servers,
            AwaitedSource::Recursors => &self.waiting_for_recursors,
        }
    }

    fn counters(&self, seat: usize) -> &DnsCounters {
        &self.counters[seat % self.counters.len()]
    }

    fn limiter(&self) -> MutexGuard<'_, Limiter> {
        self.limiter.lock().expect("no panic while held")
    }

    fn held(&self) -> MutexGuard<'_, LastAnswer> {
        self.held.lock().expect("no panic while held")
    }
}

/// The DNS server of an agent. Clones are the same server.
pub(super) struct Dns<R: Runtime> {
    subscriptions: Arc<Subscriptions<R>>,
    shared: Arc<SharedDns>,
    /// Set in the handle that answers one question about another datacenter.
    elsewhere: Option<Datacenter>,
}

impl<R: Runtime> Clone for Dns<R> {
    fn clone(&self) -> Dns<R> {
        Dns { subscriptions: self.subscriptions.clone(), shared: self.shared.clone(), elsewhere: self.elsewhere.clone() }
    }
}

/// The sockets of one address.
pub(super) struct DnsSockets<R: Runtime> {
    tcp: R::TcpListener,
    udp: Vec<R::UdpSocket>,
}

impl<R: Runtime> DnsSockets<R> {
    /// Listens at `addr`. TCP comes first: its port is never shared, so whoever has it has the other, too.
    pub(super) async fn bind(addr: SocketAddr) -> std::io::Result<DnsSockets<R>> {
        let tcp = R::tcp_listen(addr).await?;
        Ok(DnsSockets { tcp, udp: R::udp_bind_shared(addr, MAX_WORKERS).await? })
    }
}

impl<R: Runtime> Dns<R> {
    /// Serves `sockets`, and containers if they are to be, until the agent drains.
    pub(super) fn start(
        subscriptions: Arc<Subscriptions<R>>,
        shared: Arc<SharedDns>,
        sockets: Vec<DnsSockets<R>>,
        containers: Option<ContainerDns>,
    ) -> R::JoinHandle<()> {
        let dns = Dns { subscriptions, shared, elsewhere: None };
        let mut workers: Vec<R::JoinHandle<()>> =
            sockets.into_iter().enumerate().flat_map(|(seat, sockets)| dns.serve(sockets, seat)).collect();
        workers.extend(containers.map(|containers| R::spawn(dns.clone().serve_containers(containers))));
        R::spawn(async move {
            dns.subscriptions.router().stopping().await;
            dns.shared.connections.order_all(ConnectionSignal::Finish);
            // A datagram that is not answered is asked again, of another agent.
            workers.iter().for_each(R::abort);
            for worker in workers {
                drop(worker.await);
            }
        })
    }

    /// Starts the tasks that answer at one address.
    fn serve(&self, sockets: DnsSockets<R>, seat: usize) -> Vec<R::JoinHandle<()>> {
        let tcp = R::spawn(self.clone().serve_tcp(sockets.tcp, seat));
        let udp = sockets.udp.into_iter().enumerate().map(|(seat, socket)| R::spawn(self.clone().serve_udp(socket, seat)));
        [tcp].into_iter().chain(udp).collect()
    }
}
