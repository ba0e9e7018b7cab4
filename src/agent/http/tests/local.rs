//! A backend without Raft: a state behind a lock, with the running agent's watches.

use crate::cluster::archives::SavedSnapshot;
use crate::http::{
    AnswerSource, Backend, CacheStatus, LeaveTrace, PoolKind, QueryAnswer, QueryBackend,
    RequestError,
};
use crate::node::local::NotStored;
use crate::support::log_stream::{LogLines, LogStream};
use crate::support::request_clock::RequestClock;
use crate::wire::FailoverResult;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use muster_acl::Rights;
use muster_api::acl::ReplicationShape;
use muster_api::agent::{
    AgentSelf, HostShape, MemberShape, MemberStatusCode, MemoryShape, SelfConfig, Version,
};
use muster_api::coordinate::DatacenterMap;
use muster_api::event::GossipAnswers;
use muster_api::explain::{Diagnosis, ExplainRequest};
use muster_api::identity::{IdentityOperation, IdentityOutcome, NodeRevocation};
use muster_api::keyring::{KeyringCall, RingReport};
use muster_api::metrics::{Metric, Reading};
use muster_api::migration::{MigrationOperation, MigrationStatus};
use muster_api::monitor::{Level, Monitor};
use muster_api::operator::{AutopilotState, PeerSelector, RaftConfiguration, ServersHealth};
use muster_api::proxy::ProxyStatus;
use muster_api::upgrade::{UpgradeOperation, UpgradeStatus};
use muster_api::verification::VerificationReport;
use muster_config::{AclSettings, AgentTokenKind, ChangedKeys};
use muster_gossip::{QuestionSpec, UserEvent};
use muster_leader::expiry::RenewalResult;
use muster_model::{
    Datacenter, Index, MemberTags, NodeName, Requester, Secret, TagEdit, Timestamp,
};
use muster_node::events::EventRing;
use muster_node::local::{LocalChange, LocalError, LocalView};
use muster_query::{
    Answer, BlockingDecision, Execution, Query, ReadMode, ReadOptions, judge, patience,
};
use muster_query::{ListCursor, Rows};
use muster_route::budget::StateUsage;
use muster_runtime::tokio::Tokio;
use muster_runtime::{sleep, timeout, watch};
use muster_state::coordinates::Located;
use muster_state::timers::Timer;
use muster_state::{Command, Reply, Stamped, State};
use muster_watch::{WaiterId, Watches};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// The reported time since the last leader contact.
const AGE: Duration = Duration::from_millis(12);

#[derive(Clone)]
pub(super) struct Local(Arc<Inner>);

struct Inner {
    datacenter: Datacenter,
    node: NodeName,
    registrations: watch::Sender<Arc<LocalView>>,
    rings: watch::Sender<Arc<EventRing>>,
    journal: LogStream,
    store: Mutex<Store>,
    /// Signals a change in the number of waiters.
    waiters_changed: Notify,
}

struct Store {
    state: State,
    index: Index,
    watches: Watches<oneshot::Sender<()>>,
    leader: bool,
    healthy: bool,
    has_own_verdicts: bool,
    calls: Vec<String>,
    change_refused: Option<LocalError>,
    delays: CallDelays,
    rights: Rights,
}

/// How long the backend's calls take.
#[derive(Clone, Copy, Default)]
pub(super) struct CallDelays {
    pub(super) rights: Duration,
    /// Those that [`Backend`] must end by itself.
    pub(super) supervised: Duration,
    pub(super) others: Duration,
}

/// Removes a waiter when its request is dropped.
struct Waiting<'a>(&'a Inner, WaiterId);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.store.lock().unwrap().watches.cancel(self.1);
        self.0.waiters_changed.notify_waiters();
    }
}

