//! Explains a missing leader in errors and in the log, by counting the voters that respond.

use super::router_part;
use super::{CallContext, Router};
use crate::wire::{self};
use bytes::Bytes;
use futures_util::future::join_all;
use muster_gossip::MemberStatus;
use muster_model::Requester;
use muster_model::{Instant, majority};
use muster_runtime::{Runtime, sleep, timeout};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};

/// Two of the longest supported round trips.
const TIMEOUT: Duration = Duration::from_millis(1_100);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long a count is cached: thousands of requests may fail together.
const COUNT_LIFE: Duration = Duration::from_secs(1);

/// Too few voters respond to elect a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LostMajority {
    answering: usize,
    voters: usize,
}

impl fmt::Display for LostMajority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (verb, needed) = (
            if self.answering == 1 {
                "answers"
            } else {
                "answer"
            },
            majority(self.voters),
        );
        let are = if needed == 1 { "is" } else { "are" };
        write!(
            f,
            "{} of {} servers {verb}, {needed} {are} needed",
            self.answering, self.voters
        )
    }
}

#[derive(Debug, Default)]
pub(super) struct MajorityWatch {
    last_count: Mutex<Option<(Instant, Option<LostMajority>)>>,
    last_advice: Mutex<Option<(Instant, Option<String>)>>,
    leader_missing: Notify,
}

router_part! {
    /// Finds out why there is no leader.
    QuorumWatch
}

