//! Autopilot's health reports for operators.

use super::{Autopilot, ClusterSnapshot, ServerCondition};
use muster_api::date;
use muster_api::operator::{AutopilotServer, AutopilotState, ServerHealth, ServersHealth};
use muster_gossip::MemberStatus;
use muster_model::duration;
use muster_model::{Index, Instant, NodeId, Suffrage, Timestamp};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The health of all servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AutopilotReport {
    /// The leader's node ID.
    pub leader: NodeId,
    /// Healthy only if every server is.
    pub condition: ServerCondition,
    /// How many voters may fail before writes stop.
    pub failure_tolerance: u32,
    /// The servers of the configuration, by id.
    pub servers: Vec<ServerReport>,
}

/// The health of one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerReport {
    /// The server's node ID.
    pub id: NodeId,
    /// The server's node name.
    pub name: String,
    /// Its RPC address.
    pub addr: SocketAddr,
    /// Gossip status.
    pub status: MemberStatus,
    /// The advertised version.
    pub version: String,
    /// Time since it last responded to the leader; `None` if never.
    pub contact: Option<Duration>,
    /// The term of its last entry, approximated by the leader's own.
    pub last_term: u64,
    /// Its match index.
    pub last_index: Index,
    /// Current health.
    pub condition: ServerCondition,
    /// How long its health has been unchanged, as seen by this leader.
    pub stable_for: Duration,
    /// Current suffrage.
    pub suffrage: Suffrage,
    /// Intended suffrage.
    pub desired: Suffrage,
}

impl Autopilot {
    /// The servers' health as of the last [`Autopilot::look`], which saw `snapshot`.
    pub fn report(&self, now: Instant, snapshot: &ClusterSnapshot) -> AutopilotReport {
        let servers: Vec<ServerReport> = snapshot
            .servers
            .keys()
            .filter_map(|id| self.server_report(now, snapshot, *id))
            .collect();
        let healthy = |id| {
            self.health
                .get(&id)
                .is_some_and(|health| health.condition == ServerCondition::Healthy)
        };
        let all_well = servers
            .iter()
            .all(|server| server.condition == ServerCondition::Healthy);
        AutopilotReport {
            leader: snapshot.ours,
            condition: if all_well {
                ServerCondition::Healthy
            } else {
                ServerCondition::Unhealthy
            },
            failure_tolerance: snapshot.voter_sets.spare(healthy).unwrap_or(0) as u32,
            servers,
        }
    }

    fn server_report(
        &self,
        now: Instant,
        snapshot: &ClusterSnapshot,
        id: NodeId,
    ) -> Option<ServerReport> {
        let server = snapshot.servers.get(&id)?;
        let (raft_member, pooled) = (server.raft_member.as_ref()?, server.pooled.as_ref());
        let health = self.health.get(&id);
        let ours = id == snapshot.ours;
        Some(ServerReport {
            id,
            name: pooled.map_or_else(
                || raft_member.name.to_string(),
                |pooled| pooled.name.to_string(),
            ),
            addr: raft_member.addr,
            status: pooled.map_or(MemberStatus::None, |pooled| pooled.status),
            version: pooled
                .map(|pooled| pooled.version.clone())
                .unwrap_or_default(),
            contact: if ours {
                Some(Duration::ZERO)
            } else {
                raft_member.contact
            },
            last_term: if ours || raft_member.matched.is_some() {
                snapshot.last_term
            } else {
                0
            },
            last_index: if ours {
                snapshot.last_index
            } else {
                raft_member.matched.unwrap_or(0)
            },
            condition: health.map_or(ServerCondition::Unhealthy, |health| health.condition),
            stable_for: health.map_or(Duration::ZERO, |health| now.since(health.since)),
            suffrage: raft_member.suffrage,
            desired: pooled.map_or(Suffrage::Voter, |pooled| pooled.desired),
        })
    }
}

impl AutopilotReport {
    /// The body of `/v1/operator/autopilot/health`. `wall` is the current time.
    pub fn to_health(&self, wall: Timestamp) -> ServersHealth {
        let server = |server: &ServerReport| ServerHealth {
            id: server.id.to_string(),
            name: server.name.clone(),
            address: server.addr.to_string(),
            serf_status: server.status.to_string(),
            version: server.version.clone(),
            leader: server.id == self.leader,
            last_contact: server.contact_text(),
            last_term: server.last_term,
            last_index: server.last_index,
            healthy: server.condition == ServerCondition::Healthy,
            voter: server.suffrage == Suffrage::Voter,
            stable_since: server.stable_since(wall),
        };
        ServersHealth {
            healthy: self.condition == ServerCondition::Healthy,
            failure_tolerance: self.failure_tolerance,
            servers: self.servers.iter().map(server).collect(),
        }
    }

    /// The body of `/v1/operator/autopilot/state`. `wall` is the current time. Without redundancy zones, the optimistic
    /// failure tolerance equals the plain one.
    pub fn to_state(&self, wall: Timestamp) -> AutopilotState {
        let voters = self
            .servers
            .iter()
            .filter(|server| server.suffrage == Suffrage::Voter)
            .map(|server| server.id.to_string());
        AutopilotState {
            healthy: self.condition == ServerCondition::Healthy,
            failure_tolerance: self.failure_tolerance,
            optimistic_failure_tolerance: self.failure_tolerance,
            servers: self
                .servers
                .iter()
                .map(|server| (server.id.to_string(), self.server_state(server, wall)))
                .collect(),
            leader: self.leader.to_string(),
            voters: voters.collect(),
        }
    }

    fn server_state(&self, server: &ServerReport, wall: Timestamp) -> AutopilotServer {
        let status = match server.suffrage {
            Suffrage::Voter if server.id == self.leader => "leader",
            Suffrage::Voter => "voter",
            Suffrage::NonVoter => "non-voter",
        };
        let node_type = match server.desired {
            Suffrage::Voter => "voter",
            Suffrage::NonVoter => "read-replica",
        };
        AutopilotServer {
            id: server.id.to_string(),
            name: server.name.clone(),
            address: server.addr.to_string(),
            node_status: server.status.to_string(),
            version: server.version.clone(),
            last_contact: server.contact_text(),
            last_term: server.last_term,
            last_index: server.last_index,
            healthy: server.condition == ServerCondition::Healthy,
            stable_since: server.stable_since(wall),
            read_replica: server.desired == Suffrage::NonVoter,
            status: status.to_owned(),
            meta: BTreeMap::new(),
            node_type: node_type.to_owned(),
        }
    }
}

impl ServerReport {
    /// The last contact as a Go duration; `-1ns` if there was none, as in Consul.
    fn contact_text(&self) -> String {
        self.contact
            .map_or_else(|| "-1ns".to_owned(), duration::format)
    }

    fn stable_since(&self, wall: Timestamp) -> String {
        let nanos = wall
            .as_unix_nanos()
            .saturating_sub(u64::try_from(self.stable_for.as_nanos()).unwrap_or(u64::MAX));
        date::rfc3339(nanos / 1_000_000_000)
    }
}
