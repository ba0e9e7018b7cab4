//! Join, leave and force-leave.

use crate::handle::Agent;
use futures_util::future::{OptionFuture, join_all};
use muster_agent::cluster::requests::CallContext;
use muster_agent::discover::{addresses_of, hosts_of};
use muster_agent::gossip::GossipPool;
use muster_agent::wire::{Operation, PoolKind};
use muster_api::operator::PeerSelector;
use muster_config::JoinEntry;
use muster_explain::rules::JoinFailure;
use muster_gossip::JoinFailureKind;
use muster_gossip::MemberStatus;
use muster_join::cluster_choice::JoinOrigin;
use muster_model::Backoff;
use muster_model::simulation::if_planted;
use muster_raft::MAX_LOG_DRAIN;
use muster_runtime::{Runtime, UdpSocket, sleep, timeout};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a leaving server tries to leave the Raft configuration.
const SELF_REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a server that stops or leaves tries to transfer leadership. On a LAN it gives up much sooner.
const STOP_TRANSFER_TIMEOUT: Duration = MAX_LOG_DRAIN.saturating_add(Duration::from_secs(8));

/// Backoff after the first failed join. It doubles up to `retry_interval`.
const FIRST_RETRY: Duration = Duration::from_secs(1);

/// How often an agent looks whether it still has a server. A suspicion causes no event to wait for.
const STRANDED_POLL: Duration = Duration::from_secs(3);

/// Grace period after startup in which a join target that is not listening yet causes no warning.
const OTHERS_START: Duration = Duration::from_secs(30);

/// How long a starting agent waits for a dead node to release its name.
const NAME_TIMEOUT: Duration = Duration::from_secs(20);
const NAME_AGAIN: Duration = Duration::from_secs(1);

/// How many discovered hosts a log line names.
const MAX_LOGGED_HOSTS: usize = 32;

/// What a list of entries stands for at one moment.
#[derive(Default)]
pub(super) struct JoinTargets {
    pub hosts: Vec<String>,
    /// Why entries yielded no host.
    pub failures: Vec<String>,
    /// Whether an entry is a lookup, whose result may change.
    pub may_grow: bool,
}

/// Why a join reached no agent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct JoinRefused(pub String, JoinObstacle, JoinFailure);

/// What a failed join means for this agent's own steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum JoinObstacle {
    /// Another member has this node's name.
    NameConflict,
    /// The agents there have not formed their cluster yet.
    NoClusterYet,
    Other,
}

impl JoinRefused {
    pub(super) fn new(message: String) -> JoinRefused {
        JoinRefused::of(JoinFailureKind::Other, message)
    }

    fn of(kind: JoinFailureKind, message: String) -> JoinRefused {
        let attempt = Some(message.clone());
        let obstacle = match kind {
            JoinFailureKind::NoClusterYet => JoinObstacle::NoClusterYet,
            _ => JoinObstacle::Other,
        };
        JoinRefused(message, obstacle, JoinFailure { kind, attempt })
    }

    /// The kind of the failure that says the most.
    pub(super) fn kind(&self) -> JoinFailureKind {
        self.2.kind
    }
}

impl<R: Runtime> Agent<R> {
    /// Joins the LAN pool through any of `hosts` (`host` or `host:port`). Returns how many answered.
    ///
    /// A client agent leaves its cluster if they belong to another.
    pub async fn join_lan(&self, hosts: &[String]) -> Result<usize, JoinRefused> {
        self.join_lan_for(JoinOrigin::Operator, hosts).await
    }

    async fn join_lan_for(
        &self,
        origin: JoinOrigin,
        hosts: &[String],
    ) -> Result<usize, JoinRefused> {
        let (addrs, failures) =
            resolve_all::<R>(hosts, self.config().listen.serf_lan.port()).await?;
        self.check_releases(&addrs).await?;
        let chosen = Box::pin(self.choose_cluster(addrs.clone(), origin)).await;

        let joined = join_addrs(self.lan(), &chosen, failures).await;
        self.learn_members();

        match joined {
            Ok((reached, _)) => {
                self.remember_join(origin);
                Ok(reached)
            }
            Err(why) => Err(match addrs.iter().find(|addr| !chosen.contains(addr)) {
                Some(addr) => JoinRefused::of(
                    JoinFailureKind::NoClusterYet,
                    format!(
                        "{addr} belongs to no cluster yet, and this agent does: it waits until {addr} has a leader"
                    ),
                ),
                None => why,
            }),
        }
    }

