//! The running agent: its parts and its shutdown.

use crate::acl_mode::AclModeDriver;
use crate::cluster_choice::ChoiceDriver;
use crate::first_start::FirstStart;
use crate::member_tags::MemberTagState;
use crate::wan_pool::WanMemory;
use arc_swap::ArcSwap;
use futures_util::future::OptionFuture;
use muster_agent::cluster::archives::SnapshotArchives;
use muster_agent::cluster::backup::ContinuousBackup;
use muster_agent::cluster::bootstrap::Bootstrap;
use muster_agent::cluster::identity::ROOT_TAG;
use muster_agent::cluster::requests::Router;
use muster_agent::dns;
use muster_agent::gossip::GossipPool;
use muster_agent::http::{Http, LiveHttpSettings};
use muster_agent::identity::AgentIdentity;
use muster_agent::node::events::UserEventStore;
use muster_agent::node::local::LocalAgent;
use muster_agent::node::subscriptions::Subscriptions;
use muster_agent::node::watches::ConfiguredWatches;
use muster_agent::support::certificates::CertificatesDigest;
use muster_agent::support::changes_under_way::ChangesUnderWay;
use muster_agent::support::connection_room::ConnectionRoom;
use muster_agent::support::hooks::AgentHooks;
use muster_agent::support::lifecycle::{AgentPhase, Lifecycle};
use muster_agent::support::source_filter::SourceFilter;
use muster_agent::support::start_error::StartError;
use muster_config::Config;
use muster_explain::{CrashLog, ExplainState};
use muster_gossip::Tags;
use muster_join::server_tags::ServerTags;
use muster_leader::reconcile::WAN_ADDR_TAG;
use muster_migration::Migrations;
use muster_model::simulation::{announced_format, announced_release};
use muster_model::{Instant, NodeId};
use muster_proxy::ConfiguredProxies;
use muster_raft::Raft;
use muster_rpc as rpc;
use muster_rpc::ServerStatus;
use muster_runtime::Incidents;
use muster_runtime::panics::Supervisor;
use muster_runtime::{Runtime, watch};
use muster_tls::AgentTls;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// How long a stopping server keeps working on writes forwarded by other agents. They may be waiting for an election.
const WRITE_DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How an agent shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownMode {
    /// Graceful leave: transfers leadership, leaves the Raft configuration and announces the leave by gossip.
    Leave,
    /// For a restart: transfers leadership, then stops without a leave, so that others see it as failed.
    Vanish,
}

/// A handle to a running agent. Clones refer to the same agent.
pub struct Agent<R: Runtime>(pub(crate) Arc<AgentInner<R>>);

