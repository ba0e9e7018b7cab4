//! The leader's duty to the servers: take new ones in, give them a vote when they have proved themselves, remove those
//! that are gone, and never by that lose the quorum. Behaves as Consul's autopilot, with a grace before a dead server
//! is removed.
//!
//! One step at a time: whoever drives it looks, takes the step [`Autopilot::look`] returns, and looks again when that
//! is committed.

mod cluster_snapshot;
mod formats;
mod report;
#[cfg(test)]
mod tests;
mod voters;

pub use cluster_snapshot::{ClusterSnapshot, ObservedServer, PooledServer, RaftMember};
pub use report::{AutopilotReport, ServerReport};
pub use voters::{CONFIRMATION, FailedVotes};

use crate::gossip::MemberStatus;
use crate::model::{Instant, NodeId, NodeName, Suffrage};
use crate::state::autopilot::AutopilotSettings;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use voters::can_spare;

/// Time between looks, beside those that news of the pool asks for.
pub const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a server must have been failed before it is removed: one that restarts is back before. Less if its vote is
/// in the way.
pub const DEAD_GRACE: Duration = Duration::from_secs(60);

/// How long a server of the configuration must have been unknown to the pool before it is removed.
pub const UNKNOWN_GRACE: Duration = Duration::from_secs(600);

/// A server that answered the leader within this counts as living, whatever its health.
const ANSWERS: Duration = Duration::from_secs(1);

/// The next thing to do to Raft's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigurationStep {
    /// Finish the change of voters that is half made.
    Finish,
    /// Take the server in, without a vote.
    Add {
        /// The server to add.
        id: NodeId,
        /// Its name.
        name: NodeName,
        /// Where its RPC listens.
        addr: SocketAddr,
    },
    /// Correct the name or address of a server that takes part.
    Correct {
        /// The server whose address is wrong.
        id: NodeId,
        /// Its name now.
        name: NodeName,
        /// Its address now.
        addr: SocketAddr,
    },
    /// Give it a vote.
    Promote {
        /// The server that gets a vote.
        id: NodeId,
    },
    /// Give it the vote of a voter that is gone, and remove that one.
    Replace {
        /// Who is gone.
        gone: NodeId,
        /// Who votes instead.
        id: NodeId,
    },
    /// Take its vote away: it is a read replica now.
    Demote {
        /// The server that loses its vote.
        id: NodeId,
    },
    /// Remove it.
    Remove {
        /// The server to remove.
        id: NodeId,
        /// For what reason.
        why: RemovalReason,
    },
}

/// Why a server is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalReason {
    /// It left in order, or an operator declared it gone.
    Left,
    /// It failed and has not come back.
    Failed,
    /// The pool has not known it for long.
    Unknown,
    /// Another server, alive, has its name or its address.
    Replaced,
}

/// How a server is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerCondition {
    /// Alive, heard of lately, and not far behind.
    Healthy,
    /// It failed, lags behind, or has not been heard of lately.
    Unhealthy,
}

/// Since when a server is as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct HealthSince {
    condition: ServerCondition,
    since: Instant,
}

/// Watches the servers for as long as this server leads. One for each time it leads.
#[derive(Debug, Default)]
pub struct Autopilot {
    /// When it first looked.
    began: Option<Instant>,
    /// At most one for each server seen at the last look.
    health: BTreeMap<NodeId, HealthSince>,
    /// Servers of the configuration that are failed or unknown, and since when.
    missing: BTreeMap<NodeId, Instant>,
    failed_votes: FailedVotes,
}

impl Autopilot {
    /// For a server that begins to lead.
    pub fn new(failed_votes: FailedVotes) -> Autopilot {
        Autopilot { failed_votes, ..Autopilot::default() }
    }

    /// Judges every server as of `now`, and says what to do next, if anything.
    pub fn look(&mut self, now: Instant, snapshot: &ClusterSnapshot, settings: &AutopilotSettings) -> Option<ConfigurationStep> {
        self.evaluate(now, snapshot, settings);
        if snapshot.voter_sets.is_joint() {
            // Nothing else can be decided while two sets of voters count.
            return Some(ConfigurationStep::Finish);
        }
        let step = departure(snapshot, settings)
            .or_else(|| replacement(snapshot, settings))
            .or_else(|| arrival(snapshot))
            .or_else(|| correction(snapshot))
            .or_else(|| demotion(snapshot, settings))
            .or_else(|| self.promotion(now, snapshot, settings))
            .or_else(|| self.cleanup(now, snapshot, settings));
        if let Some(ConfigurationStep::Remove { id, .. } | ConfigurationStep::Demote { id }) = &step {
            assert!(*id != snapshot.ours, "the leader does not remove itself");
            assert!(can_spare(snapshot, *id, settings), "removing {id} would lose the quorum");
        }
        step
    }

    fn evaluate(&mut self, now: Instant, snapshot: &ClusterSnapshot, settings: &AutopilotSettings) {
        self.began.get_or_insert(now);
        self.health.retain(|id, _| snapshot.servers.contains_key(id));
        self.missing.retain(|id, _| snapshot.servers.contains_key(id));
        for (id, server) in &snapshot.servers {
            let condition = condition(snapshot, *id, server, settings);
            let health = self.health.entry(*id).or_insert(HealthSince { condition, since: now });
            if health.condition != condition {
                *health = HealthSince { condition, since: now };
            }
            if is_missing(server, settings) {
                self.missing.entry(*id).or_insert(now);
            } else {
                self.missing.remove(id);
            }
        }
    }
}

