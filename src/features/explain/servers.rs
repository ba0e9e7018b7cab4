//! Asks every server directly, so that the answers do not depend on a leader.

use super::Explainer;
use crate::rules::{
    CallFailureKind, Inquiry, JournalRequest, LockTimers, RaftOpinion, SLOW_LINK, ServerEvidence,
    ServerVitals, release_of,
};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use muster_acl::Resource;
use muster_agent::wire::{self, AgentResponse, RaftPeers};
use muster_api::explain::LoadCounters;
use muster_api::metrics::{Metric, Reading};
use muster_gossip::MemberStatus;
use muster_model::{NodeId, Requester, Secret};
use muster_raft::Raft;
use muster_route::federation::NoRoute;
use muster_rpc::{CallError, Cause, Method};
use muster_runtime::{Runtime, timeout};
use muster_state::nodes::fold;
use muster_state::timers::Timer;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Timeouts, in the longest supported round trips. The longer one leaves time to connect with TLS.
const QUICK_ROUND_TRIPS: u32 = 2;
const ROUND_TRIPS: u32 = 6;
/// A link's round trip is the least of this many, which rules out a handshake or a busy moment.
const PINGS: usize = 3;

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum ServerTopic {
    Raft {
        measures_links: bool,
    },
    /// Asks a follower for the `Raft` vitals of this leader, which the caller cannot reach.
    Leader(NodeId),
    Lock(String),
    Node(String),
    Journal(JournalRequest),
    /// Asks for the request itself, to test the path.
    Echo(String),
}

/// Why a server has not answered.
struct ServerCallError {
    kind: CallFailureKind,
    text: String,
}

impl ServerCallError {
    fn of(error: CallError) -> ServerCallError {
        let cause = match error {
            CallError::NotSent(cause) | CallError::Unknown(cause) => cause,
            CallError::Refused(text) => return ServerCallError::rejected(text),
        };
        let kind = match &cause {
            Cause::Tls(_) => CallFailureKind::TlsHandshake,
            Cause::Hello(_) => CallFailureKind::Rejected,
            cause if cause.is_timeout() => CallFailureKind::Timeout,
            _ => CallFailureKind::Other,
        };
        let text = cause.to_string();
        ServerCallError { kind, text }
    }

    fn rejected(text: String) -> ServerCallError {
        let kind = CallFailureKind::Rejected;
        ServerCallError { kind, text }
    }
}

