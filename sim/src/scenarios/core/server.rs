//! A server that has only Raft, and the RPCs that Raft needs.

use super::duties;
use super::ledger;
use super::observer::CoreObserver;
use crate::harness::Agent;
use crate::harness::cluster::Member;
use crate::harness::fault::forced::node_id;
use crate::harness::peers_file::{RAFT_DIRECTORY, RPC_PORT};
use crate::harness::real_agent::fatal;
use crate::harness::run::current_plan;
use bytes::Bytes;
use futures_util::FutureExt;
use muster_assembly::ShutdownMode;
use muster_config::Config;
use muster_model::{IncidentKind, NodeId};
use muster_raft::peers_file::{LeaderProbe, PeerTestimony};
use muster_raft::wal::{DoubtfulEnd, OpenWalError, Options, Wal, WalStorage};
use muster_raft::{
    Consistency, LogRebuild, LogSetup, Observer, OpenError, Raft, RpcPeers, Safeguards, method,
};
use muster_rpc::{Caller, Handler, Hello, Method, PeerRole, RpcLimits, RpcPool, ServerStatus};
use muster_runtime::{Disk, Incidents, Runtime, sleep, watch};
use muster_tls::AgentTls;
use serde_json::json;
use sim_record::HostId;
use sim_world::runtime::Sim;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Asks a server for its leader, before `peers.json` is applied.
const TESTIFY: Method = Method(100);
/// The same question, from a follower to its leader. It goes no further.
const CONFIRM: Method = Method(101);
const TESTIMONY_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_REBUILDS: usize = 3;
const CONTACTS_INTERVAL: Duration = Duration::from_millis(200);

type Testimony = (BTreeSet<NodeId>, Option<SocketAddr>, bool);

#[derive(Clone)]
pub(super) struct CoreServer {
    pub raft: Raft<Sim>,
    pub incidents: Incidents,
    contacts: Arc<Mutex<Contacts>>,
}

/// What a leader hears. It depends on the server's clock, which only its own tasks can read.
#[derive(Clone, Default)]
pub(super) struct Contacts {
    pub has_quorum: bool,
    /// The servers that keep up with its log.
    pub followers: BTreeSet<NodeId>,
}

impl CoreServer {
    pub(super) fn contacts(&self) -> Contacts {
        self.contacts.lock().expect("no panic while held").clone()
    }

    async fn publish_contacts(self) {
        loop {
            let committed = self.raft.stats().commit_index;
            sleep::<Sim>(CONTACTS_INTERVAL).await;

            let mut peers = self.raft.peers();
            peers.retain(|_, peer| peer.matched >= Some(committed));
            *self.contacts.lock().expect("no panic while held") = Contacts {
                has_quorum: self.leads().is_some()
                    && self.raft.leader_silence() == Some(Duration::ZERO),
                followers: peers.into_keys().collect(),
            };
        }
    }
}

#[derive(Clone)]
enum ServerPhase {
    Opening,
    Rebuilding(Arc<LogRebuild<Sim>>),
    Running(Raft<Sim>),
}

#[derive(Clone)]
struct RpcHandler {
    phase: Arc<Mutex<ServerPhase>>,
    status: watch::Receiver<ServerStatus>,
    pool: RpcPool<Sim>,
}

impl RpcHandler {
    fn enter(&self, phase: ServerPhase) {
        *self.phase.lock().expect("no panic while held") = phase;
    }
}

impl Handler for RpcHandler {
    async fn handle(&self, _: Caller, called: Method, body: Bytes) -> Result<Bytes, String> {
        let phase = self.phase.lock().expect("no panic while held").clone();
        match phase {
            ServerPhase::Running(raft) if method::is_raft(called) => {
                raft.handle_rpc(called, body).await
            }
            ServerPhase::Running(raft) => {
                let pool = (called == TESTIFY).then_some(&self.pool);
                Ok(json!(testify(&raft, pool).await).to_string().into())
            }
            ServerPhase::Rebuilding(rebuild) => rebuild.handle_rpc(called, body).await,
            ServerPhase::Opening => Err("this server is starting".to_owned()),
        }
    }

    fn status(&self) -> watch::Receiver<ServerStatus> {
        self.status.clone()
    }
}

