//! The running agent: its parts, and how it ends.

use crate::agent::assembly::certificates::CertificatesDigest;
use crate::agent::assembly::member_tags::MemberTagState;
use crate::agent::assembly::wan_pool::WanMemory;
use crate::agent::cluster::archives::SnapshotArchives;
use crate::agent::cluster::bootstrap::Bootstrap;
use crate::agent::cluster::requests::Router;
use crate::agent::dns;
use crate::agent::gossip::GossipPool;
use crate::agent::http::{Http, LiveHttpSettings};
use crate::agent::node::events::UserEventStore;
use crate::agent::node::local::LocalAgent;
use crate::agent::node::subscriptions::Subscriptions;
use crate::agent::node::watches::ConfiguredWatches;
use crate::agent::proxy::ConfiguredProxies;
use crate::agent::support::changes_under_way::ChangesUnderWay;
use crate::agent::support::hooks::AgentHooks;
use crate::agent::support::lifecycle::{AgentPhase, Lifecycle};
use crate::agent::support::start_error::StartError;
use crate::config::Config;
use crate::gossip::Tags;
use crate::logic::reconcile::WAN_ADDR_TAG;
use crate::logic::server_tags::ServerTags;
use crate::model::{FormatLevel, NodeId};
use crate::raft::Raft;
use crate::rpc;
use crate::rpc::ServerStatus;
use crate::runtime::{Runtime, watch};
use crate::tls::AgentTls;
use arc_swap::ArcSwap;
use futures_util::future::OptionFuture;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// How long a stopping server works on what other agents asked it to change. They may wait for an election.
const LAST_CHANGES: Duration = Duration::from_secs(10);

/// How an agent goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownMode {
    /// It leaves the cluster for good: hands leadership over, asks to be taken out of the configuration, and tells
    /// everyone.
    Leave,
    /// It stops to come back: it hands leadership over, and then others see it fail.
    Vanish,
}

/// A running agent. Clones are the same agent.
pub struct Agent<R: Runtime>(pub(crate) Arc<AgentInner<R>>);

pub(crate) struct AgentInner<R: Runtime> {
    pub config: Arc<Config>,
    pub node_id: NodeId,
    pub lifecycle: Lifecycle,
    pub lan: GossipPool<R>,
    pub wan: Option<GossipPool<R>>,
    pub wan_memory: WanMemory<R>,
    pub proxies: ConfiguredProxies,
    /// Carries requests out, here or through another server.
    pub router: Arc<Router<R>>,
    /// Answers reads from what this agent holds, and keeps that current.
    pub subscriptions: Arc<Subscriptions<R>>,
    /// Registrations and their checks.
    pub local: LocalAgent<R>,
    pub events: Arc<UserEventStore>,
    pub watches: Arc<ConfiguredWatches<R>>,
    pub archives: SnapshotArchives<R>,
    pub bootstrap: Arc<Bootstrap<R>>,
    /// What DNS answers by, and what it counted.
    pub dns: Arc<dns::SharedDns>,
    /// Held while the configuration is read again; has the certificates in use.
    pub reloads: tokio::sync::Mutex<CertificatesDigest>,
    /// The configuration as it was last taken over. Only the keys that can be reloaded are in force as they stand here.
    pub reloaded: ArcSwap<Config>,
    pub http_settings: Arc<ArcSwap<LiveHttpSettings>>,
    /// Gives the HTTP server for as long as it runs.
    pub http: OnceLock<Box<dyn Fn() -> Option<Http<R, Agent<R>>> + Send + Sync>>,
    pub rpc_limits: rpc::ListenerLimits,
    pub hooks: AgentHooks,
    pub rpc_served: Arc<rpc::Counters>,
    /// What other agents asked this one to change.
    pub changes: ChangesUnderWay,
    /// What callers are told about this server.
    pub status: watch::Sender<ServerStatus>,
    /// Ends when the status is [`ServerStatus::Closing`].
    pub rpc_server: Mutex<Option<R::JoinHandle<()>>>,
    /// Held while the tags change, so that gossip gets the changes in their order.
    pub member_tags: tokio::sync::Mutex<MemberTagState>,
    /// How connections of this agent are secured.
    pub tls: Arc<AgentTls>,
    /// Whether a task says when certificates expire.
    pub watches_expiry: AtomicBool,
    /// Attempts to join after which the agent gave up; unset while it has not.
    pub gave_up: OnceLock<(u32, &'static str)>,
    /// The HTTP and DNS servers, which end when they have drained.
    pub servers: Mutex<Vec<R::JoinHandle<()>>>,
    /// Everything that ends with the agent.
    pub tasks: Mutex<Vec<R::JoinHandle<()>>>,
}

impl<R: Runtime> Clone for Agent<R> {
    fn clone(&self) -> Agent<R> {
        Agent(self.0.clone())
    }
}

impl<R: Runtime> Agent<R> {
    /// What it was started with.
    pub fn config(&self) -> &Config {
        &self.0.config
    }

