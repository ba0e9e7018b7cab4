//! The DNS server's sockets and tasks. [`muster_dns`] builds the responses from local data: the replicated state on a
//! server, the subscribed views on a client agent.

mod answer;
mod bridges;
mod counters;
mod limiter;
mod lookup;
mod other_datacenter;
mod outage;
mod prepared;
mod recursor;
mod settings;
mod tcp;
mod udp;

use crate::node::subscriptions::Subscriptions;
use crate::support::connection_room::ConnectionRoom;
use crate::support::connections::{ConnectionLimits, ConnectionSignal, Connections};
use answer::AwaitedSource;
use arc_swap::ArcSwap;
pub use bridges::ContainerDns;
use counters::DnsCounters;
use limiter::Limiter;
use muster_api::metrics::Metric;
use muster_config::Config;
use muster_dns::{CookieSecret, DomainError};
use muster_model::Datacenter;
use muster_runtime::{Runtime, without_disk};
use outage::DnsOutage;
use settings::ConfiguredDns;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Semaphore;

/// UDP tasks per address. More tasks than CPUs would not help.
const MAX_WORKERS: usize = 4;
/// Limit on queries that wait for a server, and separately on those that wait for a recursor.
const MAX_WAIT_LIST: usize = 1_024;
/// TCP connections in total, and per client address. Resolvers on this host share one address.
pub const MAX_CONNECTIONS: usize = 4_096;
const MAX_CONNECTIONS_PER_CLIENT: usize = 512;
/// Timeout for a TCP connection that is idle, does not read its responses, or has sent half a query (RFC 7766, section
/// 6.2.3).
const IDLE_LIMIT: Duration = Duration::from_secs(10);

/// State shared by all DNS tasks.
pub struct SharedDns {
    current: ArcSwap<ConfiguredDns>,
    secret: CookieSecret,
    counters: Box<[DnsCounters]>,
    limiter: Mutex<Limiter>,
    waiting_for_servers: Arc<Semaphore>,
    waiting_for_recursors: Arc<Semaphore>,
    connections: Connections,
    outage: Mutex<DnsOutage>,
}

impl SharedDns {
    /// # Errors
    /// A configured domain is invalid.
    pub fn new<R: Runtime>(
        config: &Config,
        room: ConnectionRoom,
    ) -> Result<SharedDns, DomainError> {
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
            connections: Connections::new(allowed, room),
            outage: Mutex::default(),
        })
    }

    /// Applies `dns_config` and `recursors` of a reloaded configuration. The domains stay those of `started`.
    pub fn reload(&self, started: &Config, reread: &Config) {
        match ConfiguredDns::of(started, reread) {
            Ok(setting) => self.current.store(Arc::new(setting)),
            Err(error) => tracing::error!(%error, "dns_config was not applied"),
        }
    }

    /// The settings in force.
    pub fn settings(&self) -> muster_dns::DnsSettings {
        self.current.load().answers.clone()
    }

    /// The DNS server's metrics.
    pub fn metrics(&self) -> Vec<Metric> {
        counters::metrics(self.counters.iter())
    }

    /// How many TCP connections were refused since the start.
    pub fn refused_connections(&self) -> u64 {
        let each = self.counters.iter();
        each.map(|it| it.total(counters::CountedEvent::ConnectionRefused))
            .sum()
    }

    /// The slots for waiting queries. Unresponsive recursors cannot use up those of our own domain.
    fn places(&self, source: AwaitedSource) -> &Arc<Semaphore> {
        match source {
            AwaitedSource::Servers => &self.waiting_for_servers,
            AwaitedSource::Recursors => &self.waiting_for_recursors,
        }
    }

    fn counters(&self, worker_index: usize) -> &DnsCounters {
        &self.counters[worker_index % self.counters.len()]
    }

    fn limiter(&self) -> MutexGuard<'_, Limiter> {
        self.limiter.lock().expect("no panic while held")
    }

    fn outage(&self) -> MutexGuard<'_, DnsOutage> {
        self.outage.lock().expect("no panic while held")
    }
}

/// An agent's DNS server. Clones refer to the same server.
pub struct Dns<R: Runtime> {
    subscriptions: Arc<Subscriptions<R>>,
    shared: Arc<SharedDns>,
    /// Set in the clone that answers one query about another datacenter.
    elsewhere: Option<Datacenter>,
}

impl<R: Runtime> Clone for Dns<R> {
    fn clone(&self) -> Dns<R> {
        Dns {
            subscriptions: self.subscriptions.clone(),
            shared: self.shared.clone(),
            elsewhere: self.elsewhere.clone(),
        }
    }
}

/// The sockets of one address.
pub struct DnsSockets<R: Runtime> {
    tcp: R::TcpListener,
    udp: Vec<R::UdpSocket>,
}

impl<R: Runtime> DnsSockets<R> {
    /// Binds `addr`. TCP comes first: it never uses `SO_REUSEPORT`, so it detects another agent on the port.
    pub async fn bind(addr: SocketAddr) -> std::io::Result<DnsSockets<R>> {
        let tcp = R::tcp_listen(addr).await?;
        Ok(DnsSockets {
            tcp,
            udp: R::udp_bind_shared(addr, MAX_WORKERS).await?,
        })
    }
}

impl<R: Runtime> Dns<R> {
    /// Serves `sockets`, and container networks if configured, until the agent drains.
    pub fn start(
        subscriptions: Arc<Subscriptions<R>>,
        shared: Arc<SharedDns>,
        sockets: Vec<DnsSockets<R>>,
        containers: Option<ContainerDns>,
    ) -> R::JoinHandle<()> {
        let dns = Dns {
            subscriptions,
            shared,
            elsewhere: None,
        };
        let mut workers: Vec<R::JoinHandle<()>> = sockets
            .into_iter()
            .enumerate()
            .flat_map(|(worker_index, sockets)| dns.serve(sockets, worker_index))
            .collect();
        workers.extend(
            containers.map(|containers| R::spawn(dns.clone().serve_containers(containers))),
        );
        R::spawn(async move {
            dns.subscriptions.router().stopping().await;
            dns.shared.connections.order_all(ConnectionSignal::Finish);
            // Clients retry an unanswered datagram, possibly at another agent.
            workers.iter().for_each(R::abort);
            for worker in workers {
                drop(worker.await);
            }
        })
    }

    /// Spawns the tasks that serve one address.
    fn serve(&self, sockets: DnsSockets<R>, worker_index: usize) -> Vec<R::JoinHandle<()>> {
        let tcp = R::spawn(self.clone().serve_tcp(sockets.tcp, worker_index));
        let udp = sockets
            .udp
            .into_iter()
            .enumerate()
            .map(|(worker_index, socket)| self.clone().serve_udp(socket, worker_index))
            .map(|serving| R::spawn(without_disk("DNS", serving)));
        [tcp].into_iter().chain(udp).collect()
    }
}
