//! Decides which cluster an agent without a log belongs to: a client agent, or a server that has not been added yet.
//!
//! Gossip never changes an agent's cluster. It changes here, when a join finds only another one, and
//!
//! - an operator asked for that join, or has changed the join addresses; or
//! - all of the agent's servers are dead. They may only be unreachable, so it returns when they have a leader.

use crate::assembly::handle::Agent;
use crate::gossip::IdentifiedAgent;
use crate::wire::{self, AgentResponse};
use futures_util::{StreamExt, stream};
use muster_config::Config;
use muster_gossip::{Doubt, Member, MemberStatus};
use muster_model::IncidentKind;
use muster_runtime::panics::ChangeInProgress;
use muster_runtime::{Disk, Runtime, checked_file, sleep};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// A client agent's [`ClusterHistory`].
const FILE: &str = "serf/cluster";

/// Servers remembered for each cluster.
const MAX_SERVERS: usize = 16;

/// Former clusters remembered. The oldest are kept, since the first is the one that an operator chose.
const MAX_FORMER: usize = 4;

/// Addresses that are asked at once.
const MAX_ASKED: usize = 64;

/// The time between two looks at former servers. It grows with the pool, whose agents all ask the same addresses.
const RETURN_INTERVAL: Duration = Duration::from_secs(5);
const RETURN_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(20);

const WRITE_AGAIN: Duration = Duration::from_secs(10);