impl Local {
    pub(super) fn new() -> Local {
        let watches = Watches::new(1_000);
        let store = Store {
            state: State::default(),
            index: 9,
            watches,
            leader: true,
            healthy: true,
            has_own_verdicts: false,
            calls: vec![],
            change_refused: None,
            delays: CallDelays::default(),
            rights: Rights::UNRESTRICTED,
        };
        let datacenter = Datacenter::parse("dc1").unwrap();
        let node = NodeName::parse("n1").unwrap();
        let (registrations, _) = watch::channel(Arc::default());
        let (rings, _) = watch::channel(Arc::default());
        Local(Arc::new(Inner {
            journal: LogStream::new(),
            datacenter,
            node,
            registrations,
            rings,
            store: Mutex::new(store),
            waiters_changed: Notify::new(),
        }))
    }

    /// The log that monitors read.
    pub(super) fn journal(&self) -> &LogStream {
        &self.0.journal
    }

    fn store(&self) -> MutexGuard<'_, Store> {
        self.0.store.lock().unwrap()
    }

    /// Sets the permissions of all requests for the agent's own rows.
    pub(super) fn restrict(&self, rights: Rights) {
        self.store().rights = rights;
    }

    pub(super) fn slow_down(&self, delays: CallDelays) {
        self.store().delays = delays;
    }

    async fn delay(&self, of: fn(CallDelays) -> Duration) {
        let delay = of(self.store().delays);
        if !delay.is_zero() {
            sleep::<Tokio>(delay).await;
        }
    }

    pub(super) fn lose_the_leader(&self) {
        self.store().leader = false;
    }

    /// From now on its answers count as amended by its own check results.
    pub(super) fn amend_answers(&self) {
        self.store().has_own_verdicts = true;
    }

    pub(super) fn fall_ill(&self) {
        self.store().healthy = false;
    }

    /// Replaces the agent's registrations.
    pub(super) fn register(&self, view: LocalView) {
        self.0.registrations.send(Arc::new(view));
    }

    /// Waits until `count` requests watch the registrations.
    pub(super) async fn until_watched(&self, count: usize) {
        self.until(|inner| inner.registrations.receivers() == count)
            .await;
    }

    /// Waits until `count` requests watch the events.
    pub(super) async fn until_events_watched(&self, count: usize) {
        self.until(|inner| inner.rings.receivers() == count).await;
    }

    async fn until(&self, done: impl Fn(&Inner) -> bool) {
        loop {
            let mut changed = std::pin::pin!(self.0.waiters_changed.notified());
            changed.as_mut().enable();
            if done(&self.0) {
                return;
            }
            changed.await;
        }
    }

    /// Makes all further changes of registrations fail.
    pub(super) fn refuse_changes(&self, why: LocalError) {
        self.store().change_refused = Some(why);
    }

    /// The backend calls so far, other than reads and writes.
    pub(super) fn calls(&self) -> Vec<String> {
        self.store().calls.clone()
    }

    fn note(&self, call: impl Into<String>) {
        self.store().calls.push(call.into());
    }

    pub(super) fn apply(&self, command: Command) -> (Index, Reply) {
        let mut store = self.store();
        store.index += 1;
        let index = store.index;
        let (reply, touched) = store.state.apply(
            index,
            &Stamped {
                optional: Default::default(),
                checksum: None,
                at: Timestamp::default(),
                command,
            },
        );
        let woken = store.watches.wake(&touched);
        drop(store);
        for waiter in woken {
            _ = waiter.send(());
        }
        (index, reply)
    }

    /// Waits until `count` blocking queries are waiting.
    pub(super) async fn until_waiting(&self, count: usize) {
        self.until(|inner| inner.store.lock().unwrap().watches.len() == count)
            .await;
    }

    fn check(&self, dc: Option<&str>) -> Result<(), RequestError> {
        if dc.is_some_and(|dc| dc != self.0.datacenter.as_str()) {
            return Err(RequestError::NoPathToDatacenter);
        }
        if self.store().leader {
            Ok(())
        } else {
            Err(RequestError::NoLeader)
        }
    }

    /// Atomically returns the answer or registers for the next change.
    fn look(
        &self,
        query: &Query,
        min_index: Index,
    ) -> Result<Answer, (oneshot::Receiver<()>, WaiterId)> {
        let mut store = self.store();
        let answer = query.answer(&store.state);
        match judge(min_index, &answer) {
            BlockingDecision::Send => Ok(answer),
            BlockingDecision::Wait => {
                let (waiter, changed) = oneshot::channel();
                let topics = query.topics(&store.state);
                let ticket = store.watches.register(topics, waiter).unwrap();
                Err((changed, ticket))
            }
        }
    }
}

