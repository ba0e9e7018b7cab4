//! Agent startup: identity, sockets and the Raft log, then the background tasks.

use crate::access_control::with_acl_tags;
use crate::acl_mode::AclModeDriver;
use crate::cluster_choice::ChoiceDriver;
use crate::cluster_mark::{open_guard, settle_guard, with_cluster_tags};
use crate::first_start::FirstStart;
use crate::handle::{Agent, AgentInner, ShutdownMode};
use crate::listeners::Listeners;
use crate::member_tags::MemberTagState;
use crate::raft_start::RaftStart;
use crate::reload::log_warnings;
use crate::wan_pool::WanMemory;
use arc_swap::ArcSwap;
use futures_util::TryFutureExt;
use muster_agent::cluster::access::AccessControl;
use muster_agent::cluster::archives::{SnapshotArchives, TemporaryFiles};
use muster_agent::cluster::backup::{ContinuousBackup, check_backup_dir};
use muster_agent::cluster::bootstrap::{Bootstrap, check_claim};
use muster_agent::cluster::coordinates::send_coordinates;
use muster_agent::cluster::journal::JournalWriter;
use muster_agent::cluster::leader::{LeaderDuties, LeaderState};
use muster_agent::cluster::requests::Router;
use muster_agent::dns::{self, ContainerDns, Dns};
use muster_agent::gossip::{self, PoolEncryption, RejoinAfterLeave, WAN_KEYRING};
use muster_agent::http::{Http, HttpSettings};
use muster_agent::identity::AgentIdentity;
use muster_agent::node::events::{EventReceiver, RemoteJobs, UserEventStore};
use muster_agent::node::local::{LocalAgent, RegistrationDriver};
use muster_agent::node::subscriptions::Subscriptions;
use muster_agent::node::watches::ConfiguredWatches;
use muster_agent::support::certificates::{CertificatesDigest, load_certificates};
use muster_agent::support::changes_under_way::ChangesUnderWay;
use muster_agent::support::connection_room::ConnectionRoom;
use muster_agent::support::data_dir::{self, DataDir, DataDirError};
use muster_agent::support::directory::Directory;
use muster_agent::support::hooks::AgentHooks;
use muster_agent::support::lifecycle::Lifecycle;
use muster_agent::support::pending_responses::max_received_reply_bytes;
use muster_agent::support::source_filter::SourceFilter;
use muster_agent::support::start_error::{StartError, check_scripts};
use muster_agent::support::start_wait::{RemoteStep, StartWait};
use muster_agent::wire::PoolKind;
use muster_checks::ProbeSetting;
use muster_checks::docker::USUAL_SOCKET;
use muster_config::{AgentTokenKind, Config, IdentityMode, ScriptChecks};
use muster_containers::rules::{HostScripts, RegistrarOptions};
use muster_containers::{ContainerRegistrar, LocalRegistry};
use muster_explain::CrashLog;
use muster_gossip::Tags;
use muster_migration::Migrations;
use muster_model::simulation::if_planted;
use muster_model::{NodeId, NodeName, RaftHistory};
use muster_node::watches::check_filters;
use muster_proxy::ConfiguredProxies;
use muster_raft::{Consistency, Raft};
use muster_rpc as rpc;
use muster_runtime::panics::Supervisor;
use muster_runtime::without_disk;
use muster_runtime::{Executor, Incidents, Runtime};
use muster_tls::AgentTls;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc;

/// How long in-flight requests may take during shutdown.
const DRAIN: Duration = Duration::from_secs(5);

/// Queue length for events and queries of the WAN pool.
const WAN_EVENTS: usize = 16;

pub(super) const LAN_MEMBERS: &str = "serf/local.snapshot";