    /// Refuses the first join of a first start if the pool at `addrs` has a live member that is too old.
    async fn check_releases(&self, addrs: &[SocketAddr]) -> Result<(), JoinRefused> {
        let first_start = &self.0.first_start;
        if self.lan().member_list().count() > 1 {
            first_start.stop_asking();
        }

        let checked = first_start
            .check_join(self.config(), self.lan().encryption(), addrs)
            .await;
        checked.map_err(|why| JoinRefused::of(JoinFailureKind::OtherVersions, why.to_string()))
    }

    pub(super) fn knows_server_with_log(&self) -> bool {
        let members = self.lan().member_list();
        members.servers().iter().any(|it| it.profile.may_hold_log())
    }

    /// Lets the bootstrap go ahead, unless the join has found a cluster and has not got in yet.
    fn note_join_tried(&self, joined: &Result<usize, JoinRefused>) {
        let is_outside = self.lan().cluster().is_some() && !self.knows_server_with_log();
        let is_kept_out = joined.as_ref().is_err_and(|why| {
            why.1 == JoinObstacle::NameConflict || why.kind() == JoinFailureKind::OtherVersions
        });

        // A successful join may have met only the client agents of a lost cluster, so it does not prolong the wait.
        if joined.is_err() || !is_outside {
            self.0.bootstrap.set_join_pending(is_outside || is_kept_out);
        }
    }

    /// The hosts that the configured `entries` stand for. Joins over HTTP never come here: `exec=` runs commands.
    pub(super) async fn look_up(&self, entries: &[String]) -> JoinTargets {
        let mut targets = JoinTargets::default();
        let mut lookups = Vec::new();
        for entry in entries {
            match JoinEntry::parse(entry) {
                Ok(JoinEntry::Host(host)) => targets.hosts.push(host),
                Ok(entry) => lookups.push(Box::pin(async move {
                    (
                        entry.label(),
                        hosts_of::<R>(&entry, &self.0.hooks.shell).await,
                    )
                })),
                Err(rule) => targets.failures.push(format!("an entry {rule}")),
            }
        }
        targets.may_grow = !lookups.is_empty();
        for (source, found) in join_all(lookups).await {
            match found {
                Ok(hosts) => {
                    tracing::info!(
                        source,
                        hosts = hosts[..hosts.len().min(MAX_LOGGED_HOSTS)].join(" "),
                        "discovered agents to join"
                    );
                    targets.hosts.extend(hosts);
                }
                Err(why) => targets.failures.push(format!("{source}: {why}")),
            }
        }
        targets
    }

    async fn join_targets(
        &self,
        pool: PoolKind,
        targets: &JoinTargets,
    ) -> Result<usize, JoinRefused> {
        let joined = self.join_hosts(pool, targets).await;

        if pool == PoolKind::Lan {
            let error = joined.as_ref().err().map(|refused| refused.2.clone());
            *self.0.join_error.lock().expect("no panic while held") = error;
        } else {
            self.0
                .has_wan_join_failed
                .store(joined.is_err(), Ordering::Relaxed);
        }
        joined
    }

    /// Whether the last configured WAN join has failed, and no other datacenter has joined this one instead.
    pub(super) fn is_wan_join_failing(&self) -> bool {
        let own = Some(self.config().datacenter.clone());
        let is_alone = |wan: &GossipPool<R>| {
            wan.members()
                .iter()
                .all(|it| it.profile.datacenter() == own)
        };
        self.0.has_wan_join_failed.load(Ordering::Relaxed) && self.wan().is_some_and(is_alone)
    }

    /// Why the last join of a configured address has failed, if it has.
    pub(super) fn last_join_error(&self) -> Option<JoinFailure> {
        self.0
            .join_error
            .lock()
            .expect("no panic while held")
            .clone()
    }

    async fn join_hosts(
        &self,
        pool: PoolKind,
        targets: &JoinTargets,
    ) -> Result<usize, JoinRefused> {
        if targets.hosts.is_empty() {
            return Err(JoinRefused::of(
                JoinFailureKind::NoAddress,
                targets.failures.join("; "),
            ));
        }
        targets
            .failures
            .iter()
            .for_each(|why| tracing::warn!(why, "cannot discover agents to join"));
        if pool == PoolKind::Lan {
            self.join_lan_for(JoinOrigin::Configuration, &targets.hosts)
                .await
        } else {
            self.join_wan(&targets.hosts).await
        }
    }

