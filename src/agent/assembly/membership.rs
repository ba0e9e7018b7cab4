//! Join, leave and force-leave.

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

/// How long a leaving server tries to transfer leadership and leave the Raft configuration.
const LEAVE_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// The same for a server that only stops. On a LAN a failed transfer is abandoned within a second.
const STOP_TRANSFER_TIMEOUT: Duration = Duration::from_secs(8);

/// Backoff after the first failed join. It doubles up to `retry_interval`.
const FIRST_RETRY: Duration = Duration::from_secs(1);

/// Grace period after startup in which a join target that is not listening yet causes no warning.
const OTHERS_START: Duration = Duration::from_secs(30);

/// How long a starting agent waits for a dead node to release its name.
const NAME_TIMEOUT: Duration = Duration::from_secs(20);
const NAME_AGAIN: Duration = Duration::from_secs(1);

/// Why a join reached no agent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct JoinRefused(pub String);

impl JoinRefused {
    /// Whether a host refused the connection.
    fn met_closed_port(&self) -> bool {
        self.0.to_ascii_lowercase().contains("connection refused")
    }
}

impl<R: Runtime> Agent<R> {
    /// Joins the LAN pool through any of `hosts` (`host` or `host:port`). Returns how many answered.
    pub async fn join_lan(&self, hosts: &[String]) -> Result<usize, JoinRefused> {
        let port = self.config().listen.serf_lan.port();
        join::<R>(self.lan(), hosts, port).await.map(|(reached, _)| reached)
    }

    /// Joins `start_join`. It retries only on a name conflict: if the name belongs to the dead node that this one
    /// replaces, the pool notices within seconds.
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

    /// Joins `retry_join`, at most `retry_max` times unless that is 0. For the WAN pool the keys end in `_wan`.
    ///
    /// The first retries are quick, so that agents started together do not wait `retry_interval` for one that is a
    /// moment late. All attempts within the first interval count as one.
    pub(crate) async fn retry_join(&self, pool: PoolKind) {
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
                    tracing::info!(%why, again_in = ?pause, "no join target is listening yet");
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
                    return Box::pin(self.shutdown(super::handle::ShutdownMode::Vanish)).await;
                }
                attempt += 1;
            }
            sleep::<R>(pause).await;
            pause = (pause * 2).min(interval);
        }
    }

    /// Makes a client agent run `retry_join` again whenever all its servers have left. Gossip redials only failed
    /// members, and a server that left remembers no members, so they would never reconnect.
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

    /// Transfers leadership, leaves the Raft configuration, then announces the leave by gossip.
    pub(crate) async fn leave_cluster(&self) {
        if self.raft().is_some() && timeout::<R, _>(LEAVE_TRANSFER_TIMEOUT, self.give_up_seat()).await.is_err() {
            tracing::warn!("left while still in the Raft configuration; autopilot will remove this server");
        }
        if self.raft().is_some() {
            let lan = async {
                self.lan().leave().await;
                // Client agents that have not seen the leave yet still send requests here.
                sleep::<R>(self.config().leave_drain_time).await;
            };
            tokio::join!(lan, OptionFuture::from(self.wan().map(GossipPool::leave)));
            return;
        }
        // A client agent serves no other agents, and the pool spreads its leave without it.
        tokio::select! {
            biased;
            () = self.lan().leave() => {}
            () = self.left_for(self.config().leave_drain_time) => {}
        }
    }

    /// Completes `time` after this agent began to announce its leave to the LAN pool.
    async fn left_for(&self, time: Duration) {
        let mut events = self.lan().events();
        while self.lan().local().status != MemberStatus::Left {
            if events.next().await.is_none() {
                return;
            }
        }
        sleep::<R>(time).await;
    }

    /// Transfers leadership before stopping, so that in-flight writes complete and new ones need not wait for an
    /// election.
    pub(crate) async fn hand_over(&self) {
        let Some(raft) = self.raft().filter(|raft| raft.leadership().is_us() && raft.configuration().voters() > 1) else { return };
        match timeout::<R, _>(STOP_TRANSFER_TIMEOUT, raft.transfer_leadership(None)).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(%error, "leadership transfer failed"),
            Err(_) => tracing::warn!("leadership transfer timed out"),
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
            tracing::warn!(error = %e, "leadership transfer failed");
        }
        match self
            .router()
            .operate(&self.router().access().itself(), Operation::RemoveServer(PeerSelector::Id(self.node_id().to_string())), None)
            .await
        {
            Ok(_) => tracing::info!("removed from the Raft configuration"),
            Err(refusal) => tracing::warn!(%refusal, "not removed from the Raft configuration"),
        }
    }
}

/// Returns how many of `hosts` answered, and the errors of the others.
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

/// Resolves `host`, `host:port`, `[v6]` or `[v6]:port`.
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
