//! Asks other agents for their clusters, and carries out what [`ClusterChoice`] decides.

use crate::handle::Agent;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, stream};
use muster_agent::gossip::IdentifiedAgent;
use muster_agent::wire::{self, AgentResponse};
use muster_config::Config;
use muster_gossip::{Doubt, MemberStatus};
use muster_join::cluster_choice::{
    ChoiceAction, ChoiceEvent, ClusterChoice, ClusterMemory, FoundAgent, HistoryMemory, JoinOrigin,
    JoinVerdict, MoveCause, RememberedCluster, are_servers_dead,
};
use muster_join::server_tags::history_in;
use muster_model::{IncidentKind, Instant, Machine, RaftHistory};
use muster_runtime::panics::ChangeInProgress;
use muster_runtime::{Disk, Runtime, checked_file, sleep};
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// A client agent's [`ClusterMemory`].
const FILE: &str = "serf/cluster";
/// Its [`HistoryMemory`]. It exists only after a recovery.
const HISTORY_FILE: &str = "serf/history";

/// Addresses that are asked at once.
const MAX_ASKED: usize = 64;

/// The time between two looks at former servers. It grows with the pool, whose agents all ask the same addresses.
const RETURN_INTERVAL: Duration = Duration::from_secs(5);
const RETURN_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(20);

const INQUIRE_AGAIN: Duration = Duration::from_secs(1);
const WRITE_AGAIN: Duration = Duration::from_secs(10);

type Memories = (ClusterMemory, HistoryMemory);

pub(crate) struct ChoiceDriver {
    machine: Mutex<ClusterChoice>,
    /// Signals that the memories must be written.
    changed: Notify,
    /// Signals that a rival history has appeared.
    rival_found: Notify,
    /// Held while a change of cluster is decided and made.
    deciding: tokio::sync::Mutex<()>,
}

impl ChoiceDriver {
    /// A server remembers nothing: only a log binds it.
    pub(super) fn open(now: Instant, config: &Config, disk: &impl Disk) -> ChoiceDriver {
        let (clusters, histories) = if config.server {
            Memories::default()
        } else {
            read_memories(disk)
        };

        ChoiceDriver {
            machine: ClusterChoice::new(now, clusters, histories, config.reconnect_timeout).into(),
            changed: Notify::new(),
            rival_found: Notify::new(),
            deciding: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn cluster(&self) -> Option<u64> {
        self.machine().current().map(|current| current.id)
    }

    /// The gossip addresses of the current cluster's servers, as last seen.
    pub(super) fn servers(&self) -> Vec<SocketAddr> {
        let machine = self.machine();
        let current = machine.current();
        current.map_or_else(Vec::new, |current| current.servers.clone())
    }

    pub(super) fn history(&self) -> RaftHistory {
        self.machine().history().clone()
    }

    fn machine(&self) -> MutexGuard<'_, ClusterChoice> {
        self.machine.lock().expect("no panic while held")
    }

    fn step(&self, call: impl FnOnce(&mut ClusterChoice)) {
        let mut machine = self.machine();
        call(&mut machine);
        while let Some(action) = machine.poll_output() {
            match action {
                ChoiceAction::Save => self.changed.notify_one(),
                ChoiceAction::Inquire => self.rival_found.notify_one(),
            }
        }
    }

    /// Writes the memories whenever they change.
    pub(super) async fn persist<R: Runtime>(&self, disk: &R::Disk) {
        let mut stored = read_memories(disk);
        loop {
            let current = {
                let machine = self.machine();
                let (clusters, histories) = machine.memories();
                (clusters.clone(), histories.clone())
            };
            if current == stored {
                self.changed.notified().await;
                continue;
            }

            match write_changes(disk, &stored, &current).await {
                Ok(()) => stored = current,
                Err(error) => {
                    tracing::debug!(%error, "cannot write {FILE}; retrying later");
                    sleep::<R>(WRITE_AGAIN).await;
                }
            }
        }
    }
}

fn read_memories(disk: &impl Disk) -> Memories {
    (
        checked_file::read_or_default(disk, FILE),
        checked_file::read_or_default(disk, HISTORY_FILE),
    )
}

async fn write_changes(disk: &impl Disk, stored: &Memories, current: &Memories) -> io::Result<()> {
    let (clusters, histories) = current;
    if *histories != stored.1 {
        checked_file::write(disk, HISTORY_FILE, histories).await?;
    }
    if *clusters != stored.0 {
        checked_file::write(disk, FILE, clusters).await?;
    }
    Ok(())
}

/// A hash, because an entry may contain a provider's credentials.
fn join_fingerprint(config: &Config) -> u32 {
    let mut entries = [&config.retry_join[..], &config.start_join].concat();
    entries.sort();
    crc32fast::hash(entries.join("\n").as_bytes())
}

fn found(agent: &IdentifiedAgent) -> FoundAgent {
    FoundAgent {
        addr: agent.addr,
        cluster: agent.cluster,
        is_server: agent.profile.is_server(),
        has_server: agent.has_server,
    }
}

impl<R: Runtime> Agent<R> {
    fn feed_choice(&self, event: ChoiceEvent) {
        let choice = &self.0.cluster_choice;
        choice.step(|machine| machine.handle(R::now(), event));
    }