/// With a `pool`, a follower has its leader confirm, as an agent does by forwarding a consistent read.
async fn testify(raft: &Raft<Sim>, pool: Option<&RpcPool<Sim>>) -> Testimony {
    let leadership = raft.leadership();
    let is_follower = !leadership.is_us();
    let is_confirmed = match leadership.leader.zip(pool) {
        Some((leader, pool)) if is_follower => ask(pool, leader.addr, CONFIRM).await.is_confirmed,
        _ => raft.read_view(Consistency::Consistent).await.is_ok(),
    };

    let leader = raft.leadership().leader.map(|leader| leader.addr);
    let voters = raft.configuration().voter_sets.everyone();
    (voters, leader, is_confirmed && leader.is_some())
}

async fn ask(pool: &RpcPool<Sim>, server: SocketAddr, question: Method) -> PeerTestimony {
    let calling = pool.call(server, question, Bytes::new(), TESTIMONY_TIMEOUT);
    let reply = calling.await.ok();

    let testimony = reply.and_then(|it| serde_json::from_slice(&it).ok());
    let (voters, leader, is_confirmed): Testimony = testimony.unwrap_or_default();
    PeerTestimony {
        voters,
        leader,
        is_confirmed,
    }
}

fn leader_probe(pool: RpcPool<Sim>) -> LeaderProbe {
    Box::new(move |server| {
        let pool = pool.clone();
        async move { ask(&pool, server, TESTIFY).await }.boxed()
    })
}

/// The parts of a process that outlive a failed attempt to open Raft.
struct Starting {
    member: Member,
    config: Config,
    disk: <Sim as Runtime>::Disk,
    pool: RpcPool<Sim>,
    incidents: Incidents,
    observer: Arc<CoreObserver>,
}

enum OpenFailure {
    /// Other servers can repair it.
    Damage(String),
    /// The last record is torn or damaged, and other servers may have it.
    Doubt,
    Other(String),
}

impl Starting {
    fn peers(&self) -> RpcPeers<Sim> {
        RpcPeers::new(self.pool.clone(), Arc::new(|_| None))
    }

    async fn try_open(&self, doubtful_end: DoubtfulEnd) -> Result<Raft<Sim>, OpenFailure> {
        let opening = Wal::<Sim>::open_with(self.disk.clone(), Options::default(), doubtful_end);
        let log = match opening.await {
            Ok(wal) => WalStorage::new(wal),
            Err(OpenWalError::DoubtfulEnd) => return Err(OpenFailure::Doubt),
            Err(error @ OpenWalError::Damaged(_)) => {
                return Err(OpenFailure::Damage(error.to_string()));
            }
            Err(error) => return Err(OpenFailure::Other(error.to_string())),
        };

        let wal = log.handle();
        let member = self.member.clone();
        let setup = LogSetup {
            id: node_id(member.host),
            tuning: self.config.raft.clone(),
            disk: self.disk.clone(),
            space: log.log_disk(),
            log,
            peers: self.peers(),
            on_fatal: Arc::new(move |why| fatal(&member, why)),
        };
        let safeguards = Safeguards {
            observer: Some(self.observer.clone()),
            incidents: self.incidents.clone(),
            wal: Some(wal.clone()),
            backup: None,
            leader_probe: Some(leader_probe(self.pool.clone())),
        };

        match Raft::open_guarded(setup, safeguards).await {
            Ok(raft) => Ok(raft),
            Err(error @ OpenError::SnapshotMissing { .. }) => {
                wal.closed().await;
                Err(OpenFailure::Damage(error.to_string()))
            }
            Err(error) => {
                // The operator reads that the file is wrong for this server, and takes it back.
                if let OpenError::PeersFile(_) = error {
                    let _tried_again_at_the_next_start = self.disk.remove("peers.json");
                }
                Err(OpenFailure::Other(error.to_string()))
            }
        }
    }