    /// Joins a pool through configured entries, once.
    pub(crate) async fn join_entries(
        &self,
        pool: PoolKind,
        entries: &[String],
    ) -> Result<usize, JoinRefused> {
        self.join_targets(pool, &self.look_up(entries).await).await
    }

    fn pool_of(&self, pool: PoolKind) -> &GossipPool<R> {
        self.wan()
            .filter(|_| pool == PoolKind::Wan)
            .unwrap_or(self.lan())
    }

    /// Whether one of `targets` is this agent. Consul counts that as a successful join, which lets all servers share
    /// one list.
    async fn is_among(&self, pool: PoolKind, targets: &JoinTargets) -> bool {
        let port = self.pool_of(pool).local_addr().port();
        for host in &targets.hosts {
            for addr in addresses_of::<R>(host, port).await.unwrap_or_default() {
                if self.is_own_address(pool, addr).await {
                    return true;
                }
            }
        }
        false
    }

    pub(super) async fn is_own_address(&self, pool: PoolKind, addr: SocketAddr) -> bool {
        let bound = self.pool_of(pool).local_addr();
        let advertised = self.pool_of(pool).local().addr();
        let may_be_bound = bound.ip().is_unspecified() && addr.port() == bound.port();

        addr == bound || addr == advertised || (may_be_bound && is_local::<R>(addr).await)
    }

    /// Joins `start_join` or `start_join_wan`. It retries only on a name conflict: if the name belongs to the dead node
    /// that this one replaces, the pool notices within seconds.
    ///
    /// An agent that reaches only itself starts, and keeps trying the others.
    pub(crate) async fn join_at_start(&self, pool: PoolKind) -> Result<(), JoinRefused> {
        let entries = if pool == PoolKind::Lan {
            &self.config().start_join
        } else {
            &self.config().federation.start_join
        };
        let targets = self.look_up(entries).await;
        let end = R::now() + NAME_TIMEOUT;
        loop {
            let joined = self.join_targets(pool, &targets).await;
            if pool == PoolKind::Lan && self.config().retry_join.is_empty() {
                self.note_join_tried(&joined);
            }

            match joined {
                Ok(_) if !self.expects_more(pool, &targets) => return Ok(()),
                Ok(_) => break,
                Err(why) if why.1 == JoinObstacle::NoClusterYet => break,
                Err(why) if why.1 == JoinObstacle::NameConflict => {
                    match pool == PoolKind::Lan && R::now() < end {
                        true => tracing::warn!(%why, "waiting for the node's name"),
                        false => return Err(why),
                    }
                }
                Err(why) if why.kind() == JoinFailureKind::OtherVersions => {
                    if self.0.first_start.is_first() {
                        return Err(why);
                    }
                    break;
                }
                Err(_) if self.is_among(pool, &targets).await => break,
                Err(why) => return Err(why),
            }
            sleep::<R>(NAME_AGAIN).await;
        }
        tracing::info!("the join at startup reached no other member: this agent keeps trying");
        let (agent, entries) = (self.clone(), entries.clone());
        self.keep(async move { _ = agent.join_with_retries(pool, &entries, 0).await });
        Ok(())
    }

    /// Whether a join only met this agent itself, while a later lookup may find others. Servers that start together
    /// may each be the only one that the provider lists yet.
    fn expects_more(&self, pool: PoolKind, targets: &JoinTargets) -> bool {
        targets.may_grow && self.pool_of(pool).member_list().count() < 2
    }

    /// Joins `retry_join`, and stops the agent after `retry_max` attempts. For the WAN pool the keys end in `_wan`.
    pub(crate) async fn retry_join(&self, pool: PoolKind) {
        let (lan, wan) = (self.config(), &self.config().federation);
        let (entries, attempts, suffix) = match pool {
            PoolKind::Lan => (&lan.retry_join, lan.retry_max, ""),
            PoolKind::Wan => (&wan.retry_join, wan.retry_max, "_wan"),
        };
        match (self.join_with_retries(pool, entries, attempts).await, pool) {
            (true, PoolKind::Lan) => self.join_when_stranded(entries).await,
            (true, PoolKind::Wan) => self.warn_if_still_alone(),
            (false, _) => {
                tracing::error!(
                    attempt = attempts,
                    "no more attempts to join (retry_max{suffix}): stopping"
                );
                let _ = self.0.gave_up.set((attempts, suffix));
                Box::pin(self.shutdown(super::handle::ShutdownMode::Vanish)).await;
            }
        }
    }