fn refused<T>(why: &str) -> Result<T, RequestError> {
    Err(RequestError::Refused(why.to_owned()))
}

impl Backend for Local {
    fn acl(&self) -> Arc<AclSettings> {
        Arc::default()
    }

    async fn rights(&self, _: &Requester) -> Result<Rights, RequestError> {
        self.delay(|it| it.rights).await;
        Ok(self.store().rights.clone())
    }

    async fn read_page(&self, _: ListCursor) -> Result<Rows, RequestError> {
        self.delay(|it| it.others).await;
        refused("this agent has no pages")
    }

    async fn budget_source(&self, _: &Requester, _: Option<String>) -> Option<String> {
        self.delay(|it| it.others).await;
        None
    }

    fn server_readiness(&self) -> Option<Result<(), String>> {
        None
    }

    async fn manage_identity(
        &self,
        _: &Requester,
        _: IdentityOperation,
        _: Option<String>,
    ) -> Result<IdentityOutcome, RequestError> {
        self.delay(|it| it.others).await;
        refused("there is no built-in CA")
    }

    async fn manage_migration(
        &self,
        _: &Requester,
        _: MigrationOperation,
        _: Option<String>,
    ) -> Result<MigrationStatus, RequestError> {
        self.delay(|it| it.others).await;
        refused("this backend cannot migrate")
    }

    async fn verify_servers(
        &self,
        _: &Requester,
        _: Option<String>,
    ) -> Result<VerificationReport, RequestError> {
        self.delay(|it| it.supervised).await;
        refused("this backend cannot be verified")
    }

    async fn state_usage(
        &self,
        _: &Requester,
        _: Option<String>,
    ) -> Result<StateUsage, RequestError> {
        self.delay(|it| it.others).await;
        refused("this backend has no state to measure")
    }

    async fn manage_upgrade(
        &self,
        _: &Requester,
        _: UpgradeOperation,
        _: Option<String>,
    ) -> Result<UpgradeStatus, RequestError> {
        self.delay(|it| it.others).await;
        refused("this backend cannot be upgraded")
    }

    async fn explain(&self, _: &Requester, _: ExplainRequest) -> Result<Diagnosis, RequestError> {
        self.delay(|it| it.others).await;
        refused("this backend cannot explain")
    }

    async fn revoke_pruned(
        &self,
        _: &Requester,
        _: &str,
    ) -> Result<Option<NodeRevocation>, RequestError> {
        self.delay(|it| it.others).await;
        Ok(None)
    }

    fn local(&self) -> Arc<LocalView> {
        self.watch_local().borrow().clone()
    }

    async fn write_for(
        &self,
        _: IpAddr,
        requester: &Requester,
        command: Command,
        dc: Option<String>,
    ) -> Result<(Index, Reply), RequestError> {
        self.write(requester, command, dc).await
    }

    async fn change_local_or_warn(
        &self,
        change: LocalChange,
    ) -> Result<Option<NotStored>, LocalError> {
        self.change_local(change).await.map(|()| None)
    }

    async fn set_agent_token(
        &self,
        _: AgentTokenKind,
        _: Option<Secret>,
    ) -> Result<(), RequestError> {
        unreachable!("ACLs are off")
    }

