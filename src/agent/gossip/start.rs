//! Starts a pool: binds its sockets, loads its files and spawns its tasks.

use super::driver::{Driver, Inbox};
use super::encryption::PoolEncryption;
use super::event_clock_file::ClockFile;
use super::event_relay::{WAITING, relay_events};
use super::member_file::{MemberFileRequest, MemberFileWriter};
use super::member_memory::{LeftInOrder, MemberFile};
use super::pool::{COMMAND_QUEUE, GossipPool, PublicPool, PublishedPool};
use super::sources::AllowedSources;
use super::streams::{StreamContext, accept};
use super::wire::{MAX_DATAGRAM, receive_datagram};
use crate::support::source_filter::SourceFilter;
use arc_swap::ArcSwap;
use bytes::Bytes;
use muster_config::{Config, GossipTuning};
use muster_gossip::{self as gossip, Clocks, Gossip, GossipInput, MemberList, RejoinKind, Tags};
use muster_model::{Datacenter, Machine, NodeName};
use muster_runtime::{Executor, Incidents, watch, without_disk};
use muster_runtime::{Runtime, TcpListener, sleep};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// The queue length for datagrams. On overflow new ones are dropped, like in the kernel's buffer.
const DATAGRAM_QUEUE: usize = 1024;

/// The queue length for stream events. Streams wait when it is full.
const ARRIVAL_QUEUE: usize = 256;

/// Attempts to find a port that is free for both UDP and TCP.
const PORT_ATTEMPTS: usize = 16;

/// Keeps a broken socket from spinning.
const RECEIVE_BACKOFF: Duration = Duration::from_millis(10);

/// How long a left member's tombstone is kept (Serf's tombstone timeout).
const TOMBSTONE: Duration = Duration::from_secs(24 * 3600);

/// How long a leave propagates before the agent may exit (Serf's leave propagation delay).
const LEAVE_PROPAGATION: Duration = Duration::from_secs(3);

/// Whether a node that left gracefully rejoins its old pool at startup (`rejoin_after_leave`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RejoinAfterLeave {
    /// It waits to be joined.
    No,
    /// It contacts the members that it remembers.
    Yes,
}

impl RejoinAfterLeave {
    /// What `config` asks for.
    pub fn of(config: &Config) -> RejoinAfterLeave {
        match config.rejoin_after_leave {
            true => RejoinAfterLeave::Yes,
            false => RejoinAfterLeave::No,
        }
    }
}

/// The settings for starting a pool.
#[derive(Debug, Clone)]
pub struct PoolSetup<R: Runtime> {
    /// Our name in this pool.
    pub name: NodeName,
    /// The tags to gossip.
    pub tags: Tags,
    /// Where to listen, UDP and TCP; port 0 picks one that is free for both.
    pub bind: SocketAddr,
    /// The address that others send to. Port 0 means the bound port.
    pub advertise: SocketAddr,
    /// Members of other datacenters are rejected. `None` admits all, for the WAN pool.
    pub datacenter: Option<Datacenter>,
    /// SWIM's and Lifeguard's parameters.
    pub tuning: GossipTuning,
    /// Failed members are reaped after this long.
    pub reconnect_timeout: Duration,
    /// The disk and name of the member file (`serf/local.snapshot`). `None` persists nothing.
    pub memory: Option<(R::Disk, String)>,
    /// Receives user events and queries. With `memory` set, a restart delivers none twice.
    pub public: Option<mpsc::Sender<PublicPool>>,
    /// Applies if the member file records a graceful leave.
    pub rejoin_after_leave: RejoinAfterLeave,
    /// Which public addresses are heard without encryption.
    pub sources: Arc<SourceFilter>,
    /// The pool's keyring.
    pub encryption: Arc<PoolEncryption<R>>,
}

/// Binds the sockets and spawns the pool's tasks. Errors name the socket or file at fault.
pub async fn start<R: Runtime>(setup: PoolSetup<R>) -> io::Result<GossipPool<R>> {
    start_in_cluster(setup, None, Incidents::new::<R>()).await
}

/// [`start`], for an agent that may already belong to a cluster.
pub async fn start_in_cluster<R: Runtime>(
    setup: PoolSetup<R>,
    cluster: Option<u64>,
    incidents: Incidents,
) -> io::Result<GossipPool<R>> {
    R::run_on(Executor::Control, open(setup, cluster, incidents)).await
}