/// Starts an agent and returns once it serves requests.
///
/// The process belongs to the caller, so a fatal error does not end it: the agent calls `AgentHooks::on_fatal`.
pub async fn start<R: Runtime>(config: Config, hooks: AgentHooks) -> Result<Agent<R>, StartError> {
    let on_fatal = hooks.on_fatal.clone();
    let supervisor =
        Supervisor::new(move |message| on_fatal(&format!("a task panicked: {message}")));

    start_supervised(config, hooks, supervisor, StartWait::default()).await
}

/// [`start`], with fatal panics reported to `supervisor` instead of the hooks.
pub(crate) async fn start_supervised<R: Runtime>(
    config: Config,
    hooks: AgentHooks,
    supervisor: Supervisor,
    wait: StartWait,
) -> Result<Agent<R>, StartError> {
    let opening = Box::pin(open_agent(config, hooks, supervisor.clone(), wait));
    supervisor.scope(opening).await
}

async fn open_agent<R: Runtime>(
    mut config: Config,
    hooks: AgentHooks,
    supervisor: Supervisor,
    wait: StartWait,
) -> Result<Agent<R>, StartError> {
    let path = config.data_dir.clone().ok_or(StartError::NoDataDir)?;
    let settings = HttpSettings::from_config(&config)?;
    let disk = data_dir::lock::<R>(&path, &config)?;
    let first_start = Box::pin(FirstStart::check::<R>(&config, &disk, &hooks.shell));
    let first_start = wait.during(RemoteStep::Join, first_start).await?;

    let DataDir { disk, node_id } = data_dir::open_locked::<R>(disk, path.clone(), &config).await?;
    check_claim(&disk)?;
    if let Some(backup) = &config.backup {
        let checked = check_backup_dir::<R>(backup).await;
        checked.map_err(|source| StartError::BackupDir {
            path: backup.dir.clone(),
            source,
        })?;
    }
    muster_agent::cluster::federation::check_primary(&config, &disk).await?;
    check_filters(&config).map_err(StartError::Watch)?;
    check_scripts(&config, config.check_tuning.scripts)?;
    let identity = Box::pin(AgentIdentity::open(&mut config, &disk, &hooks));
    let identity = wait
        .during(RemoteStep::Enrollment, identity)
        .await
        .map_err(StartError::Identity)?;
    assemble(
        config,
        hooks,
        supervisor,
        settings,
        (path, DataDir { disk, node_id }, first_start),
        identity,
        wait,
    )
    .await
}