pub(crate) struct AgentInner<R: Runtime> {
    pub config: Arc<Config>,
    pub node_id: NodeId,
    pub lifecycle: Lifecycle,
    pub lan: GossipPool<R>,
    pub wan: Option<GossipPool<R>>,
    pub wan_memory: WanMemory<R>,
    pub cluster_choice: ChoiceDriver,
    pub acl_mode: AclModeDriver,
    /// Held while the member list is passed on to the directory.
    pub learning: Mutex<()>,
    pub proxies: ConfiguredProxies,
    /// Serves requests here or forwards them to another server.
    pub router: Arc<Router<R>>,
    pub migrations: Arc<Migrations<R>>,
    /// Serves reads from the agent's cache, and keeps the cache current.
    pub subscriptions: Arc<Subscriptions<R>>,
    /// Registrations and their checks.
    pub local: LocalAgent<R>,
    pub events: Arc<UserEventStore>,
    pub watches: Arc<ConfiguredWatches<R>>,
    pub archives: SnapshotArchives<R>,
    pub started: Instant,
    pub crashes: CrashLog<R>,
    pub refusals: super::limits::RecentRefusals,
    pub explain: ExplainState,
    pub join_error: Mutex<Option<muster_explain::rules::JoinFailure>>,
    pub has_wan_join_failed: AtomicBool,
    pub has_reload_failed: AtomicBool,
    pub backup: Option<Arc<ContinuousBackup<R>>>,
    pub bootstrap: Arc<Bootstrap<R>>,
    /// The memory of all listeners' connections.
    pub connection_room: ConnectionRoom,
    /// DNS settings and counters.
    pub dns: Arc<dns::SharedDns>,
    /// Held during a reload. Identifies the certificates in use.
    pub reloads: tokio::sync::Mutex<CertificatesDigest>,
    /// The configuration of the last reload. Only its reloadable keys are in effect.
    pub reloaded: ArcSwap<Config>,
    pub first_start: FirstStart,
    pub http_settings: Arc<ArcSwap<LiveHttpSettings>>,
    /// Returns the HTTP server while it runs.
    pub http: OnceLock<Box<dyn Fn() -> Option<Http<R, Agent<R>>> + Send + Sync>>,
    pub rpc_limits: rpc::ListenerLimits,
    pub hooks: AgentHooks,
    pub supervisor: Supervisor,
    pub incidents: Incidents,
    pub rpc_served: Arc<rpc::Counters>,
    /// In-flight writes forwarded by other agents.
    pub changes: ChangesUnderWay,
    /// Who may connect to the RPC port without a certificate.
    pub rpc_sources: SourceFilter,
    /// The status that this server announces to RPC clients.
    pub status: watch::Sender<ServerStatus>,
    /// Ends when the status is [`ServerStatus::Closing`].
    pub rpc_server: Mutex<Option<R::JoinHandle<()>>>,
    /// Held while the tags change, so that gossip gets the changes in order.
    pub member_tags: tokio::sync::Mutex<MemberTagState>,
    pub tls: Arc<AgentTls>,
    /// `None` unless the agent gets or issues certificates of the built-in CA.
    pub identity: Option<Arc<AgentIdentity<R>>>,
    /// Whether the task that warns of certificate expiry is running.
    pub watches_expiry: AtomicBool,
    /// Set once `retry_join` has given up: the number of attempts, and the suffix of the configuration key.
    pub gave_up: OnceLock<(u32, &'static str)>,
    /// The HTTP and DNS server tasks, which end once they have drained.
    pub servers: Mutex<Vec<R::JoinHandle<()>>>,
    /// Tasks that are aborted at shutdown.
    pub tasks: Mutex<Vec<R::JoinHandle<()>>>,
}

impl<R: Runtime> Clone for Agent<R> {
    fn clone(&self) -> Agent<R> {
        Agent(self.0.clone())
    }
}

impl<R: Runtime> Agent<R> {
    /// The configuration at startup. A reload does not change it.
    pub fn config(&self) -> &Config {
        &self.0.config
    }

    /// The node ID, which is stable across restarts.
    pub fn node_id(&self) -> NodeId {
        self.0.node_id
    }

    /// The Raft node; `None` on a client agent.
    pub fn raft(&self) -> Option<&Raft<R>> {
        self.0.router.raft()
    }

    /// The gossip pool of this datacenter's agents.
    pub fn lan(&self) -> &GossipPool<R> {
        &self.0.lan
    }

    /// The gossip pool of all datacenters' servers; `None` on a client agent or with the WAN port disabled.
    pub fn wan(&self) -> Option<&GossipPool<R>> {
        self.0.wan.as_ref()
    }

    /// The HTTP server, until it has drained. It also collects the agent's metrics.
    pub(crate) fn http(&self) -> Option<Http<R, Agent<R>>> {
        self.0.http.get()?()
    }

    pub(crate) fn local(&self) -> &LocalAgent<R> {
        &self.0.local
    }

    pub(crate) fn router(&self) -> &Router<R> {
        &self.0.router
    }

    pub(crate) fn subscriptions(&self) -> &Subscriptions<R> {
        &self.0.subscriptions
    }

    /// Spawns a task that is aborted at shutdown.
    pub(crate) fn keep(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.0.tasks.lock().expect("no panic while held");
        tasks.push(R::spawn(task));
    }

    /// Completes when shutdown begins. Blocking queries should then return their current result.
    pub(crate) async fn stopping(&self) {
        self.0.lifecycle.stopping().await;
    }

    /// Completes when the agent has stopped.
    pub async fn stopped(&self) {
        self.0.lifecycle.reached(AgentPhase::Stopped).await;
    }

