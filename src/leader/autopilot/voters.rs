//! Promotion of stable servers and removal of dead voters.
//!
//! A failed voter is kept for a grace period, in case it restarts, unless it makes quorum harder to reach. That is so
//! when its replacement is to be promoted (four voters need three, three need only two), or when the number of voters
//! is already even. Then it is removed promptly, and if it returns it is added like any new server.

use super::{
    Autopilot, ClusterSnapshot, ConfigurationStep, DEAD_GRACE, ObservedServer, RemovalReason,
    ServerCondition, UNKNOWN_GRACE, answers,
};
use muster_model::{Instant, NodeId, Suffrage, VoterSets, majority};
use muster_state::autopilot::AutopilotSettings;
use std::collections::BTreeSet;
use std::time::Duration;

/// Minimum time that a server must be missing before removal: a new leader's first view may be stale.
pub const CONFIRMATION: Duration = Duration::from_secs(3);

/// Policy for a failed voter that makes quorum harder to reach.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FailedVotes {
    /// Correct behaviour: it is removed promptly.
    #[default]
    GoAtOnce,
    /// A planted fault: it gets the full grace period.
    Stay,
}

/// Whether a missing voter makes quorum harder to reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum VoteBurden {
    Harder,
    Same,
}

impl Autopilot {
    /// Promotes a non-voter that has been healthy for the stabilization time, replacing a dead voter if there is one. A
    /// new leader has no such history, and a forming cluster should not wait, so for the first 110 % of that time
    /// current health is enough, as in Consul.
    ///
    /// It must also have caught up: it has all that the leader had one evaluation ago (Ongaro's dissertation, section
    /// 4.2.1). A healthy server may be stuck a few entries behind, and as a voter it would stop all commits.
    pub(super) fn promotion(
        &self,
        now: Instant,
        snapshot: &ClusterSnapshot,
        settings: &AutopilotSettings,
    ) -> Option<ConfigurationStep> {
        let needed = settings.server_stabilization_time;
        let forming = self
            .began
            .is_some_and(|began| now.since(began) <= needed * 11 / 10);
        let needed = if forming { Duration::ZERO } else { needed };
        let ready = |id: &NodeId| {
            let health = self.health.get(id);
            health.is_some_and(|v| {
                v.condition == ServerCondition::Healthy && now.since(v.since) >= needed
            })
        };
        let called = |server: &ObservedServer| {
            let waits = server
                .raft_member
                .as_ref()
                .is_some_and(|raft_member| raft_member.suffrage == Suffrage::NonVoter);
            waits
                && server
                    .pooled
                    .as_ref()
                    .is_some_and(|pooled| pooled.desired == Suffrage::Voter)
        };
        let [previous_last_index, _] = self.last_indexes;
        let has_caught_up = |server: &ObservedServer| {
            let matched = server.raft_member.as_ref().and_then(|it| it.matched);
            matched >= previous_last_index.or(Some(snapshot.last_index))
        };
        let (id, _) = snapshot
            .servers
            .iter()
            .find(|(id, server)| called(server) && ready(id) && has_caught_up(server))
            .filter(|_| can_decide(snapshot, settings))?;
        Some(match self.replaceable(now, snapshot, settings, *id) {
            Some(gone) => ConfigurationStep::Replace { gone, id: *id },
            None => ConfigurationStep::Promote { id: *id },
        })
    }

    /// The longest-missing voter, if the server `by` can replace it. The voter count is unchanged, so `min_quorum`
    /// applies only if it is already violated.
    fn replaceable(
        &self,
        now: Instant,
        snapshot: &ClusterSnapshot,
        settings: &AutopilotSettings,
        by: NodeId,
    ) -> Option<NodeId> {
        let voters = snapshot.voter_sets.newest();
        if !settings.cleanup_dead_servers || voters.len() < settings.min_quorum as usize {
            return None;
        }
        let replaced = |gone: NodeId| {
            voters
                .iter()
                .copied()
                .filter(|id| *id != gone)
                .chain([by])
                .collect()
        };
        let overdue = self.missing.iter().filter(|(id, since)| {
            let server = snapshot
                .servers
                .get(id)
                .filter(|server| **id != snapshot.ours && server.votes());
            server.is_some_and(|server| {
                now.since(**since) >= self.grace(server, VoteBurden::Harder).0
            })
        });
        let spared = overdue.filter(|(id, _)| keeps_quorum(snapshot, replaced(**id), settings));
        spared
            .min_by_key(|(id, since)| (**since, **id))
            .map(|(id, _)| *id)
    }