async fn assemble<R: Runtime>(
    config: Config,
    hooks: AgentHooks,
    supervisor: Supervisor,
    settings: HttpSettings,
    (path, DataDir { disk, node_id }, first_start): (PathBuf, DataDir<R::Disk>, FirstStart),
    identity: Option<AgentIdentity<R>>,
    wait: StartWait,
) -> Result<Agent<R>, StartError> {
    let temp_files = TemporaryFiles::open(disk.clone()).map_err(|source| DataDirError::Io {
        path: path.clone(),
        source,
    })?;
    let (tls, certificates, local) = open_local::<R>(&config, node_id, &disk, &hooks).await?;
    identity
        .iter()
        .try_for_each(|identity| identity.install(&tls))
        .map_err(StartError::Identity)?;
    let incidents = Incidents::new::<R>();
    let listeners = Listeners::<R>::open(&config).await?;
    let connection_room = ConnectionRoom::new::<R>();
    let dns = Arc::new(dns::SharedDns::new::<R>(&config, connection_room.clone())?);
    let hello = hello_of(&config);
    let directory = Arc::new(Directory::new(R::random()));
    let guard = open_guard(
        &config,
        node_id,
        &disk,
        directory.clone(),
        incidents.clone(),
    );
    let calls = rpc::RpcPool::<R>::guarded(
        hello.clone(),
        rpc_limits::<R>(&config),
        tls.clone(),
        rpc::SourceAddress::of(&config.listen),
        guard.clone(),
    );
    // Raft starts before gossip: an agent announced as a server must be able to serve.
    let raft_start = RaftStart {
        config: &config,
        id: node_id,
        data_dir: &disk,
        hooks: &hooks,
        calls: &calls,
        directory: &directory,
        tls: &tls,
        incidents: &incidents,
        wait: &wait,
    };
    let (raft, listeners) = Box::pin(raft_start.open(&path, listeners)).await?;
    let cluster_choice = ChoiceDriver::open(R::now(), &config, &disk);
    match &raft {
        Some(raft) => settle_guard(&guard, raft, &disk).await,
        None => guard.set_cluster(rpc::ClusterMark {
            id: cluster_choice.cluster(),
            epoch: 0,
        }),
    }
    let ((public, events), (of_wan, heard_in_wan)) =
        (UserEventStore::new(), mpsc::channel(WAN_EVENTS));
    let history = raft.as_ref().map(Raft::history).unwrap_or_default();
    let acl_mode = AclModeDriver::open(&disk);
    let (lan, wan) = match start_gossip::<R>(
        &config,
        node_id,
        &disk,
        (&guard, &history, &acl_mode),
        [public, of_wan],
    )
    .await
    {
        Ok(pools) => pools,
        Err(e) => return Err(give_up(raft, e).await),
    };
    let (config, lifecycle, leader) = (
        Arc::new(config),
        Lifecycle::default(),
        Arc::new(LeaderState::default()),
    );
    let access = AccessControl::open(config.clone(), disk.clone()).guarding(raft.as_ref());
    let migrations = Arc::new(Migrations::default());
    let router = Router::new(
        config.clone(),
        raft,
        (calls, directory),
        access,
        leader.clone(),
        lifecycle.clone(),
    );
    let router = Arc::new(router.with_delegate(migrations.clone()));
    let subscriptions = Arc::new(Subscriptions::new(router.clone()));
    let events = Arc::new(events);
    let watches = ConfiguredWatches::new(
        subscriptions.clone(),
        events.clone(),
        lan.clone(),
        hooks.docker.clone(),
        hooks.shell.clone(),
    );
    let agent = Agent(Arc::new(AgentInner {
        member_tags: MemberTagState::new(&config.member_tags).into(),
        reloaded: ArcSwap::new(config.clone()),
        http: OnceLock::new(),
        http_settings: settings.live.clone(),
        rpc_limits: rpc_limits::<R>(&config).into(),
        rpc_sources: SourceFilter::of_rpc(&config),
        config,
        node_id,
        lifecycle,
        lan,
        wan,
        proxies: ConfiguredProxies::default(),
        wan_memory: WanMemory::open(disk.clone()),
        cluster_choice,
        acl_mode,
        learning: Mutex::default(),
        started: R::now(),
        crashes: CrashLog::open(disk.clone()),
        refusals: Default::default(),
        explain: Default::default(),
        first_start,
        join_error: Mutex::default(),
        has_wan_join_failed: false.into(),
        has_reload_failed: false.into(),
        subscriptions,
        local,
        events,
        watches: Arc::new(watches),
        archives: SnapshotArchives::new(router.clone(), temp_files),
        backup: ContinuousBackup::new(&router, node_id, &hooks.shell),
        bootstrap: Arc::new(Bootstrap::new(router.clone(), node_id, disk.clone())),
        router,
        migrations,
        connection_room,
        dns,
        reloads: certificates.into(),
        hooks,
        supervisor,
        incidents,
        rpc_served: Arc::default(),
        changes: ChangesUnderWay::default(),
        status: muster_runtime::watch::channel(rpc::ServerStatus::CutOff).0,
        rpc_server: Mutex::default(),
        tls,
        identity: identity.map(Arc::new),
        watches_expiry: AtomicBool::new(false),
        gave_up: OnceLock::new(),
        servers: Mutex::default(),
        tasks: Mutex::default(),
    }));
    agent.open_to_clients(settings, listeners, hello);
    let entering = Box::pin(agent.enter_pools(leader, &disk, heard_in_wan));
    wait.during(RemoteStep::Join, entering).await
}