    async fn open(&self, handler: &RpcHandler) -> Result<Raft<Sim>, String> {
        let mut doubtful_end = DoubtfulEnd::Refuse;
        for _ in 0..=MAX_REBUILDS {
            let needs_repair = match self.try_open(doubtful_end).await {
                Ok(raft) => return Ok(raft),
                Err(OpenFailure::Other(error)) => return Err(error),
                Err(OpenFailure::Damage(damage)) => {
                    self.incidents.record(IncidentKind::LogDamaged, damage);
                    true
                }
                Err(OpenFailure::Doubt) => {
                    doubtful_end = DoubtfulEnd::CutOff;
                    false
                }
            };

            let id = node_id(self.member.host);
            let rebuild =
                LogRebuild::open(id, self.disk.clone(), self.peers(), self.incidents.clone());
            let rebuild = Arc::new(rebuild.await.map_err(|error| error.to_string())?);
            handler.enter(ServerPhase::Rebuilding(rebuild.clone()));

            let others = self
                .member
                .servers
                .iter()
                .filter(|it| **it != self.member.host);
            let addresses: Vec<_> = others.map(|it| it.addr(RPC_PORT)).collect();
            let rebuilt = rebuild
                .run(|| std::future::ready(addresses.clone()).boxed())
                .await;
            if needs_repair {
                rebuilt.map_err(|error| error.to_string())?;
            }
            handler.enter(ServerPhase::Opening);
        }
        Err("its repairs keep failing".to_owned())
    }
}

fn configure(host: HostId) -> Result<Config, String> {
    let mut text = json!({"node_name": host.to_string(), "data_dir": "/data", "server": true});
    let plan = current_plan();
    let own = plan.agent_settings.get(&host).into_iter().flatten();
    for (key, value) in plan.settings.iter().chain(own) {
        text[key] = value.clone();
    }
    if plan.has(sim_plan::Feature::ReadLease) {
        text["performance"]["read_lease"] = json!(true);
    }
    sim_plan::agent_config::load(host, &text).map_err(|error| error.to_string())
}

impl Agent for CoreServer {
    type Error = String;

    async fn start(member: Member) -> Result<CoreServer, String> {
        let host = member.host;
        let config = configure(host)?;
        let hello = Hello {
            role: PeerRole::Server,
            datacenter: config.datacenter.clone(),
            node: config.node_name.clone(),
        };
        let tls = Arc::<AgentTls>::default();
        let pool = RpcPool::new(hello.clone(), RpcLimits::default(), tls.clone());

        let (announce, status) = watch::channel(ServerStatus::Serving);
        let handler = RpcHandler {
            phase: Arc::new(Mutex::new(ServerPhase::Opening)),
            status,
            pool: pool.clone(),
        };
        let listener = Sim::tcp_listen(host.addr(RPC_PORT)).await;
        drop(Sim::spawn(muster_rpc::serve::<Sim, _>(
            listener.map_err(|error| error.to_string())?,
            hello,
            handler.clone(),
            (RpcLimits::default(), tls),
            Arc::default(),
        )));

        let observer = Arc::new(CoreObserver::new(host));
        let incidents = Incidents::new::<Sim>();
        let listener = observer.clone();
        incidents.listen(move |kind| listener.incident(kind));

        let starting = Starting {
            disk: Sim::disk(Path::new(RAFT_DIRECTORY)).map_err(|error| error.to_string())?,
            pool,
            incidents: incidents.clone(),
            observer: observer.clone(),
            member,
            config,
        };
        let raft = Box::pin(starting.open(&handler)).await?;
        handler.enter(ServerPhase::Running(raft.clone()));

        let stats = raft.stats();
        let last_term = stats.last_log_term.max(stats.snapshot_term);
        ledger::with(|ledger| ledger.note_start(host, last_term));

        drop(Sim::spawn(observer.follow(raft.clone())));
        let working = duties::work(host, raft.clone());
        drop(Sim::spawn(async move {
            working.await;
            drop(announce);
        }));

        let server = CoreServer {
            raft,
            incidents,
            contacts: Arc::default(),
        };
        drop(Sim::spawn(server.clone().publish_contacts()));
        Ok(server)
    }

    async fn stopped(&self) {
        std::future::pending().await
    }

    async fn stop(&self, _: ShutdownMode) {
        self.raft.shutdown().await;
    }

    fn leads(&self) -> Option<u64> {
        let leadership = self.raft.leadership();
        leadership.is_us().then_some(leadership.term)
    }
}