    /// Joins `entries`, and returns false after `max` failed attempts, unless that is 0 or this agent is among them.
    ///
    /// The first retries are quick, so that agents started together do not wait `retry_interval` for one that is a
    /// moment late. All attempts within the first interval count as one.
    async fn join_with_retries(&self, pool: PoolKind, entries: &[String], mut max: u32) -> bool {
        let interval = if pool == PoolKind::Lan {
            self.config().retry_interval
        } else {
            self.config().federation.retry_interval
        };
        let began = R::now();
        let mut attempt = 1_u32;
        let mut backoff = Backoff::new(FIRST_RETRY, interval);

        loop {
            let is_counted = backoff.ceiling() == interval;
            let pause = backoff.next_delay(R::random());

            let targets = self.look_up(entries).await;
            let joined = self.join_targets(pool, &targets).await;
            if pool == PoolKind::Lan {
                self.note_join_tried(&joined);
            }

            match joined {
                Err(why) if why.1 == JoinObstacle::NoClusterYet => {
                    max = 0;
                    tracing::info!(%why, again_in = ?pause, "not joining yet");
                }
                Ok(_) if self.expects_more(pool, &targets) => {
                    max = 0;
                    tracing::debug!(again_in = ?pause, "discovered only this agent itself");
                }
                Ok(reached) if pool == PoolKind::Wan => {
                    tracing::info!(number_of_nodes = reached, "(WAN) joined");
                    return true;
                }
                Err(why)
                    if why.kind() == JoinFailureKind::ConnectionRefused
                        && !targets.hosts.is_empty()
                        && R::now().since(began) < OTHERS_START
                        && pool == PoolKind::Lan =>
                {
                    tracing::info!(%why, again_in = ?pause, "no join target is listening yet");
                }
                Err(why)
                    if why.kind() == JoinFailureKind::OtherKey
                        && self.lan().encryption().expects_other_keys()
                        && R::now().since(began) < OTHERS_START
                        && pool == PoolKind::Lan =>
                {
                    tracing::info!(again_in = ?pause, "the servers have not agreed on a gossip key yet");
                }
                // Only a first start may fail because of a member's release.
                Err(why)
                    if why.kind() == JoinFailureKind::OtherVersions
                        && !self.0.first_start.is_first() =>
                {
                    max = 0;
                    tracing::warn!(%why, again_in = ?pause, "join failed");
                }
                Err(why) if pool == PoolKind::Wan => {
                    tracing::warn!(%why, attempt, again_in = ?pause, "(WAN) couldn't join")
                }
                Ok(reached) => {
                    tracing::info!(reached, "joined the cluster");
                    return true;
                }
                Err(why) => tracing::warn!(%why, attempt, again_in = ?pause, "join failed"),
            }
            if is_counted {
                if attempt == max && !self.is_among(pool, &targets).await {
                    return false;
                }
                attempt = attempt.saturating_add(1);
            }
            sleep::<R>(pause).await;
        }
    }

    /// Makes an agent without a log join `entries` again whenever it has no live server. Gossip redials only the
    /// addresses of failed members, and never another cluster, so it would find no servers that left or were replaced.
    ///
    /// A read replica goes on with a log too: all voters may leave, and their join addresses need not include it.
    pub(super) async fn join_when_stranded(&self, entries: &[String]) {
        if_planted!("stranded-client" => return);
        let longest = self.config().retry_interval.max(FIRST_RETRY);
        let is_stranded = || {
            let is_alone =
                !self.has_live_server() && self.router().directory().answering().is_none();

            // A join that reached only other empty servers has succeeded, while the cluster may be elsewhere.
            let awaits_cluster = self.raft().is_some() && !self.knows_server_with_log();

            self.lan().local().status == MemberStatus::Alive && (is_alone || awaits_cluster)
        };
        let is_only_server = || {
            let (own, members) = (self.lan().local(), self.lan().member_list());
            let servers = members.servers();
            let alive = servers.iter().filter(|it| it.status == MemberStatus::Alive);
            own.status == MemberStatus::Alive && alive.count() == 1
        };
        let mut backoff = Backoff::new(STRANDED_POLL, longest);

        loop {
            sleep::<R>(backoff.next_delay(R::random())).await;
            let holds_log = self.holds_log().await;
            if holds_log && !self.config().read_replica {
                return;
            }

            let must_join = if holds_log {
                is_only_server()
            } else {
                is_stranded()
            };
            if must_join {
                let reached = self.join_entries(PoolKind::Lan, entries).await;
                tracing::info!(
                    ?reached,
                    "no live server of a cluster is in the pool: tried the join addresses again"
                );
            } else {
                backoff.reset();
            }
        }
    }