impl<R: Runtime> Agent<R> {
    /// Joins the cluster and the WAN pool, and stops the agent if that fails.
    async fn enter_pools(
        self,
        leader: Arc<LeaderState>,
        disk: &R::Disk,
        of_wan: mpsc::Receiver<gossip::PublicPool>,
    ) -> Result<Agent<R>, StartError> {
        if let Err(e) = self
            .enter_cluster(leader, disk)
            .and_then(|()| self.enter_wan(of_wan))
            .await
        {
            self.shutdown(ShutdownMode::Vanish).await;
            return Err(e);
        }

        let agent = self.clone();
        let disk = disk.clone();
        self.keep(async move { agent.0.first_start.record(&disk).await });
        Ok(self)
    }

    /// Starts the RPC server, which runs until the agent stops, and HTTP and DNS, which run until it drains.
    fn open_to_clients(&self, settings: HttpSettings, listeners: Listeners<R>, hello: rpc::Hello) {
        self.watch_expiry();
        self.learn_acl_mode();
        self.start_access_control();
        self.start_identity();
        if let Some(listener) = listeners.rpc {
            let served = self.0.rpc_served.clone();
            let serving = rpc::serve_guarded::<R, _>(
                listener,
                hello,
                self.clone(),
                (self.0.rpc_limits.clone(), self.0.tls.clone()),
                served,
                self.guard().clone(),
            );
            let server = R::spawn_on(Executor::Control, serving);
            *self.0.rpc_server.lock().expect("no panic while held") = Some(server);
        }
        self.0
            .proxies
            .apply(listeners.proxies, &self.0.subscriptions);
        let http = Http::<R, Agent<R>>::of_agent(
            settings,
            self.clone(),
            self.0.hooks.log.audit_sink(),
            self.router().responses().clone(),
            self.router().results().clone(),
            self.0.connection_room.clone(),
        );
        self.0.http.get_or_init(|| Box::new(http.downgrade()));
        let config = self.config();
        let engine = docker_socket(config, &self.0.hooks).unwrap_or_else(|| USUAL_SOCKET.into());
        let containers = config.docker.dns.then(|| ContainerDns {
            engine,
            elsewhere: config.listen.dns.clone(),
        });
        let dns = Dns::start(
            self.0.subscriptions.clone(),
            self.0.dns.clone(),
            listeners.dns,
            containers,
        );
        let mut servers = self.0.servers.lock().expect("no panic while held");
        let plain = listeners.http.into_iter().map(|listener| (listener, None));
        let secured = listeners
            .https
            .into_iter()
            .map(|listener| (listener, Some(self.0.tls.clone())));
        for (listener, tls) in plain.chain(secured) {
            let http = http.clone();
            servers.push(R::spawn(async move { http.serve(listener, tls).await }));
        }
        for connections in listeners.http_sockets {
            let http = http.clone();
            servers.push(R::spawn(async move { http.serve_unix(connections).await }));
        }
        let agent = self.clone();
        servers.push(R::spawn(async move {
            agent.stopping().await;
            http.drain(DRAIN).await;
        }));
        servers.push(dns);
    }