/// Alive to gossip, heard of within the threshold, and at most so many entries behind. A follower that answers this
/// leader's appends is in its term, so terms need no look of their own.
fn condition(snapshot: &ClusterSnapshot, id: NodeId, server: &ObservedServer, settings: &AutopilotSettings) -> ServerCondition {
    let ours = id == snapshot.ours;
    let heard = ours || server.contact().is_some_and(|contact| contact <= settings.last_contact_threshold);
    let matched = server.raft_member.as_ref().and_then(|raft_member| raft_member.matched);
    let follows = ours || matched.is_some_and(|at| snapshot.last_index.saturating_sub(at) <= settings.max_trailing_logs);
    if server.is_alive() && heard && follows { ServerCondition::Healthy } else { ServerCondition::Unhealthy }
}

/// Whether it answers the leader, so is not dead whatever gossip says.
fn answers(server: &ObservedServer, settings: &AutopilotSettings) -> bool {
    server.contact().is_some_and(|contact| contact <= settings.last_contact_threshold.max(ANSWERS))
}

/// In the configuration, but failed or unknown to the pool, and silent.
fn is_missing(server: &ObservedServer, settings: &AutopilotSettings) -> bool {
    let gone = match server.pooled.as_ref().map(|pooled| pooled.status) {
        None | Some(MemberStatus::None | MemberStatus::Failed) => true,
        Some(MemberStatus::Alive | MemberStatus::Leaving | MemberStatus::Left) => false,
    };
    server.raft_member.is_some() && gone && !answers(server, settings)
}

/// A server that left is still in Raft's configuration. It said so itself, so `min_quorum` does not hold it.
fn departure(snapshot: &ClusterSnapshot, settings: &AutopilotSettings) -> Option<ConfigurationStep> {
    let left = |server: &ObservedServer| {
        server.pooled.as_ref().is_some_and(|pooled| pooled.status == MemberStatus::Left) && server.raft_member.is_some()
    };
    let mut found = snapshot.servers.iter().filter(|(id, server)| **id != snapshot.ours && left(server));
    found.find(|(id, _)| can_spare(snapshot, **id, settings)).map(|(id, _)| ConfigurationStep::Remove { id: *id, why: RemovalReason::Left })
}

/// A server of the configuration whose name or address now belongs to another one that is alive, while it is silent
/// itself: the machine was set up anew.
fn replacement(snapshot: &ClusterSnapshot, settings: &AutopilotSettings) -> Option<ConfigurationStep> {
    let seated = snapshot.servers.iter().filter_map(|(id, server)| Some((*id, server, server.raft_member.as_ref()?)));
    let mut stale = seated.filter(|(id, server, raft_member)| {
        let taken = snapshot.servers.iter().any(|(other, by)| {
            let takes =
                |pooled: &PooledServer| pooled.name == raft_member.name || (by.raft_member.is_none() && pooled.addr == raft_member.addr);
            other != id && by.is_alive() && by.pooled.as_ref().is_some_and(takes)
        });
        *id != snapshot.ours && taken && !server.is_alive() && !answers(server, settings)
    });
    stale
        .find(|(id, _, _)| can_spare(snapshot, *id, settings))
        .map(|(id, _, _)| ConfigurationStep::Remove { id, why: RemovalReason::Replaced })
}

/// A server that is alive and not in the configuration, that reads what the others write, and whose address no server
/// there has.
fn arrival(snapshot: &ClusterSnapshot) -> Option<ConfigurationStep> {
    let free = |addr: SocketAddr| {
        !snapshot.servers.values().any(|server| server.raft_member.as_ref().is_some_and(|raft_member| raft_member.addr == addr))
    };
    let waiting =
        snapshot.servers.values().filter(|server| server.raft_member.is_none() && server.is_alive() && server.reads(snapshot.format));
    let pooled = waiting.filter_map(|server| server.pooled.as_ref()).find(|pooled| free(pooled.addr))?;
    Some(ConfigurationStep::Add { id: pooled.id, name: pooled.name.clone(), addr: pooled.addr })
}

/// A server that is alive under another name or address than the configuration says.
fn correction(snapshot: &ClusterSnapshot) -> Option<ConfigurationStep> {
    let alive = snapshot.servers.values().filter(|server| server.is_alive());
    let both = alive.filter_map(|server| Some((server.pooled.as_ref()?, server.raft_member.as_ref()?)));
    let (pooled, _) = both.into_iter().find(|(pooled, raft_member)| pooled.addr != raft_member.addr || pooled.name != raft_member.name)?;
    Some(ConfigurationStep::Correct { id: pooled.id, name: pooled.name.clone(), addr: pooled.addr })
}

/// A voter that came back as a read replica.
fn demotion(snapshot: &ClusterSnapshot, settings: &AutopilotSettings) -> Option<ConfigurationStep> {
    let replica = |server: &ObservedServer| server.pooled.as_ref().is_some_and(|pooled| pooled.desired == Suffrage::NonVoter);
    let mut found = snapshot.voters().filter(|(id, server)| *id != snapshot.ours && server.is_alive() && replica(server));
    found.find(|(id, _)| can_spare(snapshot, *id, settings)).map(|(id, _)| ConfigurationStep::Demote { id })
}
