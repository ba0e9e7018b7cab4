//! Opens a server's Raft node, after repairing its files from other servers if they are damaged.

use super::leader_probe::leader_probe;
use super::listeners::{Listeners, listen_for_rpc};
use super::start::{LAN_MEMBERS, hello_of, rpc_limits};
use bytes::Bytes;
use futures_util::FutureExt;
use muster_agent::cluster::bootstrap::CLAIM_NAME;
use muster_agent::discover::{addresses_of, hosts_of};
use muster_agent::gossip::remembered_members;
use muster_agent::support::directory::Directory;
use muster_agent::support::hooks::AgentHooks;
use muster_agent::support::source_filter::SourceFilter;
use muster_agent::support::start_error::StartError;
use muster_agent::support::start_wait::{RemoteStep, StartWait};
use muster_agent::wire::{self, AgentResponse, Refusal};
use muster_config::{Config, JoinEntry};
use muster_model::{IncidentKind, NodeId};
use muster_raft::wal::{DoubtfulEnd, OpenWalError, Options, Wal, WalStorage};
use muster_raft::{
    self as raft, LogRebuild, Observer, OpenError, Raft, RebuildError, RpcPeers, Safeguards,
};
use muster_rpc::{self as rpc, Caller, Handler, Method, PeerRole, ServerStatus};
use muster_runtime::{Disk, Executor, Incidents, Runtime, watch};
use muster_tls::AgentTls;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

/// A disk that spoils this many repairs in a row is not worth another.
const MAX_REBUILDS: usize = 3;
/// The most addresses that are asked whether they are a server's.
const MAX_GUESSES: usize = 64;

/// The parts of a starting agent that Raft needs.
pub(super) struct RaftStart<'a, R: Runtime> {
    pub config: &'a Config,
    pub id: NodeId,
    pub data_dir: &'a R::Disk,
    pub hooks: &'a AgentHooks,
    pub calls: &'a rpc::RpcPool<R>,
    pub directory: &'a Arc<Directory>,
    pub tls: &'a Arc<AgentTls>,
    pub incidents: &'a Incidents,
    pub wait: &'a StartWait,
}

impl<R: Runtime> RaftStart<'_, R> {
    /// Opens Raft if this agent is a server. `listeners` are closed during a repair, so that clients turn to another
    /// agent at once, and are bound again after it.
    pub(super) async fn open(
        self,
        data_dir: &Path,
        mut listeners: Listeners<R>,
    ) -> Result<(Option<Raft<R>>, Listeners<R>), StartError> {
        if !self.config.server {
            return Ok((None, listeners));
        }

        let path = data_dir.join("raft");
        let disk = R::disk(&path).map_err(|source| StartError::RaftFolder { path, source })?;
        log_is_there(&disk)?;
        let observer = self
            .hooks
            .observer
            .as_ref()
            .map(|observer| observer(self.id));
        if let Some(observer) = observer.clone() {
            self.incidents.listen(move |kind| observer.incident(kind));
        }

        let mut rebuilds = 0;
        let mut doubtful_end = DoubtfulEnd::Refuse;
        loop {
            let opening = self.try_open(disk.clone(), observer.clone(), doubtful_end);
            let error = match opening.await {
                Ok(raft) => return Ok((Some(raft), listeners)),
                Err(error) => error,
            };
            match &error {
                _ if rebuilds == MAX_REBUILDS => return Err(error),
                StartError::Wal(OpenWalError::Damaged(damage)) if !damage.is_of_newer_release() => {
                    self.incidents.record(IncidentKind::LogDamaged, damage);
                }
                StartError::Raft(OpenError::SnapshotMissing { .. }) => {}
                StartError::Wal(OpenWalError::DoubtfulEnd) => doubtful_end = DoubtfulEnd::CutOff,
                _ => return Err(error),
            }

            drop(listeners);
            let listener = listen_for_rpc::<R>(self.config).await?;
            let rebuild = Box::pin(self.rebuild(disk.clone(), listener));
            if let Err(why) = self.wait.during(RemoteStep::Repair, rebuild).await {
                if matches!(error, StartError::Wal(OpenWalError::DoubtfulEnd)) {
                    tracing::warn!("the log's last record passes for a torn write: {why}");
                } else {
                    tracing::warn!("the damage cannot be repaired: {why}");
                    return Err(error);
                }
            }
            listeners = Listeners::open(self.config).await?;
            rebuilds += 1;
        }
    }

    async fn try_open(
        &self,
        disk: R::Disk,
        observer: Option<Arc<dyn Observer>>,
        doubtful_end: DoubtfulEnd,
    ) -> Result<Raft<R>, StartError> {
        // Their tasks stay on the executor that opens them.
        let opening = Wal::<R>::open_with(disk.clone(), Options::default(), doubtful_end);
        let log = WalStorage::new(R::run_on(Executor::Control, opening).await?);
        let wal = log.handle();
        let setup = raft::LogSetup {
            id: self.id,
            tuning: self.config.raft.clone(),
            disk,
            space: log.log_disk(),
            log,
            peers: self.peers(),
            on_fatal: self.hooks.on_fatal.clone(),
        };
        let safeguards = Safeguards {
            observer,
            incidents: self.incidents.clone(),
            wal: Some(wal.clone()),
            backup: self
                .config
                .backup
                .is_some()
                .then(|| Arc::new(muster_raft::BackupFeed::new(&R::ledger()))),
            leader_probe: Some(leader_probe(self.probe_pool())),
        };

        let opened = R::run_on(Executor::Control, Raft::open_guarded(setup, safeguards)).await;
        if let Err(OpenError::SnapshotMissing { .. }) = opened {
            wal.closed().await;
        }
        Ok(opened?)
    }

    /// A pool that names this server's cluster but claims no node ID. A server that has just moved, or is a copy, would
    /// otherwise be rejected as a clone, and conclude that there is no leader.
    fn probe_pool(&self) -> rpc::RpcPool<R> {
        let guard = Arc::new(self.calls.guard().without_node_id());
        rpc::RpcPool::guarded(
            hello_of(self.config),
            rpc_limits::<R>(self.config),
            self.tls.clone(),
            rpc::SourceAddress::of(&self.config.listen),
            guard,
        )
    }

    /// Server addresses come from gossip, which learns of a new one before the Raft configuration does.
    fn peers(&self) -> RpcPeers<R> {
        let directory = self.directory.clone();
        RpcPeers::new(
            self.calls.clone(),
            Arc::new(move |id| directory.find(id).map(|server| server.addr)),
        )
    }

    async fn rebuild(
        &self,
        disk: R::Disk,
        listener: Option<R::TcpListener>,
    ) -> Result<(), RebuildError> {
        let rebuild = Arc::new(
            LogRebuild::<R>::open(self.id, disk, self.peers(), self.incidents.clone()).await?,
        );
        let (announce, status) = watch::channel(ServerStatus::CutOff);
        let members = remembered_members(self.data_dir, LAN_MEMBERS);
        let handler = RebuildingServer {
            rebuild: rebuild.clone(),
            sources: SourceFilter::of_rpc(self.config).into(),
            members: members.values().map(SocketAddr::ip).collect(),
            status,
        };

        let serving = async {
            let Some(listener) = listener else { return };
            let limits = (rpc_limits::<R>(self.config), self.tls.clone());
            rpc::serve_guarded::<R, _>(
                listener,
                hello_of(self.config),
                handler,
                limits,
                Arc::default(),
                self.calls.guard().clone(),
            )
            .await;
        };
        let rebuilding = async {
            let outcome = rebuild.run(|| self.guess_servers().boxed()).await;
            announce.send(ServerStatus::Closing);
            outcome
        };
        tokio::join!(biased; rebuilding, serving).0
    }

    /// The join addresses and the members from before the restart, with this server's own RPC port.
    async fn guess_servers(&self) -> Vec<SocketAddr> {
        let Some(port) = self.config.listen.rpc.map(|own| own.port()) else {
            return Vec::new();
        };
        let entries = self.config.retry_join.iter().chain(&self.config.start_join);

        let mut guesses = Vec::new();
        for entry in entries {
            let Ok(entry) = JoinEntry::parse(entry) else {
                continue;
            };
            for host in hosts_of::<R>(&entry, &self.hooks.shell)
                .await
                .unwrap_or_default()
            {
                let found = addresses_of::<R>(&host, port).await.unwrap_or_default();
                guesses.extend(found.iter().map(|addr| SocketAddr::new(addr.ip(), port)));
            }
        }

        // The file does not say which of them are servers, so each call begins at another one.
        let mut members =
            Vec::from_iter(remembered_members(self.data_dir, LAN_MEMBERS).into_values());
        if members.len() > MAX_GUESSES {
            let first = R::random() as usize % members.len();
            members.rotate_left(first);
        }
        guesses.extend(members.iter().map(|addr| SocketAddr::new(addr.ip(), port)));

        guesses.retain(|addr| addr.ip() != self.config.advertise_addr);
        guesses.truncate(MAX_GUESSES);
        guesses
    }
}