    /// Starts joining, bootstrap and the leader's duties.
    async fn enter_cluster(
        &self,
        leader: Arc<LeaderState>,
        disk: &R::Disk,
    ) -> Result<(), StartError> {
        let agent = self.clone();
        self.keep(async move { agent.follow_members().await });
        let (agent, data_dir) = (self.clone(), disk.clone());
        self.keep(async move { agent.keep_acl_mode(&data_dir).await });
        if let Some(backup) = self.0.backup.clone() {
            self.keep(async move { backup.run().await });
        }
        let agent = self.clone();
        let heartbeats = async move { agent.send_heartbeats().await };
        self.keep(without_disk("the agent's heartbeats", heartbeats));
        let agent = self.clone();
        self.keep(async move { agent.0.archives.delete_finished().await });
        let agent = self.clone();
        self.keep(async move { agent.0.crashes.note_start().await });
        let agent = self.clone();
        self.keep(async move {
            let explainer = agent.explainer();
            tokio::join!(biased; explainer.run_self_tests(), agent.watch_limits());
        });
        let agent = self.clone();
        self.keep(async move { agent.keep_sampled_charges().await });
        let agent = self.clone();
        let receiver = EventReceiver {
            vitals: Box::new(move |payload| agent.explainer().answer_vitals_query(payload)),
            store: self.0.events.clone(),
            config: self.0.config.clone(),
            lan: self.lan().clone(),
            local: self.local().clone(),
            watches: self.0.watches.clone(),
            jobs: RemoteJobs::if_allowed(&self.0.router, disk, &self.0.hooks.shell),
        };
        self.keep(async move { receiver.receive_public().await });
        if !self.config().disable_coordinates {
            self.keep(send_coordinates(self.lan().clone(), self.0.router.clone()));
        }
        let agent = self.clone();
        self.keep(async move {
            agent
                .local()
                .resolve_alias_tokens(agent.router(), agent.subscriptions())
                .await
        });
        let registrations = RegistrationDriver {
            local: self.local().clone(),
            router: self.0.router.clone(),
            lan: Some(self.lan().clone()),
            lifecycle: self.0.lifecycle.clone(),
            tokens: Mutex::default(),
        };
        self.keep(async move { registrations.sync_registrations().await });
        if self.config().docker.enabled {
            self.keep(self.container_registrar().run::<R>());
        }
        let agent = self.clone();
        self.keep(async move {
            tokio::join!(
                agent
                    .subscriptions()
                    .watch_for_outages(agent.local(), agent.lan()),
                agent.router().quorum().report_majority(),
                agent.router().pages().sweep_responses()
            );
        });
        let results = self.router().results().clone();
        self.keep(async move { results.sweep::<R>().await });
        let (subscriptions, router) = (self.0.subscriptions.clone(), self.0.router.clone());
        match self.raft() {
            None => {
                self.keep(async move { subscriptions.keep_views_current().await });
                let lan = self.lan().clone();
                self.keep(async move {
                    let rebalancing = router
                        .failover()
                        .rebalance(|| lan.member_list().alive_count());
                    tokio::join!(biased; router.failover().follow_the_leader(), rebalancing);
                });

                let agent = self.clone();
                let disk = disk.clone();
                self.keep(async move { agent.0.cluster_choice.persist::<R>(&disk).await });
                let agent = self.clone();
                self.keep(async move { agent.watch_former_clusters().await });
                let agent = self.clone();
                self.keep(async move { agent.watch_rivals().await });
            }
            Some(raft) => {
                self.start_routing(raft);
                self.keep(async move { subscriptions.drop_idle_subscriptions().await });
                self.start_bootstrap(raft, disk);

                let agent = self.clone();
                let disk = disk.clone();
                self.keep(async move { agent.count_down_upgrade(&disk).await });

                let agent = self.clone();
                self.keep(async move { agent.announce_restores().await });

                let duties = Arc::new(LeaderDuties {
                    config: self.0.config.clone(),
                    node_id: self.node_id(),
                    raft: raft.clone(),
                    lan: self.lan().clone(),
                    rpc_pool: self.router().rpc_pool().clone(),
                    state: leader,
                });
                let timers = duties.clone();
                let migrations = self.0.migrations.clone();
                self.keep(async move { duties.keep_cluster_in_order().await });
                self.keep(async move {
                    let migrating =
                        migrations.lead(&timers.config.datacenter, &timers.raft, &timers.lan);
                    tokio::join!(biased; timers.expire_timers(), migrating);
                });
            }
        }
        self.0.watches.apply(&self.config().watches);
        if !self.config().start_join.is_empty() {
            let joined = self.join_at_start(PoolKind::Lan).await;
            joined.map_err(|e| StartError::Join(e.to_string()))?;
        }
        if !self.config().retry_join.is_empty() {
            let agent = self.clone();
            self.keep(async move { agent.retry_join(PoolKind::Lan).await });
        } else if !self.config().start_join.is_empty() {
            let agent = self.clone();
            self.keep(async move { agent.join_when_stranded(&agent.config().start_join).await });
        }
        Ok(())
    }