    async fn read(&self, query: Query, options: ReadOptions) -> Result<QueryAnswer, RequestError> {
        self.delay(|it| it.supervised).await;
        self.check(options.dc.as_deref())?;
        let waiting = async {
            loop {
                match self.look(&query, options.min_index) {
                    Ok(answer) => return answer,
                    Err((changed, ticket)) => {
                        let _waiting = Waiting(&self.0, ticket);
                        self.0.waiters_changed.notify_waiters();
                        drop(changed.await);
                    }
                }
            }
        };
        let time_limit = patience(
            options.wait,
            Duration::from_secs(300),
            Duration::from_secs(600),
            0,
        );
        let answer = match timeout::<Tokio, _>(time_limit, waiting).await {
            Ok(answer) => answer,
            Err(_) => query.answer(&self.store().state),
        };
        let has_own_verdicts = self.store().has_own_verdicts;
        Ok(QueryAnswer {
            has_own_verdicts,
            min_token_index: 0,
            answer,
            known_leader: true,
            last_contact: AGE,
            mode: match options.mode {
                ReadMode::Stale { max_age: Some(max) } if max < AGE => ReadMode::Default,
                mode => mode,
            },
            origin: CacheStatus::Servers,
            query_backend: if options.cached.is_some() {
                QueryBackend::Streaming
            } else {
                QueryBackend::BlockingQuery
            },
        })
    }

    async fn write(
        &self,
        _: &Requester,
        command: Command,
        dc: Option<String>,
    ) -> Result<(Index, Reply), RequestError> {
        self.delay(|it| it.supervised).await;
        self.check(dc.as_deref())?;
        Ok(self.apply(command))
    }

    /// There is no clock, so renewing anything that exists succeeds.
    async fn renew(
        &self,
        _: &Requester,
        timer: Timer,
        dc: Option<String>,
    ) -> Result<RenewalResult, RequestError> {
        self.delay(|it| it.supervised).await;
        self.check(dc.as_deref())?;
        let state = &self.store().state;
        Ok(match &timer {
            Timer::Session(id) => state
                .sessions()
                .get(*id)
                .cloned()
                .map_or(RenewalResult::Gone, RenewalResult::Session),
            Timer::Key(_) if state.timers().rows().contains_key(&timer) => RenewalResult::Key,
            Timer::Key(_) | Timer::LockDelay(_) => RenewalResult::Gone,
        })
    }

