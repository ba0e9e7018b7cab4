//! Joining, leaving, and telling others to go.

use crate::agent::assembly::handle::Agent;
use crate::agent::gossip::GossipPool;
use crate::agent::support::directory::ServerEntry;
use crate::agent::wire::{Operation, PoolKind};
use crate::api::operator::PeerSelector;
use crate::gossip::{IdentityConflict, Member, MemberStatus};
use crate::model::simulation::if_planted;
use crate::runtime::{Runtime, sleep, timeout};
use futures_util::future::OptionFuture;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// How long a leaving server tries to hand its duties over.
const HAND_OVER: Duration = Duration::from_secs(5);

/// The same for one that only stops. On a LAN a hand-over that comes to nothing is given up within a second.
const STOPPING: Duration = Duration::from_secs(8);

/// Pause after the first attempt to join; it doubles up to `retry_interval`.
const FIRST_RETRY: Duration = Duration::from_secs(1);

/// For so long after the start, it is no reason for a warning that the agents to be joined do not listen yet.
const OTHERS_START: Duration = Duration::from_secs(30);

/// Patience at the start with a name that a dead node still has, and the pause between attempts.
const NAME_TIMEOUT: Duration = Duration::from_secs(20);
const NAME_AGAIN: Duration = Duration::from_secs(1);

/// Why nobody was joined.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct JoinRefused(pub String);

impl JoinRefused {
    /// Whether a host was found on which no agent listens.
    fn met_closed_port(&self) -> bool {
        self.0.to_ascii_lowercase().contains("connection refused")
    }
}

impl<R: Runtime> Agent<R> {
    /// Joins the LAN pool through any of `hosts` (`host` or `host:port`); says how many answered.
    pub async fn join_lan(&self, hosts: &[String]) -> Result<usize, JoinRefused> {
        let port = self.config().listen.serf_lan.port();
        join::<R>(self.lan(), hosts, port).await.map(|(reached, _)| reached)
    }

    /// Joins `start_join`: one attempt, unless our name is taken. If that is by the dead node whose place we take, the
    /// pool finds out within seconds.
    pub(crate) async fn join_at_start(&self) -> Result<usize, JoinRefused> {
        let end = R::now() + NAME_TIMEOUT;
        loop {
            match self.join_lan(&self.config().start_join).await {
                Err(why) if IdentityConflict::is_of_a_name(&why.0) && R::now() < end => tracing::warn!(%why, "waiting for the node's name"),
                outcome => return outcome,
            }
            sleep::<R>(NAME_AGAIN).await;
        }
    }

    /// Joins `retry_join` until it works; `retry_max` attempts if that is not 0. For the WAN pool the keys end in
    /// `_wan`.
    ///
    /// The first attempts follow soon upon each other: agents that are started together should not wait
    /// `retry_interval` for the one that was a moment late. Up to the first whole interval they count as one.
    pub(crate) async fn join_until_it_works(&self, pool: PoolKind) {
        let (lan, wan) = (self.config(), &self.config().federation);
        let (hosts, interval, most, suffix) = match pool {
            PoolKind::Lan => (&lan.retry_join, lan.retry_interval, lan.retry_max, ""),
            PoolKind::Wan => (&wan.retry_join, wan.retry_interval, wan.retry_max, "_wan"),
        };
        let (mut attempt, mut pause, began) = (1, FIRST_RETRY.min(interval), R::now());
        loop {
            let joined = if pool == PoolKind::Lan { self.join_lan(hosts).await } else { self.join_wan(hosts).await };
            match joined {
                Ok(reached) if pool == PoolKind::Wan => {
                    tracing::info!(number_of_nodes = reached, "(WAN) joined");
                    return self.warn_if_still_alone();
                }
                Err(why) if why.met_closed_port() && R::now().since(began) < OTHERS_START && pool == PoolKind::Lan => {
                    tracing::info!(%why, again_in = ?pause, "nobody to join yet");
                }
                Err(why) if pool == PoolKind::Wan => tracing::warn!(%why, attempt, again_in = ?pause, "(WAN) couldn't join"),
                Ok(reached) => {
                    tracing::info!(reached, "joined the cluster");
                    return self.join_when_stranded().await;
                }
                Err(why) => tracing::warn!(%why, attempt, again_in = ?pause, "join failed"),
            }
            if pause == interval {
                if most > 0 && attempt >= most {
                    tracing::error!(attempt, "no more attempts to join (retry_max{suffix}): stopping");
                    let _ = self.0.gave_up.set((attempt, suffix));
                    return Box::pin(self.shutdown(crate::agent::ShutdownMode::Vanish)).await;
                }
                attempt += 1;
            }
            sleep::<R>(pause).await;
            pause = (pause * 2).min(interval);
        }
    }