    /// Starts a server's tasks that form its cluster, name it and keep its journal.
    fn start_bootstrap(&self, raft: &Raft<R>, disk: &R::Disk) {
        let config = self.config();
        let bootstrap = self.0.bootstrap.clone();
        bootstrap.set_join_pending(!config.start_join.is_empty() || !config.retry_join.is_empty());

        let agent = self.clone();
        self.keep(async move {
            Box::pin(agent.await_founding()).await;
            bootstrap.form_cluster().await;
        });

        let (agent, log) = (self.clone(), raft.clone());
        self.keep(async move {
            let journal = JournalWriter {
                node: &agent.config().node_name,
                router: agent.router(),
                incidents: &agent.0.incidents,
            };
            journal.run(&log).await;
        });

        let agent = self.clone();
        let raft = raft.clone();
        let disk = disk.clone();
        self.keep(async move { agent.keep_cluster_mark(&raft, &disk).await });
    }

    /// Starts a server's tasks for follower reads, the state's budget and detours.
    fn start_routing(&self, raft: &Raft<R>) {
        let router = self.0.router.clone();
        for consistency in [Consistency::Default, Consistency::Consistent] {
            let (router, raft) = (router.clone(), raft.clone());
            self.keep(async move {
                router
                    .reads()
                    .serve_follower_reads(&raft, consistency)
                    .await
            });
        }

        let budgeting = router.clone();
        let log = raft.clone();
        self.keep(async move { budgeting.budget().keep_budget(&log).await });

        let (log, status) = (raft.clone(), self.0.status.clone());
        self.keep(async move { router.failover().keep_detour(&log, &status).await });
    }

    fn container_registrar(&self) -> ContainerRegistrar<LocalRegistry<R>> {
        let config = self.config();
        let tokens = [AgentTokenKind::Containers, AgentTokenKind::Default];
        let has_token = tokens.iter().any(|it| config.acl.tokens.contains_key(it));
        if config.identity.mode == IdentityMode::Secure && !has_token {
            tracing::warn!(
                "containers will not reach the catalog: set docker.token to a token with service:write (docs/use/containers.md)"
            );
        }

        // Keyed by node ID, so that a renamed node still finds its registrations.
        let registrar = self.node_id().to_string();
        let scripts = match config.check_tuning.scripts {
            ScriptChecks::All => HostScripts::Allowed,
            ScriptChecks::Off | ScriptChecks::Files => HostScripts::Refused,
        };
        ContainerRegistrar {
            socket: docker_socket(config, &self.0.hooks).unwrap_or_else(|| USUAL_SOCKET.into()),
            registry: LocalRegistry {
                local: self.local().clone(),
                registrar: registrar.clone(),
            },
            options: RegistrarOptions {
                rules: config.docker.rules.clone(),
                host: config.node_name.to_string(),
                host_address: config.advertise_addr,
                registrar,
                scripts,
            },
        }
    }

    /// Keeps the server directory in sync with gossip.
    async fn follow_members(&self) {
        let mut events = self.lan().events();
        let mut cluster = self.lan().watch_cluster();
        loop {
            self.learn_members();

            tokio::select! {
                biased;
                Ok(()) = cluster.changed() => {}
                notice = events.next() => if notice.is_none() { return },
            }
        }
    }
}