/// Serves the RPC port until Raft can open.
#[derive(Clone)]
struct RebuildingServer<R: Runtime> {
    rebuild: Arc<LogRebuild<R>>,
    sources: Arc<SourceFilter>,
    /// Those from before the restart.
    members: Arc<[IpAddr]>,
    status: watch::Receiver<ServerStatus>,
}

impl<R: Runtime> Handler for RebuildingServer<R> {
    async fn handle(&self, caller: Caller, method: Method, body: Bytes) -> Result<Bytes, String> {
        match method {
            _ if raft::method::is_raft(method) && caller.role == PeerRole::Server => {
                self.rebuild.handle_rpc(method, body).await
            }
            // The caller knows that this had no effect, and tries another server.
            wire::AGENT | wire::AGENT_WITH_TOKEN | wire::AGENT_FOR_DATACENTER => Ok(
                wire::encode_response(&AgentResponse::Refused(Refusal::NotLeader(None))),
            ),
            _ => Err("this server is rebuilding its log".to_owned()),
        }
    }

    fn check_source(&self, source: IpAddr) -> Result<(), String> {
        let is_member = |ip| self.members.contains(&ip);
        self.sources.check(source, is_member, R::now)
    }

    fn status(&self) -> watch::Receiver<ServerStatus> {
        self.status.clone()
    }
}

/// Refuses a data directory that has a claim or snapshot but no Raft log. Without its votes and entries this server
/// could vote twice in a term, or lead without writes that it acknowledged. The log's first segment is durable before
/// any claim or snapshot is written.
fn log_is_there<D: Disk>(disk: &D) -> Result<(), StartError> {
    let missing = |source| StartError::RaftFolder {
        path: "raft".into(),
        source,
    };
    let (log, snapshots) = (
        disk.list("wal").map_err(missing)?,
        disk.list("snapshots").map_err(missing)?,
    );
    let claimed = disk
        .list("")
        .map_err(missing)?
        .iter()
        .any(|name| name == CLAIM_NAME);
    if log.is_empty() && (claimed || !snapshots.is_empty()) {
        Err(StartError::LogGone)
    } else {
        Ok(())
    }
}