    /// Has a client agent try `retry_join` again whenever all its servers have left. Gossip dials failed members only,
    /// and a server that has left remembers nobody, so the two would never meet again.
    async fn join_when_stranded(&self) {
        let config = self.config();
        let serves = |member: &Member| member.status != MemberStatus::Left && ServerEntry::of(member, &config.datacenter).is_some();
        if_planted!("stranded-client" => return);
        while self.raft().is_none() {
            sleep::<R>(config.retry_interval.max(FIRST_RETRY)).await;
            if self.lan().local().status == MemberStatus::Alive && !self.lan().members().iter().any(serves) {
                let reached = self.join_lan(&config.retry_join).await;
                tracing::info!(?reached, "no server is left in the pool: tried retry_join again");
            }
        }
    }

    /// Hands leadership and the seat in the configuration over, then tells the pool.
    pub(crate) async fn leave_cluster(&self) {
        if self.raft().is_some() && timeout::<R, _>(HAND_OVER, self.give_up_seat()).await.is_err() {
            tracing::warn!("left without being taken out of the configuration: the leader will do it (autopilot)");
        }
        if self.raft().is_some() {
            let lan = async {
                self.lan().leave().await;
                // Client agents that have not heard of it yet still ask this server.
                sleep::<R>(self.config().leave_drain_time).await;
            };
            tokio::join!(lan, OptionFuture::from(self.wan().map(GossipPool::leave)));
            return;
        }
        // Nobody asks a client agent. The news of it travels on without it: everybody knows already that it is leaving.
        tokio::select! {
            biased;
            () = self.lan().leave() => {}
            () = self.left_for(self.config().leave_drain_time) => {}
        }
    }

    /// Completes so long after this agent has begun to tell the LAN pool that it has left.
    async fn left_for(&self, time: Duration) {
        let mut events = self.lan().events();
        while self.lan().local().status != MemberStatus::Left {
            if events.next().await.is_none() {
                return;
            }
        }
        sleep::<R>(time).await;
    }

    /// A leader that stops lets another one lead first: writes under way get their answers, and the next ones need not
    /// wait for an election.
    pub(crate) async fn hand_over(&self) {
        let Some(raft) = self.raft().filter(|raft| raft.leadership().is_us() && raft.configuration().voters() > 1) else { return };
        match timeout::<R, _>(STOPPING, raft.transfer_leadership(None)).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(%error, "leadership was not handed over"),
            Err(_) => tracing::warn!("leadership was not handed over in time"),
        }
    }

    async fn give_up_seat(&self) {
        let Some(raft) = self.raft() else { return };
        if raft.configuration().voters() < 2 {
            return; // Taking the only voter out would end the cluster: it stays, and comes back when started again.
        }
        if raft.leadership().is_us()
            && let Err(e) = raft.transfer_leadership(None).await
        {
            tracing::warn!(error = %e, "leadership was not handed over");
        }
        match self
            .router()
            .operate(&self.router().access().itself(), Operation::RemoveServer(PeerSelector::Id(self.node_id().to_string())), None)
            .await
        {
            Ok(_) => tracing::info!("taken out of the configuration"),
            Err(refusal) => tracing::warn!(%refusal, "not taken out of the configuration"),
        }
    }
}

/// Says how many of `hosts` answered, and why the others did not, if there are any.
pub(crate) async fn join<R: Runtime>(
    pool: &GossipPool<R>,
    hosts: &[String],
    port: u16,
) -> Result<(usize, Option<JoinRefused>), JoinRefused> {
    let (mut addrs, mut failures) = (Vec::new(), Vec::new());
    for host in hosts {
        match addresses_of::<R>(host, port).await {
            Ok(found) => addrs.extend(found),
            Err(e) => failures.push(format!("{host}: {e}")),
        }
    }
    if addrs.is_empty() {
        return Err(JoinRefused(failures.join("; ")));
    }
    let (reached, others) = pool.join_each(&addrs).await;
    if !others.reasons.is_empty() {
        failures.push(others.to_string());
    }
    let refused = JoinRefused(failures.join("; "));
    if reached > 0 { Ok((reached, (!failures.is_empty()).then_some(refused))) } else { Err(refused) }
}

/// The addresses of `host`, `host:port`, `[v6]` or `[v6]:port`.
pub(crate) async fn addresses_of<R: Runtime>(text: &str, port: u16) -> std::io::Result<Vec<SocketAddr>> {
    if let Ok(addr) = text.parse::<SocketAddr>() {
        return Ok(vec![addr]);
    }
    if let Ok(ip) = text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, given)) => match given.parse() {
            Ok(given) => (host, given),
            Err(_) => return Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, format!("port {given:?} must be 0 to 65535"))),
        },
        None => (text, port),
    };
    let found = R::resolve(host).await?;
    Ok(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}