/// Who asked for a join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JoinOrigin {
    Operator,
    /// `retry_join` or `start_join`.
    Configuration,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RememberedCluster {
    id: u64,
    /// Their gossip addresses.
    servers: Vec<SocketAddr>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ClusterHistory {
    current: Option<RememberedCluster>,
    /// Clusters that were left because their servers were dead, oldest first.
    former: Vec<RememberedCluster>,
    /// The fingerprint of the configured join addresses at the last successful join.
    joined_with: Option<u32>,
}

/// An agent's current and former clusters.
pub(crate) struct ClusterChoice {
    history: Mutex<ClusterHistory>,
    /// Signals that the history must be written.
    changed: Notify,
    /// Held while a change of cluster is decided and made.
    deciding: tokio::sync::Mutex<()>,
}

impl ClusterChoice {
    /// A server starts without a history: only a log binds it.
    pub(super) fn open(config: &Config, disk: &impl Disk) -> ClusterChoice {
        let history = if config.server {
            ClusterHistory::default()
        } else {
            checked_file::read_or_default(disk, FILE)
        };
        ClusterChoice {
            history: Mutex::new(history),
            changed: Notify::new(),
            deciding: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn cluster(&self) -> Option<u64> {
        self.history().current.as_ref().map(|current| current.id)
    }

    /// The gossip addresses of the current cluster's servers, as last seen.
    pub(super) fn servers(&self) -> Vec<SocketAddr> {
        let history = self.history();
        let current = history.current.as_ref();
        current.map_or_else(Vec::new, |current| current.servers.clone())
    }

    fn history(&self) -> MutexGuard<'_, ClusterHistory> {
        self.history.lock().expect("no panic while held")
    }

    fn edit(&self, edit: impl FnOnce(&mut ClusterHistory)) {
        edit(&mut self.history());
        self.changed.notify_one();
    }

    /// Writes the history whenever it changes.
    pub(super) async fn persist<R: Runtime>(&self, disk: &R::Disk) {
        let mut stored: ClusterHistory = checked_file::read_or_default(disk, FILE);
        loop {
            let history = self.history().clone();
            if history == stored {
                self.changed.notified().await;
                continue;
            }

            match checked_file::write(disk, FILE, &history).await {
                Ok(()) => stored = history,
                Err(error) => {
                    tracing::debug!(%error, "cannot write {FILE}; retrying later");
                    sleep::<R>(WRITE_AGAIN).await;
                }
            }
        }
    }
}

/// A hash, because an entry may contain a provider's credentials.
fn join_fingerprint(config: &Config) -> u32 {
    let mut entries = [&config.retry_join[..], &config.start_join].concat();
    entries.sort();
    crc32fast::hash(entries.join("\n").as_bytes())
}

fn serves(agent: &IdentifiedAgent, cluster: u64) -> bool {
    agent.cluster == Some(cluster) && agent.has_server
}

/// Whether the servers among `members` are dead, given that only `strangers` answer at their addresses.
///
/// An agent that reaches nobody doubts itself, and takes over a minute to declare five servers failed. So once one has
/// failed, it is enough that the others are suspected.
fn are_servers_dead(members: &[Member], strangers: &[IdentifiedAgent]) -> bool {
    let servers = || {
        members
            .iter()
            .filter(|member| member.profile.may_hold_log())
    };
    let has_one_failed = servers().any(|server| server.status == MemberStatus::Failed);

    servers()
        .filter(|server| server.status == MemberStatus::Alive)
        .all(|server| {
            let is_replaced = strangers
                .iter()
                .any(|stranger| stranger.addr == server.addr());
            is_replaced || (has_one_failed && server.doubt == Doubt::Suspected)
        })
}

impl<R: Runtime> Agent<R> {
    /// Notes the pool's cluster and its servers.
    pub(super) fn remember_cluster(&self) {
        self.0.cluster_choice.edit(|history| {
            let Some(id) = self.lan().cluster() else {
                history.current = None;
                return;
            };

            let members = self.lan().member_list();
            let mut servers = Vec::from_iter(members.servers());
            servers.sort_by_key(|server| server.status != MemberStatus::Alive);
            let mut servers: Vec<_> = servers
                .iter()
                .take(MAX_SERVERS)
                .map(|server| server.addr())
                .collect();
            servers.sort();

            // After a restart the pool has no servers yet.
            if !servers.is_empty()
                || history
                    .current
                    .as_ref()
                    .is_none_or(|current| current.id != id)
            {
                history.current = Some(RememberedCluster { id, servers });
            }
        });
    }

    /// Notes a successful join. An operator's also confirms the current cluster.
    pub(super) fn remember_join(&self, origin: JoinOrigin) {
        self.0.cluster_choice.edit(|history| {
            history.joined_with = Some(join_fingerprint(self.config()));
            if origin == JoinOrigin::Operator {
                history.former.clear();
            }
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
        let _turn = self.0.cluster_choice.deciding.lock().await;
        let _change = ChangeInProgress;
        let Some(ours) = self.lan().cluster() else {
            return addrs;
        };

        let found = self.identify_until_served(&addrs, ours).await;
        if found.iter().any(|agent| serves(agent, ours)) {
            return addrs;
        }

        let mut others = found.iter().filter(|agent| agent.cluster != Some(ours));
        if origin == JoinOrigin::Operator {
            // An empty server is brought into a live cluster, and replaces a dead one.
            let replaces =
                |agent: &IdentifiedAgent| agent.profile.is_server() && !self.has_live_server();
            if let Some(other) = others.find(|agent| agent.cluster.is_some() || replaces(agent)) {
                self.switch_cluster(ours, other, "an operator joined it there")
                    .await;
            }
            return addrs;
        }

        // New servers must form their cluster first, or this agent would bring them into its own.
        if self.raft().is_none() {
            addrs.retain(|addr| {
                !found
                    .iter()
                    .any(|agent| agent.addr == *addr && agent.cluster.is_none())
            });
        }
        if let Some(other) = others.find(|agent| agent.cluster.is_some() && agent.has_server) {
            addrs.extend(self.follow_configuration(ours, other).await);
        }
        addrs
    }

    /// Follows the configured addresses to `other` if it may. If not, returns a server of `ours` that answers.
    async fn follow_configuration(&self, ours: u64, other: &IdentifiedAgent) -> Option<SocketAddr> {
        let choice = &self.0.cluster_choice;
        let history = choice.history().clone();
        if history.joined_with != Some(join_fingerprint(self.config())) {
            choice.edit(|history| history.former.clear());
            self.switch_cluster(ours, other, "its join addresses have changed")
                .await;
            return None;
        }

        let current = history.current?;
        let answers = self.identify_until_served(&current.servers, ours).await;
        let survivor = answers.iter().find(|agent| serves(agent, ours));
        if survivor.is_some() || !are_servers_dead(self.lan().member_list().servers(), &answers) {
            return survivor.map(|agent| agent.addr);
        }

        choice.edit(|history| {
            history.former.push(current);
            history.former.truncate(MAX_FORMER);
        });
        let why = "all its servers are dead. It returns if they have a leader again; `muster join` on this agent makes \
                   the move final";
        self.switch_cluster(ours, other, why).await;
        None
    }

    /// Asks `addrs` for their clusters, until one of them knows a live server of `cluster`.
    async fn identify_until_served(
        &self,
        addrs: &[SocketAddr],
        cluster: u64,
    ) -> Vec<IdentifiedAgent> {
        let requests: Vec<_> = addrs
            .iter()
            .map(|addr| self.lan().identify(*addr))
            .collect();
        let mut answers = stream::iter(requests).buffer_unordered(MAX_ASKED);

        let mut found = Vec::new();
        while let Some(answer) = answers.next().await {
            found.extend(answer);
            if found.last().is_some_and(|agent| serves(agent, cluster)) {
                break;
            }
        }
        found
    }

    async fn switch_cluster(&self, ours: u64, to: &IdentifiedAgent, why: &str) {
        // A server may have been added while it was asking.
        if self.holds_log().await {
            return;
        }

        self.lan().switch_cluster(to.cluster).await;
        self.learn_members();
        self.0.cluster_choice.edit(|history| {
            history.current = to.cluster.map(|id| RememberedCluster {
                id,
                servers: vec![to.addr],
            });
            if let Some(returned) = history
                .former
                .iter()
                .position(|former| Some(former.id) == to.cluster)
            {
                history.former.truncate(returned);
            }
        });

        let theirs = to
            .cluster
            .map_or_else(|| "a new one".to_owned(), |id| format!("cluster {id:016x}"));
        let detail = format!(
            "it has left cluster {ours:016x} for {theirs} at {}, because {why}",
            to.addr
        );
        self.guard()
            .incidents()
            .record(IncidentKind::ClusterChanged, detail);
    }

    /// On a client agent: returns to a former cluster that has a leader. It gives up after `reconnect_timeout`, as
    /// gossip does with a failed member.
    pub(super) async fn watch_former_clusters(&self) {
        let choice = &self.0.cluster_choice;
        let mut watched_since = R::now();

        loop {
            sleep::<R>(
                RETURN_INTERVAL
                    + RETURN_INTERVAL_PER_MEMBER * self.lan().member_list().count() as u32,
            )
            .await;

            let former = choice.history().former.clone();
            if former.is_empty() {
                watched_since = R::now();
            } else if R::now().since(watched_since) >= self.config().reconnect_timeout {
                choice.edit(|history| history.former.clear());
            }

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
        let Some(server) = futures_util::future::join_all(checks)
            .await
            .into_iter()
            .flatten()
            .next()
        else {
            return;
        };

        let choice = &self.0.cluster_choice;
        let _turn = choice.deciding.lock().await;
        let is_wanted = choice.history().former.contains(cluster);
        if is_wanted && let Some(ours) = self.lan().cluster() {
            self.switch_cluster(ours, &server, "its former servers have a leader again")
                .await;
            // If this fails, the agent has no server and `retry_join` runs again.
            self.lan().join_each(&[server.addr]).await;
        }
    }

    /// The agent at `addr`, if it is a server of `cluster` and knows a leader.
    async fn server_with_leader(&self, addr: SocketAddr, cluster: u64) -> Option<IdentifiedAgent> {
        let server = self
            .lan()
            .identify(addr)
            .await
            .filter(|agent| serves(agent, cluster))?;
        let port = server.profile.tags.get("port")?.parse().ok()?;

        // Without credentials, which name another cluster.
        let own = self.router().rpc_pool();
        let pool = own.to_datacenter(self.config().datacenter.clone(), own.limits().clone());
        let response = pool
            .call(
                SocketAddr::new(addr.ip(), port),
                wire::AGENT,
                wire::encode_peers_request(),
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

#[cfg(test)]
mod tests {
    use super::{Doubt, IdentifiedAgent, Member, MemberStatus, are_servers_dead};
    use muster_gossip::{CLUSTER_TAG, Profile, Tags, Versions};
    use muster_model::NodeName;

    fn server(host: u8, status: MemberStatus, doubt: Doubt) -> Member {
        let tags = [("role", "consul"), (CLUSTER_TAG, "a")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let profile = Profile {
            name: NodeName::parse(&format!("s{host}")).unwrap(),
            addr: ([10, 0, 0, host], 8301).into(),
            tags: Tags::parse(tags.into()).unwrap(),
            versions: Versions::OURS,
        };
        Member {
            profile: profile.into(),
            status,
            doubt,
            incarnation: 0,
        }
    }

    #[test]
    fn a_suspected_server_counts_as_dead_only_beside_a_failed_one_or_if_it_is_replaced() {
        let servers = [
            server(1, MemberStatus::Alive, Doubt::Suspected),
            server(2, MemberStatus::Failed, Doubt::Trusted),
            server(3, MemberStatus::Alive, Doubt::Trusted),
        ];
        let stranger = IdentifiedAgent {
            addr: servers[0].addr(),
            profile: servers[0].profile.clone(),
            cluster: Some(0xb),
            has_server: true,
        };

        assert!(!are_servers_dead(&servers[..1], &[]));
        assert!(are_servers_dead(&servers[..1], &[stranger]));
        assert!(are_servers_dead(&servers[..2], &[]));
        assert!(!are_servers_dead(&servers, &[]));
    }

    #[test]
    fn every_value_that_is_written_reads_back() {
        muster_model::codec::samples::every_value_comes_back::<super::ClusterHistory>(
            "cluster history",
        );
    }
}
