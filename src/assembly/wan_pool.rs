//! A server's tasks in the WAN pool: flood join, reconnecting to missing servers, and updating the routes.

use crate::handle::Agent;
use crate::membership::JoinRefused;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use muster_agent::discover::addresses_of;
use muster_agent::gossip::{GossipPool, KEYRING_QUERY, PoolNotice, PublicPool};
use muster_agent::node::keyring;
use muster_agent::support::start_error::StartError;
use muster_agent::wire::PoolKind;
use muster_config::{Config, JoinEntry};
use muster_gossip::{
    CLUSTER_TAG, JoinFailureKind, Member, MemberStatus, Prune, QuestionReply, Scope, Tags,
    UserEvent,
};
use muster_leader::reconcile::WAN_ADDR_TAG;
use muster_model::simulation::if_planted;
use muster_model::{Backoff, Datacenter, NodeName, PREVIOUS_RELEASE, is_unsupported_release};
use muster_route::federation::{KnownServers, SECONDARY_TAG, WanServer};
use muster_runtime::panics::ChangeInProgress;
use muster_runtime::{Disk, Runtime, replace_file, timeout};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::mpsc;

const FILE: &str = "serf/remote.servers";
/// The user event that makes all servers forget a member which gossip has already reaped.
const FORGET: &str = "_forget";
/// Interval between attempts to reconnect to missing servers.
const SEARCH_EVERY: Duration = Duration::from_secs(60);
/// Backoff between flood joins. It doubles up to [`SEARCH_EVERY`].
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// The flood joins that may fail before a warning, because servers that start together miss each other.
const QUIET_FAILURES: u32 = 4;
/// How long a join waits for a new cluster's ID, which distinguishes it from another cluster of the same name.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);

/// The known servers of other datacenters, persisted across restarts.
pub(crate) struct WanMemory<R: Runtime> {
    disk: R::Disk,
    known: Mutex<KnownServers>,
    /// The file's contents. Locked during a write.
    written: tokio::sync::Mutex<KnownServers>,
}

impl<R: Runtime> WanMemory<R> {
    pub fn open(disk: R::Disk) -> WanMemory<R> {
        let read = disk
            .read(FILE)
            .and_then(|bytes| Ok(serde_json::from_slice::<KnownServers>(&bytes)?));
        if let Some(error) = read
            .as_ref()
            .err()
            .filter(|error| error.kind() != io::ErrorKind::NotFound)
        {
            tracing::warn!(file = FILE, %error, "cannot read the saved servers of other datacenters: join them again if they do not reconnect");
        }
        let known = read.unwrap_or_default();
        WanMemory {
            disk,
            written: known.clone().into(),
            known: known.into(),
        }
    }

    fn known(&self) -> MutexGuard<'_, KnownServers> {
        self.known.lock().expect("no panic while held")
    }

    async fn save(&self, keeps_any: bool) {
        let mut written = self.written.lock().await;
        let _change = ChangeInProgress;
        let known = if keeps_any {
            self.known().clone()
        } else {
            KnownServers::default()
        };
        if *written != known {
            match replace_file(
                &self.disk,
                FILE,
                &serde_json::to_vec(&known).unwrap_or_default(),
            )
            .await
            {
                Ok(()) => *written = known,
                Err(error) => {
                    tracing::warn!(file = FILE, %error, "cannot save the servers of other datacenters")
                }
            }
        }
    }
}

impl<R: Runtime> Agent<R> {
    /// Starts the WAN tasks. `heard` receives the pool's events and queries.
    pub(crate) async fn enter_wan(
        &self,
        heard: mpsc::Receiver<PublicPool>,
    ) -> Result<(), StartError> {
        let settings = &self.config().federation;
        let Some(wan) = self.wan().cloned() else {
            if !settings.retry_join.is_empty() || !settings.start_join.is_empty() {
                tracing::warn!(
                    "retry_join_wan and start_join_wan have no effect here: {}",
                    self.why_no_wan()
                );
            }
            return Ok(());
        };
        let agent = self.clone();
        self.keep(async move {
            tokio::join!(
                agent.name_cluster(&wan),
                agent.follow_wan(&wan),
                agent.receive_wan_events(&wan, heard),
                agent.flood_join(&wan),
                agent.search_for_missing(&wan),
                agent.router().federation().links().keep_pinging(),
            );
        });
        if !settings.start_join.is_empty() {
            self.join_at_start(PoolKind::Wan)
                .await
                .map_err(|why| StartError::Join(format!("start_join_wan: {why}")))?;
        }
        if let Some(wan) = self
            .wan()
            .cloned()
            .filter(|_| !settings.retry_join.is_empty())
        {
            let agent = self.clone();
            self.keep(async move {
                // Without its cluster's ID, a second cluster of a datacenter's name could not be refused.
                agent.name_cluster(&wan).await;
                agent.log_own_entries(&wan).await;
                agent.retry_join(PoolKind::Wan).await;
            });
        }
        Ok(())
    }