    /// Transfers leadership, leaves the Raft configuration, then announces the leave by gossip.
    pub(crate) async fn leave_cluster(&self) {
        self.hand_over().await;

        if self.raft().is_some()
            && timeout::<R, _>(SELF_REMOVAL_TIMEOUT, self.give_up_seat())
                .await
                .is_err()
        {
            tracing::warn!(
                "left while still in the Raft configuration; autopilot will remove this server"
            );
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
        let Some(raft) = self
            .raft()
            .filter(|raft| raft.leadership().is_us() && raft.configuration().voters() > 1)
        else {
            return;
        };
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

        let itself = self.router().access().itself();
        let removal = Operation::RemoveServer(PeerSelector::Id(self.node_id().to_string()));
        match self
            .router()
            .operations()
            .operate(CallContext::of_agent(&itself), removal)
            .await
        {
            Ok(()) => tracing::info!("removed from the Raft configuration"),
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
    let (addrs, failures) = resolve_all::<R>(hosts, port).await?;
    join_addrs(pool, &addrs, failures).await
}

/// The addresses of `hosts`, and the errors of those that have none. Fails if none has any.
async fn resolve_all<R: Runtime>(
    hosts: &[String],
    port: u16,
) -> Result<(Vec<SocketAddr>, Vec<String>), JoinRefused> {
    let (mut addrs, mut failures) = (Vec::new(), Vec::new());
    for host in hosts {
        match addresses_of::<R>(host, port).await {
            Ok(found) => addrs.extend(found),
            Err(e) => failures.push(format!("{host}: {e}")),
        }
    }
    if addrs.is_empty() {
        return Err(JoinRefused::of(
            JoinFailureKind::NoAddress,
            failures.join("; "),
        ));
    }
    Ok((addrs, failures))
}

async fn join_addrs<R: Runtime>(
    pool: &GossipPool<R>,
    addrs: &[SocketAddr],
    mut failures: Vec<String>,
) -> Result<(usize, Option<JoinRefused>), JoinRefused> {
    let (reached, others) = pool.join_each(addrs).await;
    if !others.reasons.is_empty() {
        failures.push(others.to_string());
    }

    let obstacle = if others.has_name_conflict {
        JoinObstacle::NameConflict
    } else {
        JoinObstacle::Other
    };
    let attempts = others.reasons.iter().map(|(addr, reason)| JoinFailure {
        kind: others
            .kinds
            .get(addr)
            .copied()
            .unwrap_or(JoinFailureKind::Other),
        attempt: Some(format!("Failed to join {addr}: {reason}")),
    });
    let clearest = attempts.min_by_key(|it| it.kind).unwrap_or(JoinFailure {
        kind: JoinFailureKind::Other,
        attempt: None,
    });

    let refused = JoinRefused(failures.join("; "), obstacle, clearest);
    if reached > 0 {
        Ok((reached, (!failures.is_empty()).then_some(refused)))
    } else {
        Err(refused)
    }
}

/// Whether `addr` is on this host: the route to it then has it as its source. Nothing is sent.
async fn is_local<R: Runtime>(addr: SocketAddr) -> bool {
    let any = if addr.is_ipv4() {
        IpAddr::from([0_u8; 4])
    } else {
        IpAddr::from([0_u8; 16])
    };
    let Ok(socket) = R::udp_bind(SocketAddr::new(any, 0)).await else {
        return false;
    };
    addr.ip().is_loopback()
        || (socket.connect(addr).await.is_ok()
            && socket
                .local_addr()
                .is_ok_and(|source| source.ip() == addr.ip()))
}