    /// The error that made the agent stop by itself, if any.
    pub fn failure(&self) -> Result<(), StartError> {
        if let Some(why) = self
            .0
            .identity
            .as_ref()
            .and_then(|identity| identity.refusal.get())
        {
            return Err(StartError::Identity(why.clone()));
        }
        match self.0.gave_up.get() {
            Some(&(attempts, suffix)) => Err(StartError::GaveUp { attempts, suffix }),
            None => Ok(()),
        }
    }

    /// Completes when the leave has finished or was skipped.
    pub(crate) async fn left(&self) {
        self.0.lifecycle.reached(AgentPhase::Left).await;
    }

    /// Shuts down gracefully: in-flight requests finish and blocking queries return their current result. With
    /// [`ShutdownMode::Leave`] the agent leaves the cluster first. A second call waits for the first.
    pub async fn shutdown(&self, mode: ShutdownMode) {
        if !self.0.lifecycle.enter(AgentPhase::Leaving) {
            return self.stopped().await;
        }
        match mode {
            ShutdownMode::Leave => self.leave_cluster().await,
            ShutdownMode::Vanish => self.hand_over().await,
        }
        self.lan().stop_delivery().await;
        self.0.watches.end();
        self.0.proxies.apply(Vec::new(), &self.0.subscriptions);
        self.0.lifecycle.enter(AgentPhase::Left);
        self.0.lifecycle.enter(AgentPhase::Draining);
        let servers = std::mem::take(&mut *self.0.servers.lock().expect("no panic while held"));
        for server in servers {
            // Each has its own drain timeout.
            let _ = server.await;
        }
        self.0.changes.finished::<R>(WRITE_DRAIN_TIMEOUT).await;
        self.0.status.send(ServerStatus::Closing);
        let rpc_server = self
            .0
            .rpc_server
            .lock()
            .expect("no panic while held")
            .take();
        tokio::join!(biased; self.local().rest(), OptionFuture::from(rpc_server));
        if let Some(raft) = self.raft() {
            raft.shutdown().await;
        }
        if let Some(backup) = &self.0.backup {
            backup.finish().await;
        }
        self.lan().shutdown().await;
        if let Some(wan) = self.wan() {
            wan.shutdown().await;
        }
        self.0.crashes.note_shutdown().await;
        self.0.lifecycle.enter(AgentPhase::Stopped);
        let tasks = std::mem::take(&mut *self.0.tasks.lock().expect("no panic while held"));
        tasks.iter().for_each(R::abort);
    }

    /// The tags this agent gossips, as Consul names them.
    pub(crate) fn tags(config: &Config, node_id: NodeId) -> Tags {
        let mut tags: BTreeMap<String, String> = config.member_tags.gossiped().collect();
        let mut tag = |key: &str, value: String| tags.insert(key.to_owned(), value);
        tag("dc", config.datacenter.to_string());
        tag("id", node_id.to_string());
        tag(
            "build",
            format!("{}:{}", muster_model::CONSUL_VERSION, announced_release()),
        );
        tag("vsn", "2".to_owned());
        tag("vsn_min", "2".to_owned());
        tag("vsn_max", "3".to_owned());
        tag("segment", String::new());
        tag("acls", u8::from(config.acl.enabled).to_string());
        if let Some(root) = &config.identity.root_in_use {
            tag(ROOT_TAG, root.clone());
        }
        if config.advertise_addr_wan != config.advertise_addr {
            tag(WAN_ADDR_TAG, config.advertise_addr_wan.to_string());
        }
        match &config.listen.rpc {
            Some(rpc) if config.server => {
                tag("raft_vsn", "3".to_owned());
                tag("ft_fs", "1".to_owned());
                tag("ft_si", "1".to_owned());
                if config.tls.rpc.identity.is_some() || config.tls.rpc.verify_incoming {
                    tag("use_tls", "1".to_owned());
                }
                tag(
                    "wan_join_port",
                    config
                        .listen
                        .serf_wan
                        .map_or_else(|| "-1".to_owned(), |wan| wan.port().to_string()),
                );
                let (expect, read_replica) = (config.bootstrap_expect, config.read_replica);
                ServerTags {
                    port: rpc.port(),
                    expect,
                    read_replica,
                    format: announced_format(),
                }
                .write(&mut tags);
            }
            Some(_) | None => drop(tag("role", "node".to_owned())),
        }
        Tags::parse(tags).expect(
            "names of datacenters and numbers are short, and member tags leave room for them",
        )
    }
}