    /// Logs the entries of `retry_join_wan` that are this server. Not as a warning: all servers often share one list.
    async fn log_own_entries(&self, wan: &GossipPool<R>) {
        for entry in self
            .config()
            .federation
            .retry_join
            .iter()
            .filter(|entry| matches!(JoinEntry::parse(entry), Ok(JoinEntry::Host(_))))
        {
            if addresses_of::<R>(entry, wan.local_addr().port())
                .await
                .is_ok_and(|found| found.contains(&wan.local().addr()))
            {
                tracing::info!(
                    entry,
                    "retry_join_wan names this server itself, which is skipped"
                );
            }
        }
    }

    /// Warns if `retry_join_wan` reached no server of another datacenter.
    pub(crate) fn warn_if_still_alone(&self) {
        if self.0.wan_memory.known().datacenters().is_empty() {
            tracing::warn!(
                "retry_join_wan reached only this server itself or its own datacenter: it should name servers of another one"
            );
        }
    }

    fn why_no_wan(&self) -> &'static str {
        if self.config().server {
            "WAN Federation is disabled"
        } else {
            "Must be a server to join WAN cluster"
        }
    }

    /// Joins the WAN pool through any of `hosts`. Returns how many answered.
    pub async fn join_wan(&self, hosts: &[String]) -> Result<usize, JoinRefused> {
        let wan = self
            .wan()
            .ok_or_else(|| JoinRefused::new(self.why_no_wan().to_owned()))?;
        let _ = timeout::<R, _>(CLUSTER_TIMEOUT, self.name_cluster(wan)).await;
        let (reached, others) = crate::membership::join::<R>(wan, hosts, wan.local_addr().port())
            .await
            .map_err(with_hint)?;
        // One address may be the only route to a datacenter.
        if let Some(why) = others.map(with_hint) {
            tracing::warn!(%why, "(WAN) couldn't join all addresses");
        }
        // The caller's next request may already be for the other datacenter.
        self.learn_wan(wan).await;
        Ok(reached)
    }

    /// Announces this server's cluster ID as soon as it is known.
    async fn name_cluster(&self, wan: &GossipPool<R>) {
        let Some(raft) = self.raft() else { return };
        if raft
            .view_when(|view| view.state.cluster().is_some())
            .await
            .is_ok()
            && wan.local().tag(CLUSTER_TAG).is_none()
        {
            wan.set_tags(self.wan_tags(self.lan().local().tags())).await;
        }
    }

    /// This server's tags in the WAN pool.
    pub(crate) fn wan_tags(&self, lan: &Tags) -> Tags {
        let cluster = self
            .raft()
            .and_then(|raft| raft.view().state.cluster())
            .map(|id| (CLUSTER_TAG.to_owned(), format!("{id:016x}")));
        let secondary = self
            .config()
            .federation
            .primary
            .as_ref()
            .map(|_| (SECONDARY_TAG.to_owned(), "1".to_owned()));
        let with = |tags: &Tags| {
            Tags::parse(
                tags.as_map()
                    .clone()
                    .into_iter()
                    .chain(cluster.clone())
                    .chain(secondary.clone())
                    .collect(),
            )
        };
        // The operator's tags are dropped if both do not fit.
        let bare = || {
            Self::tags(
                &Config {
                    member_tags: Default::default(),
                    ..self.config().clone()
                },
                self.node_id(),
            )
        };
        with(lan)
            .or_else(|_| with(&bare()))
            .expect("an agent's own tags are short")
    }

    async fn follow_wan(&self, wan: &GossipPool<R>) {
        let mut events = wan.events();
        let mut reported = BTreeMap::new();
        loop {
            self.learn_wan(wan).await;

            let older = self.older_datacenters();
            for (datacenter, release) in older.iter().filter(|it| !reported.contains_key(it.0)) {
                tracing::warn!(
                    datacenter,
                    release,
                    "requests between this datacenter and that one may fail: upgrade its servers to {PREVIOUS_RELEASE} or later"
                );
            }
            reported = older;

            match timeout::<R, _>(SEARCH_EVERY, events.next()).await {
                Ok(None) => return,
                // A pruned member disappears from the list before its leave can be seen there.
                Ok(Some(PoolNotice::Event(event))) if event.member.status == MemberStatus::Left => {
                    self.0
                        .wan_memory
                        .known()
                        .forget(event.member.name().as_str());
                }
                Ok(Some(_)) | Err(_) => {}
            }
        }
    }

    /// The other datacenters with a live server of an unsupported release, each with that release.
    pub(super) fn older_datacenters(&self) -> BTreeMap<String, String> {
        let members = self.wan().map(GossipPool::members).unwrap_or_default();

        let older = members.iter().filter_map(|member| {
            let release = member
                .profile
                .release()
                .filter(|it| is_unsupported_release(it))?;
            let datacenter = member.profile.datacenter()?;
            let counts =
                member.status == MemberStatus::Alive && datacenter != self.config().datacenter;
            counts.then(|| (datacenter.to_string(), release.to_owned()))
        });
        older.collect()
    }

    async fn learn_wan(&self, wan: &GossipPool<R>) {
        let (coordinates, own) = (wan.coordinates().await, wan.local());
        let distance = |member: &Member| {
            Some(
                coordinates
                    .get(own.name())?
                    .distance(coordinates.get(member.name())?),
            )
        };
        let clusters = {
            let (mut known, members) = (self.0.wan_memory.known(), wan.members());
            known.learn(R::wall(), &members, &self.config().datacenter);
            let servers: Vec<WanServer> = members
                .iter()
                .filter_map(|member| WanServer::of(member, distance(member)))
                .filter(|server| known.has(server))
                .collect();
            self.router()
                .federation()
                .links()
                .learn(&servers, &known.datacenters());
            known.clusters()
        };
        wan.set_known_clusters(clusters).await;
        self.0
            .wan_memory
            .save(own.status == MemberStatus::Alive || self.config().rejoin_after_leave)
            .await;
    }

    async fn receive_wan_events(&self, wan: &GossipPool<R>, mut heard: mpsc::Receiver<PublicPool>) {
        while let Some(next) = heard.recv().await {
            match next {
                PublicPool::Question(query) if query.name == KEYRING_QUERY => {
                    keyring::answer(wan, query).await
                }
                PublicPool::Question(query) => wan.say(query, QuestionReply::Nothing).await,
                PublicPool::Event(event) if event.name == FORGET => {
                    self.0
                        .wan_memory
                        .known()
                        .forget(&String::from_utf8_lossy(&event.payload));
                    self.learn_wan(wan).await;
                }
                PublicPool::Event(_) => {}
            }
        }
    }

    /// `force-leave` in the WAN pool, also of a server that only the disk remembers.
    pub(crate) async fn force_leave_wan(
        &self,
        name: &NodeName,
        prune: Prune,
    ) -> Result<(), String> {
        let wan = self
            .wan()
            .ok_or("this agent has no WAN pool: ask a server")?;
        let in_pool = wan.force_leave(name, prune).await;
        let was_known = prune == Prune::Forget && self.0.wan_memory.known().forget(name.as_str());
        if was_known {
            let (id, payload) = (u128::from(R::random()), Bytes::from(name.to_string()));
            wan.fire(UserEvent {
                id,
                at: 0,
                name: FORGET.to_owned(),
                payload,
                scope: Scope::default(),
                after: Vec::new(),
            })
            .await;
        }
        self.learn_wan(wan).await;
        in_pool.or_else(|unknown| {
            if was_known {
                Ok(())
            } else {
                Err(unknown.to_string())
            }
        })
    }

    /// [`force_leave_wan`](Self::force_leave_wan) for every server of another datacenter.
    pub(crate) async fn force_leave_datacenter(
        &self,
        datacenter: &Datacenter,
        prune: Prune,
    ) -> Result<(), String> {
        if *datacenter == self.config().datacenter {
            return Err(format!("{datacenter} is this server's own datacenter"));
        }

        let names = self.0.wan_memory.known().names_in(datacenter);
        if names.is_empty() {
            return Err(format!("No server is known in datacenter '{datacenter}'"));
        }
        for name in names {
            self.force_leave_wan(&name, prune).await?;
        }
        Ok(())
    }

    async fn flood_join(&self, wan: &GossipPool<R>) {
        let mut events = self.lan().events();
        let mut backoff = Backoff::new(INITIAL_BACKOFF, SEARCH_EVERY);

        loop {
            let (neighbours, members) = (self.lan().member_list(), wan.members());
            let is_in = |server: &Member| {
                members.iter().any(|member| {
                    member.status == MemberStatus::Alive && member.tag("id") == server.tag("id")
                })
            };
            let living = neighbours
                .servers()
                .iter()
                .filter(|member| member.status == MemberStatus::Alive);
            let outside: Vec<SocketAddr> = living
                .filter_map(|server| wan_address(server).filter(|_| !is_in(server)))
                .collect();
            let joined = if outside.is_empty() {
                Ok(0)
            } else {
                wan.join(&outside).await
            };
            if let Err(why) = joined
                && backoff.failures() == QUIET_FAILURES
            {
                tracing::warn!(%why, "servers of this datacenter cannot be reached on their WAN port, which federation needs");
            }

            let wait = if outside.is_empty() {
                backoff.reset();
                SEARCH_EVERY
            } else {
                backoff.next_delay(R::random())
            };
            let news_of_server = async {
                while let Some(notice) = events.next().await {
                    if !matches!(notice, PoolNotice::Event(event) if wan_address(&event.member).is_none())
                    {
                        return true;
                    }
                }
                false
            };
            if timeout::<R, _>(wait, news_of_server).await == Ok(false) {
                return;
            }
        }
    }

    /// Dials the missing servers at the start, once a minute, and when a ping shows that a link is back.
    async fn search_for_missing(&self, wan: &GossipPool<R>) {
        self.learn_wan(wan).await;
        // A dial into a partition takes 30 s to time out, and the next search does not wait for it.
        let mut searches = FuturesUnordered::new();
        loop {
            searches.push(self.search(wan));
            let mut next = pin!(timeout::<R, _>(
                SEARCH_EVERY,
                self.router().federation().links().healed.notified()
            ));
            tokio::select! {
                biased;
                _ = &mut next => continue,
                _ = searches.by_ref().count() => {}
            }
            let _ = next.await;
        }
    }

    async fn search(&self, wan: &GossipPool<R>) {
        let mut missing = self.0.wan_memory.known().missing();
        if_planted!("forgotten-datacenter" => missing.clear());
        let stay_away = !missing.is_empty() && wan.join(&missing).await.is_err();
        let is_alone = wan.local().tag(CLUSTER_TAG).is_some()
            && self.0.wan_memory.known().datacenters().is_empty();
        if (stay_away || is_alone) && !self.config().federation.retry_join.is_empty() {
            // The names may resolve to new addresses by now, or have resolved only to this datacenter so far.
            let _ = self
                .join_entries(PoolKind::Wan, &self.config().federation.retry_join)
                .await;
        }
    }
}

/// The WAN gossip address of a LAN member, if it has one.
fn wan_address(member: &Member) -> Option<SocketAddr> {
    let ip = member
        .tag(WAN_ADDR_TAG)
        .and_then(|ip| ip.parse().ok())
        .unwrap_or(member.addr().ip());
    Some(SocketAddr::new(
        ip,
        member.tag("wan_join_port")?.parse().ok()?,
    ))
}

fn with_hint(mut refused: JoinRefused) -> JoinRefused {
    let hint = match refused.kind() {
        JoinFailureKind::ConnectionRefused => {
            "nothing listens there: the server is down, or it is a client agent, which has no WAN port"
        }
        JoinFailureKind::NoGossipPort | JoinFailureKind::ConnectionClosed => {
            "that may be no WAN port: give the server's ports.serf_wan (default: 8302)"
        }
        _ => "",
    };

    refused.0.push_str(hint);
    refused
}