async fn open<R: Runtime>(
    setup: PoolSetup<R>,
    cluster: Option<u64>,
    incidents: Incidents,
) -> io::Result<GossipPool<R>> {
    let (listener, udp) = bind::<R>(setup.bind).await?;
    let addr = listener.local_addr()?;
    let (member_file, memory) = match setup.memory.clone() {
        None => (None, MemberFile::default()),
        Some((disk, name)) => {
            let opened = MemberFileWriter::open(disk, name.clone())
                .map_err(|e| named(&e, &format!("gossip snapshot {name}")))?;
            (Some(opened.0), opened.1)
        }
    };
    let memory = sought(memory, setup.rejoin_after_leave);
    let (public, clocks) = notify_agent(&setup)?;
    let mut machine = Gossip::new(R::now(), machine_setup(&setup, addr, &memory, clocks));
    machine.handle(
        R::now(),
        GossipInput::Remember {
            addrs: memory.members.values().copied().collect(),
        },
    );
    if let Some(member_file) = &member_file {
        machine.tolerate(member_file.unsupported_among(&memory.members));
    }
    if let Some(cluster) = cluster {
        machine.handle(R::now(), GossipInput::SetCluster(cluster));
    }
    assert!(machine.poll_output().is_none(), "remembering says nothing");
    let published = Arc::new(PublishedPool {
        members: ArcSwap::from_pointee(MemberList::of(machine.members())),
        local: ArcSwap::from_pointee(machine.local()),
        stats: ArcSwap::from_pointee(machine.stats()),
        cluster: watch::channel(cluster).0,
        incidents,
        dropped: AtomicU64::new(0),
        unheard: AtomicU64::new(0),
        words_lost: AtomicU64::new(0),
        streams_overrun: AtomicU64::new(0),
        subscribers: Default::default(),
        member_counts: Default::default(),
    });
    let member_file = member_file.map(|member_file| {
        let (requests, inbox) = mpsc::channel::<MemberFileRequest>(1);
        drop(R::spawn(member_file.run::<R>(
            inbox,
            published.clone(),
            memory,
        )));
        requests
    });
    let sources = AllowedSources::new(
        setup.tuning.allowed_cidrs.clone(),
        Some(setup.sources).filter(|_| !setup.encryption.authenticates()),
        published.clone(),
    );
    let sockets = PoolSockets::<R> {
        listener,
        udp,
        sources,
        tcp_timeout: setup.tuning.tcp_timeout,
        encryption: setup.encryption.clone(),
    };
    let commands = run(machine, sockets, published.clone(), member_file, public);
    Ok(GossipPool {
        commands,
        published,
        addr,
        encryption: setup.encryption,
    })
}

/// Spawns the event relay, and returns the Lamport times delivered before the restart.
fn notify_agent<R: Runtime>(
    setup: &PoolSetup<R>,
) -> io::Result<(Option<mpsc::Sender<PublicPool>>, Clocks)> {
    let Some(agent) = setup.public.clone() else {
        return Ok((None, Clocks::default()));
    };
    let file = match &setup.memory {
        None => None,
        Some((disk, name)) => {
            let name = format!("{name}.clocks");
            Some(
                ClockFile::open(disk, &name)
                    .map_err(|error| named(&error, &format!("gossip clocks {name}")))?,
            )
        }
    };
    let clocks = file
        .as_ref()
        .map_or_else(Clocks::default, ClockFile::clocks);
    let (public, waiting) = mpsc::channel(WAITING);
    drop(R::spawn(relay_events::<R>(waiting, agent, file)));
    Ok((Some(public), clocks))
}

struct PoolSockets<R: Runtime> {
    listener: R::TcpListener,
    udp: R::UdpSocket,
    sources: AllowedSources,
    tcp_timeout: Duration,
    encryption: Arc<PoolEncryption<R>>,
}

fn run<R: Runtime>(
    machine: Gossip,
    sockets: PoolSockets<R>,
    published: Arc<PublishedPool>,
    member_file: Option<mpsc::Sender<MemberFileRequest>>,
    public: Option<mpsc::Sender<PublicPool>>,
) -> mpsc::Sender<super::pool::PoolCommand> {
    let PoolSockets {
        listener,
        udp,
        sources,
        tcp_timeout,
        encryption,
    } = sockets;
    let (sender, commands) = mpsc::channel(COMMAND_QUEUE);
    let (datagram_sender, datagrams) = mpsc::channel(DATAGRAM_QUEUE);
    let (arrival_sender, arrivals) = mpsc::channel(ARRIVAL_QUEUE);
    let (udp, line) = (
        Arc::new(udp),
        StreamContext {
            arrivals: arrival_sender,
            tcp_timeout,
            encryption: encryption.clone(),
        },
    );
    let socket_tasks = vec![
        R::spawn(listen::<R>(
            udp.clone(),
            sources.clone(),
            datagram_sender,
            published.clone(),
            encryption,
        )),
        R::spawn(accept::<R>(line.clone(), listener, sources)),
    ];
    let driver = Driver::<R> {
        member_file,
        socket_tasks,
        public,
        ..Driver::new(machine, udp, line, published)
    };
    let inbox = Inbox {
        commands,
        datagrams,
        arrivals,
    };
    drop(R::spawn(without_disk("gossip", driver.run(inbox))));
    sender
}

