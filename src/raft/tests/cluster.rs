//! A test cluster: servers, their network, and conditions to wait for.

use super::folder::TestDirectory;
use super::memory_log::MemoryLog;
use crate::{Consistency, DiskSpace, LogSetup, PeerCalls, PeerError, ProposeError, Raft, Server};
use bytes::Bytes;
use muster_config::RaftTuning;
use muster_model::{Index, Key, NodeId, NodeName};
use muster_rpc::Method;
use muster_runtime::tokio::Tokio;
use muster_runtime::{Elapsed, Runtime, sleep, timeout};
use muster_state::{Command, Condition, KvCommand, Reply};
use openraft::rt::watch::WatchReceiver as _;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// A timeout that only a broken test reaches.
pub(super) const SOON: Duration = Duration::from_secs(20);

/// The address of server `n`.
pub(super) fn addr(n: u64) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 8000 + n as u16))
}

/// Server `n`'s entry in the Raft configuration.
pub(super) fn server(n: u64) -> Server {
    Server {
        name: NodeName::parse(&format!("server-{n}")).unwrap(),
        addr: addr(n),
    }
}

/// Timeouts that hold on a loaded host.
pub(super) fn tuning() -> RaftTuning {
    RaftTuning {
        multiplier: 10,
        snapshot_threshold: 8192,
        is_threshold_default: false,
        snapshot_interval: Duration::from_secs(3600),
        trailing_logs: 10,
        repairs_state: true,
        has_read_lease: true,
    }
}

#[derive(Default)]
struct Wires {
    servers: BTreeMap<SocketAddr, Raft<Tokio>>,
    cut: BTreeSet<(SocketAddr, SocketAddr)>,
    calls: Vec<(SocketAddr, SocketAddr, Method)>,
    /// How many more RPCs of each method are delivered before the rest are dropped.
    allowance: BTreeMap<Method, usize>,
    /// Servers whose messages larger than a packet are dropped.
    black_holes: BTreeSet<SocketAddr>,
    /// Servers whose large messages and urgent connections are stalled.
    congested: BTreeSet<SocketAddr>,
    /// Servers that have only their urgent connections, and cannot dial.
    firewalled: BTreeSet<SocketAddr>,
    /// Servers whose replies are stalled.
    muted: BTreeSet<SocketAddr>,
    /// How long a message that is larger than a packet takes.
    large_delay: Option<Duration>,
    /// How long every RPC takes.
    round_trip: Option<Duration>,
}

/// An in-memory network. RPCs over a cut link fail at once, as to an unreachable address.
#[derive(Clone, Default)]
pub(super) struct Network(Arc<Mutex<Wires>>);

impl Network {
    /// Server `n`'s transport.
    pub(super) fn wire(&self, n: u64) -> Wire {
        Wire {
            from: addr(n),
            network: self.clone(),
            is_urgent: false,
        }
    }