    /// Notes the pool's cluster and its servers.
    pub(super) fn remember_cluster(&self) {
        self.feed_choice(ChoiceEvent::Pool {
            cluster: self.lan().cluster(),
            servers: self.lan().member_list().servers().to_vec(),
        });
    }

    /// Notes a successful join. An operator's also confirms the current cluster.
    pub(super) fn remember_join(&self, origin: JoinOrigin) {
        self.feed_choice(ChoiceEvent::Joined {
            origin,
            fingerprint: join_fingerprint(self.config()),
        });
    }

    pub(super) async fn holds_log(&self) -> bool {
        match self.raft() {
            Some(raft) => {
                self.guard().cluster().id.is_some()
                    || !matches!(raft.is_bootstrapped().await, Ok(false))
            }
            None => false,
        }
    }

    /// Whether gossip knows a live and unsuspected server of this agent's cluster, or any before there is a cluster.
    pub(super) fn has_live_server(&self) -> bool {
        let has_cluster = self.lan().cluster().is_some();
        self.lan().member_list().servers().iter().any(|member| {
            member.status == MemberStatus::Alive
                && member.doubt == Doubt::Trusted
                && (!has_cluster || member.profile.may_hold_log())
        })
    }

    /// Changes this agent's cluster if a join of `addrs` calls for it. Returns the addresses to join.
    pub(super) async fn choose_cluster(
        &self,
        mut addrs: Vec<SocketAddr>,
        origin: JoinOrigin,
    ) -> Vec<SocketAddr> {
        if self.holds_log().await {
            return addrs;
        }
        let choice = &self.0.cluster_choice;
        let _turn = choice.deciding.lock().await;
        let _change = ChangeInProgress;
        let Some(ours) = self.lan().cluster() else {
            return addrs;
        };

        let found = self.identify_until_served(&addrs, ours).await;
        let join = (origin, join_fingerprint(self.config()));
        let has_live_server = self.has_live_server();
        let verdict = choice
            .machine()
            .judge_join(ours, &found, join, has_live_server);

        // New servers must form their cluster first, or this agent would bring them into its own.
        let is_served = found.iter().any(|agent| agent.serves(ours));
        if origin == JoinOrigin::Configuration && !is_served && self.raft().is_none() {
            addrs.retain(|addr| {
                !found
                    .iter()
                    .any(|it| it.addr == *addr && it.cluster.is_none())
            });
        }

        match verdict {
            JoinVerdict::Stay => {}
            JoinVerdict::Move(to, cause) => self.switch_cluster(ours, to, cause).await,
            JoinVerdict::AskOwnServers(to, servers) => {
                let answers = self.identify_until_served(&servers, ours).await;
                if let Some(survivor) = answers.iter().find(|agent| agent.serves(ours)) {
                    addrs.push(survivor.addr);
                } else if are_servers_dead(self.lan().member_list().servers(), &answers) {
                    self.switch_cluster(ours, to, MoveCause::DeadServers).await;
                }
            }
        }
        addrs
    }