    /// Removes the longest-missing server once its grace period is over, if quorum allows. Never goes below
    /// `min_quorum`: that needs an operator.
    pub(super) fn cleanup(
        &self,
        now: Instant,
        snapshot: &ClusterSnapshot,
        settings: &AutopilotSettings,
    ) -> Option<ConfigurationStep> {
        if !settings.cleanup_dead_servers {
            return None;
        }
        let voters = snapshot.voters().count();
        let burden = if majority(voters.saturating_sub(1)) < majority(voters) {
            VoteBurden::Harder
        } else {
            VoteBurden::Same
        };
        let spared = |id: NodeId, server: &ObservedServer| {
            !server.votes()
                || (voters > settings.min_quorum as usize && can_spare(snapshot, id, settings))
        };
        let overdue = self.missing.iter().filter_map(|(id, since)| {
            let server = snapshot
                .servers
                .get(id)
                .filter(|server| *id != snapshot.ours && server.raft_member.is_some())?;
            let (grace, why) = self.grace(
                server,
                if server.votes() {
                    burden
                } else {
                    VoteBurden::Same
                },
            );
            (now.since(*since) >= grace && spared(*id, server)).then_some((*since, *id, why))
        });
        overdue
            .min_by_key(|(since, id, _)| (*since, *id))
            .map(|(_, id, why)| ConfigurationStep::Remove { id, why })
    }

    /// A missing server's grace period and removal reason. A server unknown to gossip may simply not have been
    /// discovered yet.
    fn grace(&self, server: &ObservedServer, burden: VoteBurden) -> (Duration, RemovalReason) {
        match (&server.pooled, burden, self.failed_votes) {
            (Some(_), VoteBurden::Harder, FailedVotes::GoAtOnce) => {
                (CONFIRMATION, RemovalReason::Failed)
            }
            (
                Some(_),
                VoteBurden::Harder | VoteBurden::Same,
                FailedVotes::GoAtOnce | FailedVotes::Stay,
            ) => (DEAD_GRACE, RemovalReason::Failed),
            (None, VoteBurden::Harder, FailedVotes::GoAtOnce) => {
                (DEAD_GRACE, RemovalReason::Unknown)
            }
            (
                None,
                VoteBurden::Harder | VoteBurden::Same,
                FailedVotes::GoAtOnce | FailedVotes::Stay,
            ) => (UNKNOWN_GRACE, RemovalReason::Unknown),
        }
    }
}

/// Whether the voters without `id` still have a live quorum.
pub(super) fn can_spare(
    snapshot: &ClusterSnapshot,
    id: NodeId,
    settings: &AutopilotSettings,
) -> bool {
    let mut rest = snapshot.voter_sets.newest();
    !snapshot.servers.get(&id).is_some_and(ObservedServer::votes)
        || (rest.remove(&id) && keeps_quorum(snapshot, rest, settings))
}

/// Whether the change to the voters `next` can commit and leaves a live quorum. The leader counts as live. Nothing
/// changes on the minority side of a partition.
fn keeps_quorum(
    snapshot: &ClusterSnapshot,
    next: BTreeSet<NodeId>,
    settings: &AutopilotSettings,
) -> bool {
    let lives = |server: &ObservedServer| server.is_alive() && answers(server, settings);
    let lives = |id| id == snapshot.ours || snapshot.servers.get(&id).is_some_and(lives);
    can_decide(snapshot, settings) && VoterSets::uniform(next).has_majority(lives)
}

/// Whether a change started now would commit, because a quorum responds.
fn can_decide(snapshot: &ClusterSnapshot, settings: &AutopilotSettings) -> bool {
    let hears = |id| {
        id == snapshot.ours
            || snapshot
                .servers
                .get(&id)
                .is_some_and(|server| answers(server, settings))
    };
    snapshot.voter_sets.has_majority(hears)
}