    fn wires(&self) -> MutexGuard<'_, Wires> {
        self.0.lock().unwrap()
    }

    /// Partitions server `n` from all others, in both directions.
    pub(super) fn isolate(&self, n: u64) {
        self.split(&[n]);
    }

    /// Partitions the servers of `side` from all others, in both directions.
    pub(super) fn split(&self, side: &[u64]) {
        for other in (1..10).filter(|other| !side.contains(other)) {
            for &n in side {
                let links = [(addr(n), addr(other)), (addr(other), addr(n))];
                self.wires().cut.extend(links);
            }
        }
    }

    /// Drops every message from server `n` that is larger than a packet.
    pub(super) fn lose_large_messages(&self, n: u64) {
        self.wires().black_holes.insert(addr(n));
    }

    /// Holds back server `n`'s messages that are larger than a packet, and everything on its urgent connections.
    pub(super) fn congest(&self, n: u64) {
        self.wires().congested.insert(addr(n));
    }

    /// Delays every message that is larger than a packet, as a narrow link does.
    pub(super) fn delay_large_messages(&self, delay: Duration) {
        self.wires().large_delay = Some(delay);
    }

    /// Leaves server `n` only its urgent connections.
    pub(super) fn block_dials(&self, n: u64) {
        self.wires().firewalled.insert(addr(n));
    }

    /// Holds back server `n`'s replies.
    pub(super) fn mute(&self, n: u64) {
        self.wires().muted.insert(addr(n));
    }

    /// Delays every RPC, as a long link does.
    pub(super) fn set_round_trip(&self, round_trip: Duration) {
        self.wires().round_trip = Some(round_trip);
    }

    /// Removes all faults.
    pub(super) fn heal(&self) {
        let mut wires = self.wires();
        wires.cut.clear();
        wires.allowance.clear();
        wires.black_holes.clear();
        wires.congested.clear();
        wires.firewalled.clear();
        wires.muted.clear();
        wires.large_delay = None;
        wires.round_trip = None;
    }

    /// Delivers `calls` more RPCs of `method`, then drops them.
    pub(super) fn allow(&self, method: Method, calls: usize) {
        self.wires().allowance.insert(method, calls);
    }

    /// How often `method` was called.
    pub(super) fn count(&self, method: Method) -> usize {
        self.wires()
            .calls
            .iter()
            .filter(|(_, _, called)| *called == method)
            .count()
    }
}

#[derive(Clone)]
pub(super) struct Wire {
    from: SocketAddr,
    network: Network,
    is_urgent: bool,
}

impl PeerCalls for Wire {
    fn urgent(&self) -> Wire {
        Wire {
            is_urgent: true,
            ..self.clone()
        }
    }

    fn is_leader_cut_off(&self, _: NodeId, leader: SocketAddr) -> bool {
        let wires = self.network.wires();
        let is_linked = !wires.cut.contains(&(leader, self.from));
        let raft = wires.servers.get(&leader);
        is_linked && raft.is_some_and(|raft| *raft.watch_cut_off().borrow())
    }

    async fn call(
        &self,
        _: NodeId,
        to: SocketAddr,
        method: Method,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, PeerError> {
        while (self.is_urgent || body.len() > 1_500)
            && self.network.wires().congested.contains(&self.from)
        {
            sleep::<Tokio>(Duration::from_millis(10)).await;
        }

        let round_trip = self.network.wires().round_trip;
        if let Some(round_trip) = round_trip {
            sleep::<Tokio>(round_trip).await;
        }

        let large_delay = self.network.wires().large_delay;
        if let Some(delay) = large_delay
            && body.len() > 1_500
        {
            sleep::<Tokio>(delay).await;
        }

        let target = {
            let mut wires = self.network.wires();
            let is_blocked = !self.is_urgent && wires.firewalled.contains(&self.from);
            if is_blocked || wires.cut.contains(&(self.from, to)) {
                return Err(PeerError::Unreachable("cut".to_owned()));
            }
            if wires.black_holes.contains(&self.from) && body.len() > 1_500 {
                return Err(PeerError::Silent("lost".to_owned()));
            }
            if let Some(left) = wires.allowance.get_mut(&method) {
                if *left == 0 {
                    return Err(PeerError::Silent("lost".to_owned()));
                }
                *left -= 1;
            }
            wires.calls.push((self.from, to, method));
            wires.servers.get(&to).cloned()
        };
        let target = target.ok_or_else(|| PeerError::Unreachable("nobody there".to_owned()))?;
        // Spawned, as behind a socket: a caller that stops polling must not hold the callee's locks.
        let handling = Tokio::spawn(async move {
            timeout::<Tokio, _>(time_limit, target.handle_rpc(method, body)).await
        });
        while self.network.wires().muted.contains(&to) {
            sleep::<Tokio>(Duration::from_millis(10)).await;
        }

        match handling.await.expect("no handler panics") {
            Ok(Ok(reply)) if !self.network.wires().cut.contains(&(to, self.from)) => Ok(reply),
            Ok(Ok(_)) => Err(PeerError::Silent("the reply was lost".to_owned())),
            Ok(Err(text)) => Err(PeerError::Refused(text)),
            Err(Elapsed) => Err(PeerError::Silent("no reply in time".to_owned())),
        }
    }
}

/// A server with its disk.
pub(super) struct Node {
    pub(super) n: u64,
    pub(super) folder: TestDirectory,
    pub(super) log: MemoryLog,
    pub(super) raft: Raft<Tokio>,
    pub(super) space: Arc<Mutex<DiskSpace>>,
    pub(super) fatal: Arc<Mutex<Vec<String>>>,
}

/// Servers on one network.
pub(super) struct Cluster {
    pub(super) network: Network,
    pub(super) nodes: BTreeMap<u64, Node>,
    pub(super) tuning: RaftTuning,
}

impl Cluster {
    pub(super) fn empty(tuning: RaftTuning) -> Cluster {
        Cluster {
            network: Network::default(),
            nodes: BTreeMap::new(),
            tuning,
        }
    }

