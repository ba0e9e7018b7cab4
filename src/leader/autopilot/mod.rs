//! Autopilot: the leader adds new servers, promotes them once stable and removes dead ones, without ever losing quorum.
//! It behaves like Consul's, with a grace period before a dead server is removed.
//!
//! It makes one change at a time: the driver applies the step that [`Autopilot::look`] returns, and calls it again once
//! that is committed.

mod cluster_snapshot;
mod formats;
mod report;
#[cfg(test)]
mod tests;
mod upgrade_timer;
mod voters;

pub use cluster_snapshot::{ClusterSnapshot, ObservedServer, PooledServer, RaftMember};
pub use report::{AutopilotReport, ServerReport};
pub use upgrade_timer::UpgradeTimer;
pub use voters::{CONFIRMATION, FailedVotes};

use muster_gossip::MemberStatus;
use muster_model::{Index, Instant, NodeId, NodeName, Suffrage};
use muster_state::autopilot::AutopilotSettings;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use voters::can_spare;

/// Time between evaluations. Membership changes trigger additional ones.
pub const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a server must be failed before removal, so that it can restart. Shorter if its vote makes quorum harder.
pub const DEAD_GRACE: Duration = Duration::from_secs(60);

/// How long a server of the configuration must have been unknown to the pool before it is removed.
pub const UNKNOWN_GRACE: Duration = Duration::from_secs(600);

/// A server that responded to the leader this recently counts as alive, whatever its health.
const ANSWERS: Duration = Duration::from_secs(1);

/// The next change to the Raft configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigurationStep {
    /// Leave joint consensus.
    Finish,
    /// Add a server as a non-voter.
    Add {
        /// The server to add.
        id: NodeId,
        /// Its node name.
        name: NodeName,
        /// Its RPC address.
        addr: SocketAddr,
    },
    /// Update a server's name or address.
    Correct {
        /// The server to update.
        id: NodeId,
        /// The new name.
        name: NodeName,
        /// The new address.
        addr: SocketAddr,
    },
    /// Promote a non-voter.
    Promote {
        /// The server to promote.
        id: NodeId,
    },
    /// Promote a non-voter and remove a dead voter in one change.
    Replace {
        /// The voter to remove.
        gone: NodeId,
        /// The server to promote.
        id: NodeId,
    },
    /// Demote a voter that is now a read replica.
    Demote {
        /// The server to demote.
        id: NodeId,
    },
    /// Remove a server.
    Remove {
        /// The server to remove.
        id: NodeId,
        /// The reason for the removal.
        why: RemovalReason,
    },
}

/// Why a server is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalReason {
    /// It left gracefully, or by force-leave.
    Left,
    /// It failed and has not come back.
    Failed,
    /// It has been absent from the gossip pool for too long.
    Unknown,
    /// Another live server has its name or address.
    Replaced,
}

/// A server's health.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerCondition {
    /// Alive, recently in contact and not lagging.
    Healthy,
    /// Failed, lagging or out of contact.
    Unhealthy,
}

/// A server's health, and since when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct HealthSince {
    condition: ServerCondition,
    since: Instant,
}

/// Tracks the servers for one term of leadership.
#[derive(Debug, Default)]
pub struct Autopilot {
    /// Time of the first evaluation.
    began: Option<Instant>,
    /// At most one entry per server seen in the last evaluation.
    health: BTreeMap<NodeId, HealthSince>,
    /// Servers of the configuration that are failed or unknown, and since when.
    missing: BTreeMap<NodeId, Instant>,
    failed_votes: FailedVotes,
    /// The leader's last index at the evaluation before the last, and at the last.
    last_indexes: [Option<Index>; 2],
}

impl Autopilot {
    /// Creates the state for a newly elected leader.
    pub fn new(failed_votes: FailedVotes) -> Autopilot {
        Autopilot {
            failed_votes,
            ..Autopilot::default()
        }
    }

    /// Evaluates all servers at `now`, and returns the next configuration change, if any.
    pub fn look(
        &mut self,
        now: Instant,
        snapshot: &ClusterSnapshot,
        settings: &AutopilotSettings,
    ) -> Option<ConfigurationStep> {
        self.evaluate(now, snapshot, settings);
        if snapshot.voter_sets.is_joint() {
            // No other change is possible during joint consensus.
            return Some(ConfigurationStep::Finish);
        }
        let step = departure(snapshot, settings)
            .or_else(|| replacement(snapshot, settings))
            .or_else(|| arrival(snapshot))
            .or_else(|| correction(snapshot))
            .or_else(|| demotion(snapshot, settings))
            .or_else(|| self.promotion(now, snapshot, settings))
            .or_else(|| self.cleanup(now, snapshot, settings));
        if let Some(ConfigurationStep::Remove { id, .. } | ConfigurationStep::Demote { id }) = &step
        {
            assert!(*id != snapshot.ours, "the leader does not remove itself");
            assert!(
                can_spare(snapshot, *id, settings),
                "removing {id} would lose the quorum"
            );
        }
        step
    }

    fn evaluate(&mut self, now: Instant, snapshot: &ClusterSnapshot, settings: &AutopilotSettings) {
        self.began.get_or_insert(now);
        self.last_indexes = [self.last_indexes[1], Some(snapshot.last_index)];
        self.health
            .retain(|id, _| snapshot.servers.contains_key(id));
        self.missing
            .retain(|id, _| snapshot.servers.contains_key(id));
        for (id, server) in &snapshot.servers {
            let condition = condition(snapshot, *id, server, settings);
            let health = self.health.entry(*id).or_insert(HealthSince {
                condition,
                since: now,
            });
            if health.condition != condition {
                *health = HealthSince {
                    condition,
                    since: now,
                };
            }
            if is_missing(server, settings) {
                self.missing.entry(*id).or_insert(now);
            } else {
                self.missing.remove(id);
            }
        }
    }
}