/// The Docker socket, if one is configured.
pub(crate) fn docker_socket(config: &Config, hooks: &AgentHooks) -> Option<PathBuf> {
    config
        .docker
        .socket
        .clone()
        .or_else(|| hooks.docker.clone())
}

/// Loads the certificates, then the registrations, whose checks may use them.
async fn open_local<R: Runtime>(
    config: &Config,
    node_id: NodeId,
    disk: &R::Disk,
    hooks: &AgentHooks,
) -> Result<(Arc<AgentTls>, CertificatesDigest, LocalAgent<R>), StartError> {
    let (setup, certificates) = load_certificates::<R>(config, hooks).await?;
    let (warnings, tls) = (setup.warnings.clone(), Arc::new(AgentTls::new(setup)));
    let probes = ProbeSetting::at(docker_socket(config, hooks)).with_agent_tls(tls.clone());
    let local = LocalAgent::open(config, node_id, disk.clone(), probes).await?;
    log_startup_notes(config, node_id, &warnings);
    Ok((tls, certificates, local))
}

fn log_startup_notes(config: &Config, node_id: NodeId, of_certificates: &[String]) {
    tracing::info!(node = %config.node_name, id = %node_id, datacenter = %config.datacenter, server = config.server, "starting");
    log_warnings(config);
    for warning in of_certificates {
        tracing::warn!("{warning}");
    }
    for key in &config.ignored_keys {
        tracing::warn!(key, "this key has no effect in this release");
    }
}

/// Stops what a failed startup has already started.
async fn give_up<R: Runtime>(raft: Option<Raft<R>>, why: StartError) -> StartError {
    if let Some(raft) = raft {
        raft.shutdown().await;
    }
    why
}

type GossipPools<R> = (gossip::GossipPool<R>, Option<gossip::GossipPool<R>>);

async fn start_gossip<R: Runtime>(
    config: &Config,
    node_id: NodeId,
    disk: &R::Disk,
    (guard, history, acl_mode): (&rpc::ClusterGuard, &RaftHistory, &AclModeDriver),
    [public, of_wan]: [mpsc::Sender<gossip::PublicPool>; 2],
) -> Result<GossipPools<R>, StartError> {
    let rejoin_after_leave = RejoinAfterLeave::of(config);
    let tags = Agent::<R>::tags(config, node_id);
    let setup = |name: NodeName,
                 tags: Tags,
                 bind: SocketAddr,
                 memory: &str,
                 encryption: PoolEncryption<R>| gossip::PoolSetup::<R> {
        name,
        tags,
        bind,
        advertise: SocketAddr::new(config.advertise_addr, bind.port()),
        datacenter: Some(config.datacenter.clone()),
        tuning: config.gossip_lan.clone(),
        reconnect_timeout: config.reconnect_timeout,
        memory: Some((disk.clone(), memory.to_owned())),
        public: None,
        rejoin_after_leave,
        sources: SourceFilter::of_lan(config).into(),
        encryption: encryption.into(),
    };
    let bind = config.listen.serf_lan;
    let file = muster_agent::identity::lan_keyring(config, disk);
    let file = file.map_err(|why| StartError::Keyring(std::io::Error::other(why)))?;
    let keys = keyring::<R>(config, disk, file).await?;

    // Another founder may gossip with its own key before the task that waits for the CA has started.
    let identity = &config.identity;
    keys.expect_other_keys(
        config.server && identity.creates_ca && identity.bootstrap_secret.is_some(),
    );

    let mut lan = setup(
        config.node_name.clone(),
        with_acl_tags(
            with_cluster_tags(tags.clone(), config, guard.cluster().id, history),
            config,
            acl_mode.announcement(&config.acl, guard.cluster().id),
        ),
        bind,
        LAN_MEMBERS,
        keys,
    );
    lan.public = Some(public);
    if_planted!("free-names" => lan.tuning.dead_node_reclaim = Duration::ZERO);
    let lan = gossip::start_in_cluster(lan, guard.cluster().id, guard.incidents().clone()).await;
    let lan = lan.map_err(|source| StartError::Port {
        addr: bind,
        what: "LAN gossip",
        setting: "-serf-lan-port or ports.serf_lan",
        source,
    })?;
    match start_wan::<R>(config, disk, guard, of_wan, |name, bind, keys| {
        setup(name, tags, bind, "serf/remote.snapshot", keys)
    })
    .await
    {
        Ok(wan) => Ok((lan, wan)),
        Err(error) => {
            lan.shutdown().await;
            Err(error)
        }
    }
}