    /// `count` servers that form a cluster and have a leader.
    pub(super) async fn of(count: u64) -> Cluster {
        Cluster::tuned(count, tuning()).await
    }

    /// The same with other settings.
    pub(super) async fn tuned(count: u64, tuning: RaftTuning) -> Cluster {
        let mut cluster = Cluster::empty(tuning);
        let servers: BTreeMap<NodeId, Server> =
            (1..=count).map(|n| (NodeId::from(n), server(n))).collect();
        for n in 1..=count {
            cluster.start(n).await;
        }
        for node in cluster.nodes.values() {
            // The first server may already have requested the others' votes.
            let formed = node.raft.bootstrap(servers.clone()).await;
            assert!(
                matches!(formed, Ok(()) | Err(crate::BootstrapError::AlreadyMember)),
                "{formed:?}"
            );
        }
        cluster.leader().await;
        cluster
    }

    /// Starts a server with an empty disk.
    pub(super) async fn start(&mut self, n: u64) {
        self.start_on(n, TestDirectory::new(), MemoryLog::default())
            .await;
    }

    async fn start_on(&mut self, n: u64, folder: TestDirectory, log: MemoryLog) {
        let (space, fatal) = (
            Arc::new(Mutex::new(DiskSpace::Enough)),
            Arc::new(Mutex::new(Vec::new())),
        );
        let (gauge, received) = (space.clone(), fatal.clone());
        let setup = LogSetup {
            id: NodeId::from(n),
            tuning: self.tuning.clone(),
            disk: folder.disk(),
            log: log.clone(),
            peers: self.network.wire(n),
            space: Arc::new(move || *gauge.lock().unwrap()),
            on_fatal: Arc::new(move |why: &str| received.lock().unwrap().push(why.to_owned())),
        };
        let raft = Raft::<Tokio>::open(setup).await.unwrap();
        self.network.wires().servers.insert(addr(n), raft.clone());
        self.nodes.insert(
            n,
            Node {
                n,
                folder,
                log,
                raft,
                space,
                fatal,
            },
        );
    }

    /// Stops a server; its disk stays.
    pub(super) async fn stop(&mut self, n: u64) -> (TestDirectory, MemoryLog) {
        let node = self.nodes.remove(&n).unwrap();
        self.network.wires().servers.remove(&addr(n));
        node.raft.shutdown().await;
        (node.folder, node.log)
    }

    /// Stops a server and starts it again on its disk.
    pub(super) async fn restart(&mut self, n: u64) {
        let (folder, log) = self.stop(n).await;
        self.start_on(n, folder, log).await;
    }

    /// Starts a stopped server again.
    pub(super) async fn resume(&mut self, n: u64, (folder, log): (TestDirectory, MemoryLog)) {
        self.start_on(n, folder, log).await;
    }