impl<R: Runtime> Explainer<'_, R> {
    fn round_trips(&self, count: u32) -> Duration {
        self.config.raft.max_round_trip() * count + Duration::from_millis(100)
    }

    /// A server cannot dial itself the way others do.
    fn is_own_address(&self, to: SocketAddr) -> bool {
        self.router
            .directory()
            .find(self.node_id)
            .is_some_and(|own| own.addr == to)
    }

    async fn call_server(
        &self,
        to: SocketAddr,
        method: Method,
        body: Bytes,
        limit: Duration,
    ) -> Result<Bytes, ServerCallError> {
        match timeout::<R, _>(limit, self.router.rpc_pool().call(to, method, body, limit)).await {
            Ok(reply) => reply.map_err(ServerCallError::of),
            Err(_) => Err(ServerCallError {
                kind: CallFailureKind::Timeout,
                text: format!("no response within {limit:?}"),
            }),
        }
    }

    async fn peers_at(
        &self,
        to: SocketAddr,
        limit: Duration,
    ) -> Result<RaftPeers, ServerCallError> {
        if self.is_own_address(to) {
            return Ok(self.router.operations().peers_here());
        }
        match wire::decode_response(
            &self
                .call_server(
                    to,
                    wire::AGENT,
                    wire::encode_request(&wire::AgentRequest::Peers),
                    limit,
                )
                .await?,
        ) {
            Ok(AgentResponse::Peers(peers)) => Ok(peers),
            _ => Err(ServerCallError::rejected(
                "response of another kind".to_owned(),
            )),
        }
    }

    async fn vitals_at(
        &self,
        to: SocketAddr,
        requester: &Requester,
        topic: &ServerTopic,
        limit: Duration,
    ) -> Result<ServerVitals, String> {
        let token = if let Requester::Token(secret) = requester {
            secret.reveal()
        } else {
            ""
        };
        let body =
            Bytes::from(serde_json::to_vec(&(token, topic)).map_err(|error| error.to_string())?);
        let reply = match self.is_own_address(to) {
            true => self.answer_vitals_rpc(body).await?,
            false => self
                .call_server(to, wire::SERVER_VITALS, body, limit)
                .await
                .map_err(|error| error.text)?,
        };
        serde_json::from_slice(&reply).map_err(|error| error.to_string())
    }

    /// The leader's answer about `topic`, or else that of the most up-to-date server.
    pub(super) async fn ask_best_server(
        &self,
        requester: &Requester,
        topic: ServerTopic,
    ) -> Result<ServerVitals, String> {
        let servers = self.router.directory().all();
        let alive = servers.iter().filter(|server| server.is_alive());
        let mut calls: FuturesUnordered<_> = alive
            .map(|one| self.vitals_at(one.addr, requester, &topic, self.round_trips(ROUND_TRIPS)))
            .collect();
        let mut answers = Vec::new();
        while let Some(answer) = calls.next().await {
            match answer {
                Ok(vitals)
                    if vitals.leader_since.is_some() && vitals.behind == Some(Duration::ZERO) =>
                {
                    return Ok(vitals);
                }
                other => answers.push(other),
            }
        }
        let staleness = |answer: &Result<ServerVitals, String>| {
            answer
                .as_ref()
                .ok()
                .and_then(|vitals| vitals.behind)
                .unwrap_or(Duration::MAX)
        };
        answers
            .into_iter()
            .min_by_key(staleness)
            .unwrap_or_else(|| Err("no server is alive".to_owned()))
    }

    /// All servers of gossip and of the newest Raft configuration. Only an `operator` gets their vitals.
    pub(super) async fn survey_servers(
        &self,
        inquiry: &mut Inquiry,
        operator: Option<&Requester>,
        is_quick: bool,
    ) -> Vec<ServerEvidence> {
        let (known, members) = (self.router.directory().all(), self.lan.members());
        let (limit, topic) = (
            self.round_trips(if is_quick {
                QUICK_ROUND_TRIPS
            } else {
                ROUND_TRIPS
            }),
            &ServerTopic::Raft {
                measures_links: !is_quick,
            },
        );
        let calls = known
            .iter()
            .filter(|server| server.status != MemberStatus::Left)
            .map(|server| async move {
                let peers = self.peers_at(server.addr, limit).await;
                match operator.filter(|_| peers.is_ok()) {
                    Some(operator) => (
                        server,
                        peers,
                        Some(
                            self.vitals_at(
                                server.addr,
                                operator,
                                topic,
                                limit * if is_quick { 1 } else { 2 },
                            )
                            .await,
                        ),
                    ),
                    None => (server, peers, None),
                }
            });
        let (mut servers, mut newest) = (Vec::new(), RaftPeers::default());
        for (server, peers, vitals) in join_all(calls.collect::<Vec<_>>()).await {
            let vitals = vitals.and_then(|asked| {
                asked
                    .map_err(|why| {
                        inquiry.could_not_ask(format!(
                            "the lag, disk and links of {}: {why}",
                            server.name
                        ))
                    })
                    .ok()
            });
            let failure = peers.as_ref().err().map(|error| error.kind);
            let opinion = peers.map_err(|error| error.text).map(|peers| {
                let voters = peers.voters.iter().map(|(id, _)| *id).collect();
                let opinion = RaftOpinion {
                    leader: peers.leader.map(|leader| leader.id),
                    voters,
                    index: peers.index,
                };
                if !peers.voters.is_empty() && peers.index >= newest.index {
                    newest = peers;
                }
                opinion
            });
            let version = members
                .iter()
                .find(|member| *member.name() == server.name)
                .map(release_of)
                .unwrap_or_default()
                .to_owned();
            let (name, is_alive) = (server.name.to_string(), server.is_alive());
            servers.push(ServerEvidence {
                id: server.id,
                name,
                address: server.addr,
                version,
                is_alive,
                expect: server.expect,
                opinion,
                failure: failure.unwrap_or_default(),
                vitals,
            });
        }
        for (id, server) in newest.voters.into_iter().chain(newest.non_voters) {
            if servers.iter().all(|known| known.id != id) {
                let (name, opinion) = (
                    server.name.to_string(),
                    Err("only the Raft configuration lists it".to_owned()),
                );
                servers.push(ServerEvidence {
                    id,
                    name,
                    address: server.addr,
                    version: String::new(),
                    is_alive: false,
                    expect: 0,
                    opinion,
                    failure: CallFailureKind::Other,
                    vitals: None,
                });
            }
        }
        if let Some(operator) = operator {
            self.ask_leader_through_follower(&mut servers, operator, limit)
                .await;
        }
        if operator.is_some() && self.router.raft().is_none() {
            inquiry.diagnosis.agent_load = Some(self.load_counters(Vec::new()));
        }
        servers.sort_by(|one, other| one.name.cmp(&other.name));
        servers
    }

    /// Requests reach a leader through its followers too, so a broken link to it is no outage.
    async fn ask_leader_through_follower(
        &self,
        servers: &mut [ServerEvidence],
        operator: &Requester,
        limit: Duration,
    ) {
        let unreachable = |id| {
            servers
                .iter()
                .position(|server| server.id == id && server.opinion.is_err())
        };
        if let Some((follower, leader)) = servers
            .iter()
            .find_map(|server| Some((server.address, unreachable(server.leader()?)?)))
        {
            let vitals = self
                .vitals_at(
                    follower,
                    operator,
                    &ServerTopic::Leader(servers[leader].id),
                    limit,
                )
                .await;
            servers[leader].vitals = vitals.ok().filter(|vitals| vitals.leader_since.is_some());
        }
    }

    /// Answers another agent's RPC for this server's vitals.
    pub fn answer_vitals_rpc(&self, body: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let (token, topic): (String, ServerTopic) = serde_json::from_slice(&body)
                .map_err(|_| "the request is unknown to this release")?;
            let raft = self.router.raft().ok_or("not a server")?;
            if matches!(topic, ServerTopic::Echo(_)) {
                return Ok(body);
            }

            let rights = self
                .subscriptions
                .rights(&Secret::given(&token).into())
                .await
                .map_err(|error| error.to_string())?;
            let require = |resource: Resource, name: &str| {
                rights
                    .require(resource.read(), name)
                    .map_err(|denial| denial.to_string())
            };
            let mut vitals = ServerVitals::default();
            match topic {
                ServerTopic::Raft { measures_links } => {
                    require(Resource::Operator, "")?;
                    vitals = self.raft_vitals(raft, measures_links).await;
                }
                ServerTopic::Leader(id) => {
                    require(Resource::Operator, "")?;
                    // If the leader is silent here too, the caller need not wait for a second timeout.
                    let (limit, topic) = (
                        self.round_trips(QUICK_ROUND_TRIPS),
                        ServerTopic::Raft {
                            measures_links: false,
                        },
                    );
                    let is_heard = raft.last_contact().is_some_and(|age| age < limit)
                        && self
                            .router
                            .operations()
                            .peers_here()
                            .leader
                            .is_some_and(|leader| leader.id == id);
                    let leader = self
                        .router
                        .directory()
                        .find(id)
                        .filter(|_| is_heard)
                        .ok_or("no contact with that leader")?
                        .addr;
                    let body =
                        serde_json::to_vec(&(token, topic)).map_err(|error| error.to_string())?;
                    return self
                        .call_server(leader, wire::SERVER_VITALS, body.into(), limit)
                        .await
                        .map_err(|error| error.text);
                }
                ServerTopic::Echo(_) => {}
                ServerTopic::Journal(request) => {
                    vitals.journal = Some(request.answer(&raft.view().state, &rights, R::wall()));
                }
                ServerTopic::Lock(key) => {
                    require(Resource::Key, &key)?;
                    let view = raft.view();
                    let delay = view.state.sessions().delayed(key.as_bytes());
                    let holder = view
                        .state
                        .kv()
                        .get(key.as_bytes())
                        .and_then(|entry| view.state.sessions().get(entry.session()?));
                    let holder = holder.filter(|session| {
                        require(Resource::Session, session.spec.node.as_str()).is_ok()
                    });
                    let timer = delay
                        .map(Timer::LockDelay)
                        .or(holder.map(|session| Timer::Session(session.id)));
                    let left = timer.and_then(|timer| {
                        self.router
                            .leader()
                            .time_left::<R>(raft.leadership().term, &view, &timer)
                    });
                    // During a migration the locks are in Consul.
                    vitals.lock = Some(LockTimers {
                        is_delayed: delay.is_some(),
                        left,
                    })
                    .filter(|_| !view.state.is_following());
                }
                ServerTopic::Node(node) => {
                    require(Resource::Node, &node)?;
                    let (view, node) = (raft.view(), fold(&node));
                    for check in view
                        .state
                        .checks()
                        .on(&node)
                        .filter(|check| !check.status().is_passing())
                    {
                        if check.service_id().is_empty()
                            || require(Resource::Service, check.service_name()).is_ok()
                        {
                            vitals.changed.extend(
                                view.state
                                    .histories()
                                    .of(check)
                                    .first()
                                    .map(|change| (check.id().to_owned(), change.at)),
                            );
                        }
                    }
                }
            }
            vitals.is_migrating = raft.view().state.is_following();
            (vitals.leader_since, vitals.behind) = (raft.leader_since(), raft.last_contact());
            serde_json::to_vec(&vitals)
                .map(Bytes::from)
                .map_err(|error| error.to_string())
        })
    }

    async fn raft_vitals(&self, raft: &Raft<R>, measures_links: bool) -> ServerVitals {
        let servers = self.router.directory().all();
        let others = servers.iter().filter(|server| {
            measures_links && server.id != self.node_id && server.status != MemberStatus::Left
        });
        let pings: Vec<_> = others
            .map(|server| async move {
                (
                    server.name.to_string(),
                    self.round_trip_to(server.addr).await,
                )
            })
            .collect();
        let mut vitals = ServerVitals {
            links: join_all(pings).await.into_iter().collect(),
            ..ServerVitals::default()
        };
        vitals.link_advice = vitals
            .links
            .values()
            .flatten()
            .max()
            .and_then(|longest| self.config.raft.advice_for(*longest));
        let metrics = raft.metrics();
        for metric in &metrics {
            match (
                metric.name.as_str(),
                &metric.reading,
                metric.labels.get("peer"),
            ) {
                ("raft.wal.sync", Reading::Sample(times), _) => {
                    vitals.fsync = Duration::try_from_secs_f64(times.quantiles[0] / 1_000.0).ok()
                }
                ("raft.replication.lag", Reading::Gauge(lag), Some(peer)) => {
                    vitals.lags.insert(peer.clone(), *lag as u64);
                }
                _ => {}
            }
        }
        let (peers, format) = (raft.peers(), raft.view().state.format());
        for server in servers.iter() {
            let contact = peers.get(&server.id).and_then(|peer| peer.last_contact);
            vitals.in_contact.extend(
                contact
                    .filter(|age| *age < self.config.raft.max_round_trip())
                    .map(|_| server.name.to_string()),
            );
            // A new leader knows nothing of the log of a server that has not answered it.
            if peers
                .get(&server.id)
                .is_none_or(|peer| peer.matched.is_none())
            {
                vitals.lags.remove(server.name.as_str());
            }
            vitals
                .too_old
                .extend((server.format < format).then(|| server.name.to_string()));
        }
        ServerVitals {
            lost_datacenters: self.lost_datacenters(),
            older_datacenters: self.backend.older_datacenters(),
            load: self.load_counters(metrics),
            pending_fsync: raft.pending_fsync(),
            lacks_space: raft.space() == muster_raft::DiskSpace::Short,
            budget: self.router.budget().budget_status(),
            budget_source: self.router.budget().budget_source(),
            incidents: self.incidents.reports(),
            upgrade: Some(self.router.operations().upgrade_status(raft)),
            identity: self.router.ca_admin().identity_vitals(raft),
            backup: self.backup.map(|backup| backup.vitals()),
            ..vitals
        }
    }

    fn lost_datacenters(&self) -> BTreeMap<String, String> {
        let routes = self.router.federation().links().routes();

        let lost = routes.nearest_first().into_iter().filter_map(|known| {
            let why = match routes.choose(R::now(), &known.name, |_| true).err()? {
                NoRoute::Down(_, why) => why,
                NoRoute::TwoClusters => "two clusters have that name".to_owned(),
                NoRoute::Unknown | NoRoute::AllTried => return None,
            };
            Some((known.name, why))
        });
        lost.collect()
    }

    async fn round_trip_to(&self, to: SocketAddr) -> Result<Duration, String> {
        let (deadline, mut least) = (R::now() + self.round_trips(ROUND_TRIPS), None);
        for _ in 0..PINGS {
            let sent = R::now();
            let limit = if least.is_none() {
                self.round_trips(ROUND_TRIPS)
            } else {
                deadline.since(sent)
            };
            if let Err(error) = self.peers_at(to, limit).await {
                return least.ok_or(error.text);
            }
            least = least.into_iter().chain([R::now().since(sent)]).min();
            if least < Some(SLOW_LINK) {
                break;
            }
        }
        Ok(least.unwrap_or_default())
    }

    fn load_counters(&self, of_raft: Vec<Metric>) -> LoadCounters {
        let mut load = LoadCounters {
            clock_millis: R::now().as_nanos() / 1_000_000,
            ..LoadCounters::default()
        };
        for metric in [
            of_raft,
            self.router.meters().metrics(R::now()),
            self.dns.metrics(),
        ]
        .into_iter()
        .flatten()
        {
            let (Reading::Total(value) | Reading::Gauge(value)) = metric.reading else {
                continue;
            };
            *match metric.name.as_str() {
                "raft.apply" => &mut load.commits,
                "rpc.query" => &mut load.reads,
                "rpc.queries_blocking" => &mut load.blocking_queries,
                "dns.domain_query" | "dns.ptr_query" | "dns.recursor_query" => {
                    &mut load.dns_queries
                }
                _ => continue,
            } += value as u64;
        }
        load
    }
}