impl<R: Runtime> QuorumWatch<'_, R> {
    /// A suffix for "No cluster leader", if the cause is a lost quorum or a too long round trip.
    pub async fn explain_no_leader(self) -> Option<String> {
        let lost = match tokio::join!(biased; self.lost_majority(), self.round_trip_advice()) {
            (Some(lost), Some(advice)) => return Some(format!("{lost}; {advice}")),
            (None, advice) => return advice,
            (Some(lost), None) => lost,
        };
        // A server that has had no leader since it started cannot tell how stale its state is.
        if lost.answering == 0 {
            return Some(format!(
                "{lost}; reads with ?cached still work for what this agent has seen"
            ));
        }
        let serves_stale = self
            .router
            .raft()
            .is_none_or(|raft| raft.last_contact().is_some());
        Some(format!(
            "{lost}; {}",
            if serves_stale {
                "reads with ?stale still work"
            } else {
                "start the others"
            }
        ))
    }

    /// A client agent asks its server, because the slow link may be between servers.
    async fn round_trip_advice(self) -> Option<String> {
        let mut last = self.router.majority.last_advice.lock().await;
        if last
            .as_ref()
            .is_none_or(|(at, _)| R::now().since(*at) >= COUNT_LIFE)
        {
            let mut advice = self.distant_server();
            if let Some(server) = self.router.directory.to_ask().filter(|server| {
                advice.is_none()
                    && self.router.raft().is_none()
                    && self.router.rpc_pool.is_connected(server.addr)
            }) {
                let reply = timeout::<R, _>(
                    TIMEOUT,
                    self.router.rpc_pool.call(
                        server.addr,
                        wire::DISTANT_SERVER,
                        Bytes::new(),
                        TIMEOUT,
                    ),
                )
                .await;
                advice = reply
                    .ok()
                    .and_then(Result::ok)
                    .filter(|text| !text.is_empty())
                    .map(|text| String::from_utf8_lossy(&text).into());
            }
            *last = Some((R::now(), advice));
        }
        last.as_ref()?.1.clone()
    }

    /// Advice about the farthest server, if its round trip exceeds the supported one.
    pub fn distant_server(self) -> Option<String> {
        let servers = self.router.directory.all();
        let (round_trip, name) = servers
            .iter()
            .filter_map(|server| {
                Some((
                    self.router.rpc_pool.long_round_trip(server.addr)?,
                    &server.name,
                ))
            })
            .max()?;
        Some(format!(
            "server {name} is too far away: {}",
            self.router.config().raft.advice_for(round_trip)?
        ))
    }

    pub(crate) fn notice_leader(self, is_known: bool) {
        if !is_known {
            self.router.majority.leader_missing.notify_one();
        }
    }

    /// On a server: logs once when the quorum is lost, and once when it is back.
    pub async fn report_majority(self) {
        let Some(raft) = self.router.raft() else {
            return;
        };
        loop {
            self.router.majority.leader_missing.notified().await;
            let since = R::now();
            // Most elections are over by then.
            sleep::<R>(COUNT_LIFE).await;
            // The first count may have ended before a distant server was connected.
            let Some(_) = self.lost_majority().await else {
                continue;
            };
            let Some(lost) = self.count_voters().await else {
                continue;
            };
            tracing::warn!(
                "the majority of servers is gone: {lost}. Writes and default reads fail until it is back"
            );
            let mut has_advised = false;
            while self.router.known_leader(raft).is_none() {
                has_advised = has_advised
                    || self
                        .distant_server()
                        .inspect(|advice| tracing::warn!("{advice}"))
                        .is_some();
                sleep::<R>(POLL_INTERVAL).await;
            }
            tracing::warn!(
                seconds = R::now().since(since).as_secs(),
                "the majority of servers is back, and has a leader"
            );
        }
    }

    async fn lost_majority(self) -> Option<LostMajority> {
        let mut last = self.router.majority.last_count.lock().await;
        if last.is_none_or(|(at, _)| R::now().since(at) >= COUNT_LIFE) {
            let count = self.count_voters().await;
            *last = Some((R::now(), count));
        }
        last.and_then(|(_, count)| count)
    }

    /// Pings the voters, because gossip takes longer to detect a failure than a request is held.
    async fn count_voters(self) -> Option<LostMajority> {
        let peers = match timeout::<R, _>(
            TIMEOUT,
            self.router
                .operations()
                .peers(CallContext::of_agent(&Requester::Anonymous)),
        )
        .await
        {
            Ok(Ok(peers)) if peers.leader.is_some() => return None,
            Ok(Ok(peers)) => peers,
            Ok(Err(_)) | Err(_) => return self.count_silent_servers().await,
        };
        let answers = peers.voters.iter().map(|(id, server)| async move {
            let addr = self
                .router
                .directory
                .find(*id)
                .map_or(server.addr, |known| known.addr);
            self.router.raft().is_some_and(|raft| raft.id() == *id) || self.is_answering(addr).await
        });
        let (answering, voters) = (
            join_all(answers)
                .await
                .into_iter()
                .filter(|answered| *answered)
                .count(),
            peers.voters.len(),
        );
        (voters > 0 && answering < majority(voters)).then_some(LostMajority { answering, voters })
    }

    /// If no server responds, the voters are unknown, so the servers known to gossip are counted.
    async fn count_silent_servers(self) -> Option<LostMajority> {
        let known = self.router.directory.all();
        let present = known
            .iter()
            .filter(|server| server.status != MemberStatus::Left);
        let answers = join_all(
            present
                .map(|server| self.is_answering(server.addr))
                .collect::<Vec<_>>(),
        )
        .await;
        (!answers.is_empty() && !answers.contains(&true)).then_some(LostMajority {
            answering: 0,
            voters: answers.len(),
        })
    }

    async fn is_answering(self, addr: SocketAddr) -> bool {
        let call = self.router.rpc_pool.call(
            addr,
            wire::AGENT,
            wire::encode_request(&wire::AgentRequest::Peers),
            TIMEOUT,
        );
        matches!(timeout::<R, _>(TIMEOUT, call).await, Ok(Ok(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Bytes, Duration, MemberStatus, POLL_INTERVAL, Router, Runtime, SocketAddr, sleep, timeout,
        wire,
    };
    use crate::cluster::access::AccessControl;
    use crate::support::directory::Directory;
    use crate::support::lifecycle::Lifecycle;
    use muster_config::{DefaultsProfile, Host, Sources, load};
    use muster_gossip::{Doubt, Member, Profile, Tags, Versions};
    use muster_model::{NodeId, NodeName};
    use muster_rpc::{Caller, Handler, Hello, Method, PeerRole, RpcLimits, RpcPool, serve};
    use muster_runtime::tokio::Tokio;
    use std::sync::Arc;

    const ADVICE: &str = "server s2 is too far away";

    /// A server without a leader. It gives this advice, or is of a release that does not know the method.
    #[derive(Clone)]
    struct LeaderlessServer(Option<&'static str>);

    impl Handler for LeaderlessServer {
        async fn handle(&self, _: Caller, method: Method, _: Bytes) -> Result<Bytes, String> {
            match method {
                wire::DISTANT_SERVER => self
                    .0
                    .map(Bytes::from)
                    .ok_or_else(|| "unknown method".to_owned()),
                _ => Ok(wire::encode_response(&wire::AgentResponse::Peers(
                    wire::RaftPeers::default(),
                ))),
            }
        }
    }

    fn member_at(addr: SocketAddr) -> Member {
        let (port, id) = (addr.port().to_string(), NodeId::from(1).to_string());
        let tags = [
            ("role", "consul"),
            ("dc", "dc1"),
            ("port", &port),
            ("id", &id),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let (name, tags) = (
            NodeName::parse("s1").unwrap(),
            Tags::parse(tags.into()).unwrap(),
        );
        let profile = Profile {
            name,
            addr,
            tags,
            versions: Versions::OURS,
        };
        Member {
            profile: profile.into(),
            status: MemberStatus::Alive,
            doubt: Doubt::Trusted,
            incarnation: 0,
        }
    }

    /// A client agent that is connected to `server`.
    async fn client_of(server: LeaderlessServer) -> Router<Tokio> {
        let host = Host {
            name: "client".to_owned(),
            ..Host::default()
        };
        let config = Arc::new(
            load(
                &Sources {
                    profile: DefaultsProfile::Dev,
                    ..Sources::default()
                },
                &host,
            )
            .unwrap(),
        );
        let hello = |role| Hello {
            role,
            datacenter: config.datacenter.clone(),
            node: config.node_name.clone(),
        };
        let listener = Tokio::tcp_listen(([127, 0, 0, 1], 0).into()).await.unwrap();
        let (addr, limits) = (listener.local_addr().unwrap(), RpcLimits::default);
        drop(Tokio::spawn(serve::<Tokio, _>(
            listener,
            hello(PeerRole::Server),
            server,
            (limits(), Arc::default()),
            Arc::default(),
        )));
        let pool = RpcPool::new(hello(PeerRole::Client), limits(), Arc::default());
        pool.call(addr, wire::AGENT, Bytes::new(), Duration::from_secs(20))
            .await
            .unwrap();
        let directory = Arc::new(Directory::new(0));
        directory.learn(
            Arc::new(muster_gossip::MemberList::of([member_at(addr)])),
            &config.datacenter,
            &Default::default(),
        );
        let path = std::env::temp_dir().join(format!(
            "muster-majority-{}-{}",
            std::process::id(),
            addr.port()
        ));
        let access = AccessControl::open(config.clone(), Tokio::disk(&path).unwrap());
        std::fs::remove_dir_all(path).unwrap();
        Router::new(
            config,
            None,
            (pool, directory),
            access,
            Arc::default(),
            Lifecycle::default(),
        )
    }

    /// Repeats the question, because on a stalled host a probe times out and that result is cached for a while.
    async fn assert_explains(client: &Router<Tokio>, expected: Option<&str>) {
        let mut last = client.quorum().explain_no_leader().await;
        let explained = async {
            while last.as_deref() != expected {
                sleep::<Tokio>(POLL_INTERVAL).await;
                last = client.quorum().explain_no_leader().await;
            }
        };
        let _ = timeout::<Tokio, _>(Duration::from_secs(20), explained).await;
        assert_eq!(last.as_deref(), expected);
    }

    #[test]
    fn a_client_agent_passes_on_its_servers_advice_about_a_distant_server() {
        Tokio::block_on(async {
            assert_explains(
                &client_of(LeaderlessServer(Some(ADVICE))).await,
                Some(ADVICE),
            )
            .await
        });
    }

    #[test]
    fn a_client_agent_adds_nothing_if_its_server_has_no_advice_or_is_of_an_older_release() {
        Tokio::block_on(async {
            for advice in [Some(""), None] {
                assert_explains(&client_of(LeaderlessServer(advice)).await, None).await;
            }
        });
    }
}