    /// The handle of server `n`.
    pub(super) fn raft(&self, n: u64) -> &Raft<Tokio> {
        &self.nodes[&n].raft
    }

    /// The leader's number, once it accepts writes and serves a linearizable read.
    pub(super) async fn leader(&self) -> u64 {
        self.leader_among(self.nodes.keys().copied().collect())
            .await
    }

    /// The same, for a leader among these servers.
    pub(super) async fn leader_among(&self, some: Vec<u64>) -> u64 {
        let search = async {
            loop {
                for n in &some {
                    if self.raft(*n).hears_quorum()
                        && self
                            .raft(*n)
                            .read_view(Consistency::Consistent)
                            .await
                            .is_ok()
                    {
                        return *n;
                    }
                }
                self.a_change_of_leadership(&some).await;
            }
        };
        timeout::<Tokio, _>(SOON, search)
            .await
            .expect("there is a leader before long")
    }

    async fn a_change_of_leadership(&self, some: &[u64]) {
        let mut watches: Vec<_> = some
            .iter()
            .map(|n| self.raft(*n).watch_leadership())
            .collect();
        // A new receiver would report an old change at once, and virtual time would never advance.
        for watch in &mut watches {
            drop(watch.borrow_and_update());
        }

        let changes = watches.iter_mut().map(|watch| Box::pin(watch.changed()));
        // Polled, because confirming leadership changes nothing that could be watched.
        let _ = timeout::<Tokio, _>(
            Duration::from_millis(50),
            futures_util::future::select_all(changes),
        )
        .await;
    }

    /// Any follower.
    pub(super) async fn follower(&self) -> u64 {
        let leader = self.leader().await;
        *self.nodes.keys().find(|n| **n != leader).unwrap()
    }

    /// Waits until all servers have applied what the leader has.
    pub(super) async fn settle(&self) -> Index {
        let leader = self.leader().await;
        let index = self.raft(leader).view().index;
        for node in self.nodes.values() {
            let applied = timeout::<Tokio, _>(SOON, node.raft.applied(index)).await;
            let metrics = || {
                self.nodes
                    .values()
                    .map(|node| node.raft.0.core.metrics().borrow_watched().to_string())
                    .collect::<Vec<_>>()
            };
            applied
                .unwrap_or_else(|_| panic!("a server does not catch up: {:#?}", metrics()))
                .unwrap();
        }
        index
    }
}

/// A write of `value` to `key`.
pub(super) fn put(key: &str, value: &str) -> Command {
    let (key, value) = (
        Key::new(key.as_bytes()),
        Bytes::copy_from_slice(value.as_bytes()),
    );
    Command::Kv(KvCommand::Put {
        key,
        value,
        flags: 0,
        condition: Condition::Always,
    })
}

/// What `raft`'s newest view has at `key`.
pub(super) fn value(raft: &Raft<Tokio>, key: &str) -> Option<String> {
    raft.view()
        .state
        .kv()
        .get(key.as_bytes())
        .map(|entry| String::from_utf8(entry.value.to_vec()).unwrap())
}

/// Writes, and retries like an agent while the leader has not heard a quorum.
pub(super) async fn write(
    raft: &Raft<Tokio>,
    key: &str,
    value: &str,
) -> Result<Index, ProposeError> {
    let deadline = Tokio::now() + SOON;
    loop {
        match write_once(raft, key, value).await {
            Err(ProposeError::Unsettled) if Tokio::now() < deadline => {
                sleep::<Tokio>(Duration::from_millis(10)).await
            }
            outcome => return outcome,
        }
    }
}

/// Writes and checks that it took effect.
pub(super) async fn write_once(
    raft: &Raft<Tokio>,
    key: &str,
    value: &str,
) -> Result<Index, ProposeError> {
    let (index, reply) = raft.propose(put(key, value)).await?;
    assert_eq!(reply, Reply::Took(true));
    Ok(index)
}