    async fn leader(&self, dc: Option<String>) -> Result<Option<SocketAddr>, RequestError> {
        self.delay(|it| it.others).await;
        match self.check(dc.as_deref()) {
            Ok(()) => Ok(Some(SocketAddr::from(([127, 0, 0, 1], 8300)))),
            Err(RequestError::NoLeader) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn explain_no_leader(&self) -> Option<String> {
        None
    }

    async fn peers(&self, dc: Option<String>) -> Result<Vec<SocketAddr>, RequestError> {
        Ok(self.leader(dc).await?.into_iter().collect())
    }

    async fn raft_configuration(
        &self,
        _: &Requester,
        source: AnswerSource,
        dc: Option<String>,
    ) -> Result<RaftConfiguration, RequestError> {
        self.delay(|it| it.others).await;
        self.note(format!("configuration from {source:?}"));
        self.check(dc.as_deref())?;
        Ok(RaftConfiguration {
            servers: vec![],
            index: 3,
        })
    }

    async fn remove_peer(
        &self,
        _: &Requester,
        peer: PeerSelector,
        _dc: Option<String>,
    ) -> Result<(), RequestError> {
        self.delay(|it| it.others).await;
        Err(RequestError::Refused(peer.not_found()))
    }

    async fn transfer_leader(
        &self,
        _: &Requester,
        to: Option<String>,
        _dc: Option<String>,
    ) -> Result<(), RequestError> {
        self.delay(|it| it.others).await;
        self.note(format!("transfer to {to:?}"));
        Ok(())
    }

    async fn autopilot_health(
        &self,
        _: &Requester,
        _dc: Option<String>,
    ) -> Result<ServersHealth, RequestError> {
        self.delay(|it| it.others).await;
        Ok(ServersHealth {
            healthy: self.store().healthy,
            failure_tolerance: 0,
            servers: vec![],
        })
    }

    async fn autopilot_state(
        &self,
        _: &Requester,
        _dc: Option<String>,
    ) -> Result<AutopilotState, RequestError> {
        self.delay(|it| it.others).await;
        Ok(AutopilotState {
            healthy: true,
            failure_tolerance: 0,
            optimistic_failure_tolerance: 0,
            servers: BTreeMap::new(),
            leader: String::new(),
            voters: vec![],
        })
    }

    async fn save_snapshot(
        &self,
        _: &Requester,
        mode: ReadMode,
        _dc: Option<String>,
    ) -> Result<SavedSnapshot, RequestError> {
        self.delay(|it| it.supervised).await;
        self.note(format!("save {mode:?}"));
        let parts = Box::pin(futures_util::stream::iter([
            Bytes::from_static(b"arch"),
            Bytes::from_static(b"ive"),
        ]));
        Ok(SavedSnapshot {
            bytes: 7,
            index: 5,
            known_leader: true,
            last_contact: Duration::ZERO,
            parts,
        })
    }

    async fn restore_snapshot(
        &self,
        _: &Requester,
        body: impl Stream<Item = Result<Bytes, String>> + Send,
        _dc: Option<String>,
        _revives_tokens: bool,
        _: &RequestClock,
    ) -> Result<Option<muster_state::acl::AclRestoreReport>, RequestError> {
        self.delay(|it| it.others).await;
        let parts: Vec<Result<Bytes, String>> = body.collect().await;
        let bytes = parts
            .into_iter()
            .collect::<Result<Vec<Bytes>, String>>()
            .map_err(RequestError::Refused)?
            .concat();
        self.note(format!("restore {}", String::from_utf8_lossy(&bytes)));
        Ok(None)
    }

    async fn fail_over(
        &self,
        _: String,
        _: Execution,
        _: ReadOptions,
    ) -> Result<FailoverResult, RequestError> {
        self.delay(|it| it.others).await;
        Ok(FailoverResult::default())
    }

    async fn acl_replication(&self, _: Option<String>) -> Result<ReplicationShape, RequestError> {
        self.delay(|it| it.others).await;
        Ok(ReplicationShape::of_primary())
    }

    fn proxies(&self) -> Vec<ProxyStatus> {
        Vec::new()
    }

    fn report_proxy(&self, _: ProxyStatus) -> bool {
        false
    }

    async fn datacenters(&self) -> Result<Vec<String>, RequestError> {
        self.delay(|it| it.others).await;
        Ok(vec!["dc1".to_owned()])
    }

    fn datacenter(&self) -> &Datacenter {
        &self.0.datacenter
    }

    fn node_name(&self) -> &NodeName {
        &self.0.node
    }

    fn watch_local(&self) -> watch::Receiver<Arc<LocalView>> {
        let watching = self.0.registrations.subscribe();
        self.0.waiters_changed.notify_waiters();
        watching
    }

    async fn change_local(&self, change: LocalChange) -> Result<(), LocalError> {
        self.delay(|it| it.supervised).await;
        self.note(format!("{change:?}"));
        self.store().change_refused.clone().map_or(Ok(()), Err)
    }

    fn withdraw_pending(&self, change: &LocalChange, _: &Rights) {
        self.note(format!("withdraw pending by {change:?}"));
    }

    fn monitor(&self, wants: Monitor) -> Result<LogLines, RequestError> {
        self.0
            .journal
            .read(wants)
            .map_err(|e| RequestError::Refused(e.to_string()))
    }

    async fn reload(&self) -> Result<ChangedKeys, RequestError> {
        self.delay(|it| it.others).await;
        self.note("reload");
        Ok(ChangedKeys::default())
    }

    async fn member_tags(&self) -> MemberTags {
        self.delay(|it| it.others).await;
        MemberTags::default()
    }

    async fn edit_member_tags(&self, edit: TagEdit) -> Result<MemberTags, String> {
        self.delay(|it| it.others).await;
        MemberTags::default().edited(edit)
    }

    async fn fire(
        &self,
        _: &Requester,
        event: UserEvent,
        dc: Option<String>,
    ) -> Result<(), RequestError> {
        self.delay(|it| it.others).await;
        self.check(dc.as_deref())?;
        self.0.rings.send_if_modified(|ring| {
            Arc::make_mut(ring).push(UserEvent { at: 7, ..event }.into());
            true
        });
        Ok(())
    }

    fn events(&self) -> watch::Receiver<Arc<EventRing>> {
        let watching = self.0.rings.subscribe();
        self.0.waiters_changed.notify_waiters();
        watching
    }

    async fn ask_everybody(
        &self,
        _: &Requester,
        ask: QuestionSpec,
        dc: Option<String>,
    ) -> Result<GossipAnswers, RequestError> {
        self.delay(|it| it.supervised).await;
        self.check(dc.as_deref())?;
        self.note(format!("ask {} until {}", ask.name, ask.until));
        Ok(GossipAnswers {
            members: 1,
            silent: vec![self.0.node.clone()],
            ..GossipAnswers::default()
        })
    }

    async fn locate(
        &self,
        _: &Requester,
        located: Located,
        dc: Option<String>,
    ) -> Result<(), RequestError> {
        self.delay(|it| it.others).await;
        self.check(dc.as_deref())?;
        self.apply(Command::Locate(vec![located]));
        Ok(())
    }

    async fn servers_in_wan(&self) -> Result<Vec<DatacenterMap>, RequestError> {
        self.delay(|it| it.others).await;
        Ok(vec![])
    }

    async fn keyring(
        &self,
        _: &Requester,
        _: KeyringCall,
    ) -> Result<Vec<RingReport>, RequestError> {
        self.delay(|it| it.supervised).await;
        Ok(vec![])
    }

    async fn agent_self(&self) -> Result<AgentSelf, RequestError> {
        self.delay(|it| it.others).await;
        let config = SelfConfig {
            datacenter: "dc1".to_owned(),
            primary_datacenter: "dc1".to_owned(),
            node_name: "n1".to_owned(),
            node_id: "x".repeat(2_000),
            revision: String::new(),
            server: true,
            version: "1".to_owned(),
            session_ttl_min: 10_000_000_000,
        };
        let (debug_config, stats, meta) = Default::default();
        Ok(AgentSelf {
            config,
            debug_config,
            coord: None,
            member: member(),
            stats,
            meta,
        })
    }

    async fn members(&self, pool: PoolKind) -> Result<Option<Vec<MemberShape>>, RequestError> {
        self.delay(|it| it.others).await;
        Ok(match pool {
            PoolKind::Lan => Some(vec![member()]),
            PoolKind::Wan => None,
        })
    }

    async fn join(&self, address: String, pool: PoolKind) -> Result<(), RequestError> {
        self.delay(|it| it.others).await;
        self.note(format!("join {address} {pool:?}"));
        Ok(())
    }

    async fn leave(&self) -> Result<(), RequestError> {
        self.delay(|it| it.others).await;
        self.note("leave");
        Ok(())
    }

    async fn force_leave(
        &self,
        node: String,
        pool: PoolKind,
        trace: LeaveTrace,
    ) -> Result<(), RequestError> {
        self.delay(|it| it.others).await;
        self.note(format!("force-leave {node} {pool:?} {trace:?}"));
        Ok(())
    }

    async fn host(&self) -> Result<HostShape, RequestError> {
        self.delay(|it| it.others).await;
        let memory = MemoryShape::default();
        Ok(HostShape {
            memory,
            cpu: vec![],
            host: Default::default(),
            disk: None,
            collection_time: 1,
            errors: None,
        })
    }

    fn log_level(&self) -> Level {
        self.0.journal.level().unwrap_or(Level::Info)
    }

    fn set_log_level(&self, level: Level) {
        self.0.journal.set_level(level);
    }

    fn version(&self) -> Version {
        Version {
            sha: "abc".to_owned(),
            build_date: String::new(),
            human_version: "1".to_owned(),
            fips: String::new(),
        }
    }

    fn metrics(&self) -> Vec<Metric> {
        vec![Metric {
            name: "raft.peers".to_owned(),
            labels: BTreeMap::new(),
            reading: Reading::Gauge(1.0),
        }]
    }
}

fn member() -> MemberShape {
    MemberShape {
        name: "n1".to_owned(),
        addr: "127.0.0.1".to_owned(),
        port: 8301,
        tags: BTreeMap::new(),
        status: MemberStatusCode::Alive,
        protocol_min: 1,
        protocol_max: 5,
        protocol_cur: 2,
        delegate_min: 2,
        delegate_max: 5,
        delegate_cur: 4,
    }
}