/// Healthy means alive in gossip, and within the contact and lag thresholds. Terms need no check: a follower that
/// acknowledges this leader's appends is in its term.
fn condition(
    snapshot: &ClusterSnapshot,
    id: NodeId,
    server: &ObservedServer,
    settings: &AutopilotSettings,
) -> ServerCondition {
    let ours = id == snapshot.ours;
    let received = ours
        || server
            .contact()
            .is_some_and(|contact| contact <= settings.last_contact_threshold);
    let matched = server
        .raft_member
        .as_ref()
        .and_then(|raft_member| raft_member.matched);
    let follows = ours
        || matched
            .is_some_and(|at| snapshot.last_index.saturating_sub(at) <= settings.max_trailing_logs);
    if server.is_alive() && received && follows {
        ServerCondition::Healthy
    } else {
        ServerCondition::Unhealthy
    }
}

/// Whether the server responds to the leader, which proves it alive whatever gossip says.
fn answers(server: &ObservedServer, settings: &AutopilotSettings) -> bool {
    server
        .contact()
        .is_some_and(|contact| contact <= settings.last_contact_threshold.max(ANSWERS))
}

/// Whether the server is in the configuration, unresponsive, and failed or unknown in gossip.
fn is_missing(server: &ObservedServer, settings: &AutopilotSettings) -> bool {
    let gone = match server.pooled.as_ref().map(|pooled| pooled.status) {
        None | Some(MemberStatus::None | MemberStatus::Failed) => true,
        Some(MemberStatus::Alive | MemberStatus::Leaving | MemberStatus::Left) => false,
    };
    server.raft_member.is_some() && gone && !answers(server, settings)
}

/// Removes a server that has left. The leave was deliberate, so `min_quorum` does not apply.
fn departure(
    snapshot: &ClusterSnapshot,
    settings: &AutopilotSettings,
) -> Option<ConfigurationStep> {
    let left = |server: &ObservedServer| {
        server
            .pooled
            .as_ref()
            .is_some_and(|pooled| pooled.status == MemberStatus::Left)
            && server.raft_member.is_some()
    };
    let mut found = snapshot
        .servers
        .iter()
        .filter(|(id, server)| **id != snapshot.ours && left(server));
    found
        .find(|(id, _)| can_spare(snapshot, **id, settings))
        .map(|(id, _)| ConfigurationStep::Remove {
            id: *id,
            why: RemovalReason::Left,
        })
}

/// Removes an unresponsive server whose name or address now belongs to another live one: its host was rebuilt.
fn replacement(
    snapshot: &ClusterSnapshot,
    settings: &AutopilotSettings,
) -> Option<ConfigurationStep> {
    let seated = snapshot
        .servers
        .iter()
        .filter_map(|(id, server)| Some((*id, server, server.raft_member.as_ref()?)));
    let mut stale = seated.filter(|(id, server, raft_member)| {
        let taken = snapshot.servers.iter().any(|(other, by)| {
            let takes = |pooled: &PooledServer| {
                pooled.name == raft_member.name
                    || (by.raft_member.is_none() && pooled.addr == raft_member.addr)
            };
            other != id && by.is_alive() && by.pooled.as_ref().is_some_and(takes)
        });
        *id != snapshot.ours && taken && !server.is_alive() && !answers(server, settings)
    });
    stale
        .find(|(id, _, _)| can_spare(snapshot, *id, settings))
        .map(|(id, _, _)| ConfigurationStep::Remove {
            id,
            why: RemovalReason::Replaced,
        })
}

/// Adds a live server that is not in the configuration, if it supports the active format and its address is unused.
fn arrival(snapshot: &ClusterSnapshot) -> Option<ConfigurationStep> {
    let free = |addr: SocketAddr| {
        !snapshot.servers.values().any(|server| {
            server
                .raft_member
                .as_ref()
                .is_some_and(|raft_member| raft_member.addr == addr)
        })
    };
    let waiting = snapshot.servers.values().filter(|server| {
        server.raft_member.is_none() && server.is_alive() && server.reads(snapshot.format)
    });
    let pooled = waiting
        .filter_map(|server| server.pooled.as_ref())
        .find(|pooled| free(pooled.addr))?;
    Some(ConfigurationStep::Add {
        id: pooled.id,
        name: pooled.name.clone(),
        addr: pooled.addr,
    })
}

/// Updates a live server whose name or address differs from the configuration.
fn correction(snapshot: &ClusterSnapshot) -> Option<ConfigurationStep> {
    let alive = snapshot.servers.values().filter(|server| server.is_alive());
    let both =
        alive.filter_map(|server| Some((server.pooled.as_ref()?, server.raft_member.as_ref()?)));
    let (pooled, _) = both.into_iter().find(|(pooled, raft_member)| {
        pooled.addr != raft_member.addr || pooled.name != raft_member.name
    })?;
    Some(ConfigurationStep::Correct {
        id: pooled.id,
        name: pooled.name.clone(),
        addr: pooled.addr,
    })
}

/// Demotes a voter that came back as a read replica.
fn demotion(snapshot: &ClusterSnapshot, settings: &AutopilotSettings) -> Option<ConfigurationStep> {
    let replica = |server: &ObservedServer| {
        server
            .pooled
            .as_ref()
            .is_some_and(|pooled| pooled.desired == Suffrage::NonVoter)
    };
    let mut found = snapshot
        .voters()
        .filter(|(id, server)| *id != snapshot.ours && server.is_alive() && replica(server));
    found
        .find(|(id, _)| can_spare(snapshot, *id, settings))
        .map(|(id, _)| ConfigurationStep::Demote { id })
}