pub(super) fn machine_setup<R: Runtime>(
    setup: &PoolSetup<R>,
    bound: SocketAddr,
    memory: &MemberFile,
    clocks: Clocks,
) -> gossip::GossipSetup {
    let port = if setup.advertise.port() == 0 {
        bound.port()
    } else {
        setup.advertise.port()
    };
    gossip::GossipSetup {
        name: setup.name.clone(),
        addr: SocketAddr::new(setup.advertise.ip(), port),
        tags: setup.tags.clone(),
        incarnation: memory.incarnation.map_or(0, |last| {
            last.saturating_add(1).min(gossip::packet::MAX_INCARNATION)
        }),
        clocks,
        // An agent that remembers no members was alone or has left. It keeps its clock, but skips the events fired
        // meanwhile.
        homecoming: if memory.members.is_empty() {
            RejoinKind::New
        } else {
            RejoinKind::Back
        },
        datacenter: setup.datacenter.clone(),
        tuning: setup.tuning.clone(),
        reconnect_timeout: setup.reconnect_timeout,
        tombstone_timeout: TOMBSTONE,
        leave_propagation: LEAVE_PROPAGATION,
        seed: R::random(),
    }
}

/// The remembered members to rejoin. After a graceful leave there are none, unless `rejoin` says so.
pub(super) fn sought(memory: MemberFile, rejoin: RejoinAfterLeave) -> MemberFile {
    let members = match (memory.left, rejoin) {
        (Some(LeftInOrder), RejoinAfterLeave::No) => BTreeMap::new(),
        (Some(LeftInOrder), RejoinAfterLeave::Yes)
        | (None, RejoinAfterLeave::No | RejoinAfterLeave::Yes) => memory.members,
    };
    MemberFile {
        members,
        incarnation: memory.incarnation,
        left: None,
    }
}

/// Binds TCP and UDP on the same port.
async fn bind<R: Runtime>(addr: SocketAddr) -> io::Result<(R::TcpListener, R::UdpSocket)> {
    let attempts = if addr.port() == 0 { PORT_ATTEMPTS } else { 1 };
    let mut failure = None;
    for _ in 0..attempts {
        let listener = R::tcp_listen(addr)
            .await
            .map_err(|e| named(&e, &format!("gossip TCP {addr}")))?;
        match R::udp_bind(listener.local_addr()?).await {
            Ok(udp) => return Ok((listener, udp)),
            Err(error) => failure = Some(error),
        }
    }
    let error = failure.unwrap_or_else(|| io::Error::from(io::ErrorKind::AddrInUse));
    Err(named(&error, &format!("gossip UDP {addr}")))
}

fn named(error: &io::Error, what: &str) -> io::Error {
    io::Error::new(error.kind(), format!("{what}: {error}"))
}

/// Receives datagrams forever. An error does not end the loop.
async fn listen<R: Runtime>(
    udp: Arc<R::UdpSocket>,
    mut sources: AllowedSources,
    datagrams: mpsc::Sender<(SocketAddr, Bytes)>,
    published: Arc<PublishedPool>,
    encryption: Arc<PoolEncryption<R>>,
) {
    let mut buf = vec![0; MAX_DATAGRAM];
    loop {
        match receive_datagram(&*udp, &mut buf).await {
            Ok((_, from)) if !sources.admits_datagram(from, R::now) => {}
            Ok((bytes, from)) => match encryption.incoming(bytes) {
                Ok(bytes) => {
                    if datagrams.try_send((from, bytes)).is_err() {
                        published.dropped.fetch_add(1, Ordering::Relaxed);
                    }
                }
                Err(why) => encryption.complain(from, &why),
            },
            Err(error) => {
                tracing::debug!(%error, "gossip datagram not received");
                sleep::<R>(RECEIVE_BACKOFF).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{LeftInOrder, MemberFile, RejoinAfterLeave, sought};
    use muster_model::NodeName;

    #[test]
    fn who_left_seeks_nobody_unless_told_to_but_keeps_its_incarnation() {
        let members = [(NodeName::parse("a").unwrap(), ([127, 0, 0, 1], 8301).into())].into();
        let left = MemberFile {
            members,
            incarnation: Some(7),
            left: Some(LeftInOrder),
        };
        let waits = sought(left.clone(), RejoinAfterLeave::No);
        assert!(waits.members.is_empty() && waits.incarnation == Some(7));
        assert_eq!(
            sought(left.clone(), RejoinAfterLeave::Yes).members,
            left.members
        );
        let crashed = MemberFile { left: None, ..left };
        assert_eq!(
            sought(crashed.clone(), RejoinAfterLeave::No).members,
            crashed.members
        );
    }
}