/// Starts the WAN pool, if this agent takes part in it.
async fn start_wan<R: Runtime>(
    config: &Config,
    disk: &R::Disk,
    guard: &rpc::ClusterGuard,
    public: mpsc::Sender<gossip::PublicPool>,
    setup: impl FnOnce(NodeName, SocketAddr, PoolEncryption<R>) -> gossip::PoolSetup<R>,
) -> Result<Option<gossip::GossipPool<R>>, StartError> {
    let Some(bind) = config.listen.serf_wan.filter(|_| config.server) else {
        return Ok(None);
    };
    let keys = keyring::<R>(config, disk, WAN_KEYRING).await?;

    let mut wan = setup(wan_name(config)?, bind, keys);
    wan.advertise = SocketAddr::new(config.advertise_addr_wan, bind.port());
    wan.sources = SourceFilter::of_wan(config).into();
    (wan.datacenter, wan.tuning) = (None, config.gossip_wan.clone());
    (wan.public, wan.reconnect_timeout) = (Some(public), config.federation.reconnect_timeout);
    let refused = |source| StartError::Port {
        addr: bind,
        what: "WAN gossip",
        setting: "-serf-wan-port or ports.serf_wan",
        source,
    };
    gossip::start_in_cluster(wan, None, guard.incidents().clone())
        .await
        .map(Some)
        .map_err(refused)
}

/// The keyring of one pool, stored in `file`.
async fn keyring<R: Runtime>(
    config: &Config,
    disk: &R::Disk,
    file: &str,
) -> Result<PoolEncryption<R>, StartError> {
    PoolEncryption::open(&config.encryption, Some((disk.clone(), file.to_owned())))
        .await
        .map_err(StartError::Keyring)
}

/// The name in the WAN pool: `node.datacenter`.
pub(crate) fn wan_name(config: &Config) -> Result<NodeName, StartError> {
    NodeName::parse(&format!("{}.{}", config.node_name, config.datacenter))
        .map_err(StartError::WanName)
}

pub(crate) fn hello_of(config: &Config) -> rpc::Hello {
    let role = if config.server {
        rpc::PeerRole::Server
    } else {
        rpc::PeerRole::Client
    };
    rpc::Hello {
        role,
        datacenter: config.datacenter.clone(),
        node: config.node_name.clone(),
    }
}

pub(crate) fn rpc_limits<R: Runtime>(config: &Config) -> rpc::RpcLimits {
    let usual = rpc::RpcLimits::default();
    // A client agent that waited longer for one server would be slow to fail over to the next.
    let scaled = |time| {
        if config.server {
            config.raft.scaled(time)
        } else {
            time
        }
    };
    rpc::RpcLimits {
        dial: scaled(usual.dial),
        connections_per_address: config.limits.rpc_max_conns_per_client,
        handshake: config.limits.rpc_handshake_timeout,
        unresponsive: scaled(usual.unresponsive),
        // Any entry that a log holds must reach the followers, if they have the memory to decode it.
        long_request: R::memory_limit()
            .map_or(u64::MAX, |bytes| bytes / 2)
            .min(u32::MAX.into()) as usize,
        reply: max_received_reply_bytes(R::memory_limit()),
        ..usual
    }
}