    /// Its node's id.
    pub fn node_id(&self) -> NodeId {
        self.0.node_id
    }

    /// Its Raft, if it is a server.
    pub fn raft(&self) -> Option<&Raft<R>> {
        self.0.router.raft()
    }

    /// Its LAN gossip pool.
    pub fn lan(&self) -> &GossipPool<R> {
        &self.0.lan
    }

    /// Its WAN gossip pool, if it is a server that has one.
    pub fn wan(&self) -> Option<&GossipPool<R>> {
        self.0.wan.as_ref()
    }

    /// Its HTTP server, until that has drained. The server also has the agent's metrics.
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

    /// Starts a task that ends with the agent.
    pub(crate) fn keep(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.0.tasks.lock().expect("no panic while held");
        tasks.push(R::spawn(task));
    }

    /// Completes when the agent begins to stop: waits should end with what they have.
    pub(crate) async fn stopping(&self) {
        self.0.lifecycle.stopping().await;
    }

    /// Completes when the agent has stopped.
    pub async fn stopped(&self) {
        self.0.lifecycle.reached(AgentPhase::Stopped).await;
    }

    /// Why it stopped by itself, if it did.
    pub fn failure(&self) -> Result<(), StartError> {
        match self.0.gave_up.get() {
            Some(&(attempts, suffix)) => Err(StartError::GaveUp { attempts, suffix }),
            None => Ok(()),
        }
    }

    /// Completes when the cluster has been left, or will not be.
    pub(crate) async fn left(&self) {
        self.0.lifecycle.reached(AgentPhase::Left).await;
    }

    /// Stops the agent. Requests under way are finished, blocking queries end with what they have; with
    /// [`ShutdownMode::Leave`] the cluster is left first. Calling it again waits for the first call's end.
    pub async fn shutdown(&self, mode: ShutdownMode) {
        if !self.0.lifecycle.enter(AgentPhase::Leaving) {
            return self.stopped().await;
        }
        match mode {
            ShutdownMode::Leave => self.leave_cluster().await,
            ShutdownMode::Vanish => self.hand_over().await,
        }
        self.0.watches.end();
        self.0.proxies.apply(Vec::new(), &self.0.subscriptions);
        self.0.lifecycle.enter(AgentPhase::Left);
        self.0.lifecycle.enter(AgentPhase::Draining);
        let servers = std::mem::take(&mut *self.0.servers.lock().expect("no panic while held"));
        for server in servers {
            // Each bounds how long it drains.
            let _ = server.await;
        }
        self.0.changes.finished::<R>(LAST_CHANGES).await;
        self.0.status.send(ServerStatus::Closing);
        let rpc_server = self.0.rpc_server.lock().expect("no panic while held").take();
        tokio::join!(biased; self.local().rest(), OptionFuture::from(rpc_server));
        if let Some(raft) = self.raft() {
            raft.shutdown().await;
        }
        self.lan().shutdown().await;
        if let Some(wan) = self.wan() {
            wan.shutdown().await;
        }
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
        tag("build", format!("{}:{}", crate::CONSUL_VERSION, crate::VERSION));
        tag("vsn", "2".to_owned());
        tag("vsn_min", "2".to_owned());
        tag("vsn_max", "3".to_owned());
        tag("segment", String::new());
        tag("acls", u8::from(config.acl.enabled).to_string());
        if config.advertise_addr_wan != config.advertise_addr {
            tag(WAN_ADDR_TAG, config.advertise_addr_wan.to_string());
        }
        match &config.listen.rpc {
            Some(rpc) if config.server => {
                tag("raft_vsn", "3".to_owned());
                tag("ft_fs", "1".to_owned());
                tag("ft_si", "1".to_owned());
                if config.tls.rpc.identity.is_some() {
                    tag("use_tls", "1".to_owned());
                }
                tag("wan_join_port", config.listen.serf_wan.map_or_else(|| "-1".to_owned(), |wan| wan.port().to_string()));
                let (expect, read_replica) = (config.bootstrap_expect, config.read_replica);
                ServerTags { port: rpc.port(), expect, read_replica, format: FormatLevel::NEWEST }.write(&mut tags);
            }
            Some(_) | None => drop(tag("role", "node".to_owned())),
        }
        Tags::parse(tags).expect("names of datacenters and numbers are short, and member tags leave room for them")
    }
}