    /// Asks `addrs` for their clusters, until one of them knows a live server of `cluster`.
    async fn identify_until_served(&self, addrs: &[SocketAddr], cluster: u64) -> Vec<FoundAgent> {
        let requests: Vec<_> = addrs
            .iter()
            .map(|addr| self.lan().identify(*addr))
            .collect();
        let mut answers = stream::iter(requests).buffer_unordered(MAX_ASKED);

        let mut agents = Vec::new();
        while let Some(answer) = answers.next().await {
            agents.extend(answer.as_ref().map(found));
            if agents.last().is_some_and(|agent| agent.serves(cluster)) {
                break;
            }
        }
        agents
    }

    async fn switch_cluster(&self, ours: u64, to: FoundAgent, cause: MoveCause) {
        // A server may have been added while it was asking.
        if self.holds_log().await {
            return;
        }

        // Before the pool changes, which would make the machine forget the cluster that is left.
        self.feed_choice(ChoiceEvent::Moved(to, cause));
        self.lan().switch_cluster(to.cluster).await;
        self.learn_members();

        let theirs = to
            .cluster
            .map_or_else(|| "a new one".to_owned(), |id| format!("cluster {id:016x}"));
        let detail = format!(
            "it has left cluster {ours:016x} for {theirs} at {}, because {cause}",
            to.addr
        );
        self.guard()
            .incidents()
            .record(IncidentKind::ClusterChanged, detail);
    }

    /// On a client agent: finds out whether its own servers run beside a rival history.
    pub(super) async fn watch_rivals(&self) {
        let choice = &self.0.cluster_choice;
        loop {
            let inquiry = choice.machine().inquiry().cloned();
            let Some(inquiry) = inquiry else {
                choice.rival_found.notified().await;
                continue;
            };

            let requests = inquiry.servers.iter().map(|it| self.lan().identify(*it));
            let mut answers = FuturesUnordered::from_iter(requests);
            while let Some(answer) = answers.next().await {
                if let Some(server) = answer {
                    let history = history_in(&server.profile.tags);
                    self.feed_choice(ChoiceEvent::Answered(inquiry.clone(), history));
                }
            }
            sleep::<R>(INQUIRE_AGAIN).await;
        }
    }

    /// On a client agent: returns to a former cluster that has a leader.
    pub(super) async fn watch_former_clusters(&self) {
        let choice = &self.0.cluster_choice;
        loop {
            let members = self.lan().member_list().count() as u32;
            sleep::<R>(RETURN_INTERVAL + RETURN_INTERVAL_PER_MEMBER * members).await;

            choice.step(|machine| machine.handle_timeout(R::now()));
            let former = choice.machine().former().to_vec();
            for cluster in &former {
                self.return_if_led(cluster).await;
            }
        }
    }

    async fn return_if_led(&self, cluster: &RememberedCluster) {
        let checks = cluster
            .servers
            .iter()
            .map(|addr| self.server_with_leader(*addr, cluster.id));
        let servers = futures_util::future::join_all(checks).await;
        let Some(server) = servers.into_iter().flatten().next() else {
            return;
        };

        let choice = &self.0.cluster_choice;
        let _turn = choice.deciding.lock().await;
        let is_wanted = choice.machine().former().contains(cluster);
        if is_wanted && let Some(ours) = self.lan().cluster() {
            self.switch_cluster(ours, server, MoveCause::Return).await;
            // If this fails, the agent has no server and `retry_join` runs again.
            self.lan().join_each(&[server.addr]).await;
        }
    }

    /// The agent at `addr`, if it is a server of `cluster` and knows a leader.
    async fn server_with_leader(&self, addr: SocketAddr, cluster: u64) -> Option<FoundAgent> {
        let agent = self.lan().identify(addr).await?;
        let server = Some(found(&agent)).filter(|it| it.serves(cluster))?;
        let port = agent.profile.tags.get("port")?.parse().ok()?;

        // Without credentials, which name another cluster.
        let own = self.router().rpc_pool();
        let pool = own.to_datacenter(self.config().datacenter.clone(), own.limits().clone());
        let response = pool
            .call(
                SocketAddr::new(addr.ip(), port),
                wire::AGENT,
                wire::encode_request(&wire::AgentRequest::Peers),
                own.limits().silence,
            )
            .await
            .ok()?;

        let AgentResponse::Peers(peers) = wire::decode_response(&response).ok()? else {
            return None;
        };
        peers.leader.map(|_| server)
    }
}
