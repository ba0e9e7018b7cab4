//! The cluster's ACL mode: how servers announce it, who changes it, and what an agent remembers of it.
//!
//! Each switch has an *epoch*, which counts its changes: odd is strict. Agents take the highest epoch that a server
//! of their cluster gossips. So they converge in any order of messages, and a server that missed a change undoes none.
//! The log is not involved, which lets a cluster have a mode beside servers of the previous release.

mod server_acl;
#[cfg(test)]
mod tests;

pub use server_acl::{ACL_MODE_TAG, ACL_POLICY_TAG, AclAnnouncement, ServerAcl};

use muster_config::{AclMode, AclStance, AclSwitch};
use muster_model::NodeId;
use muster_model::simulation::if_planted;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The epoch of each switch, in the order of [`AclSwitch::ALL`].
pub type AclEpochs = [u32; 3];

/// A server's view of Raft.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftSeat {
    /// This server.
    pub id: NodeId,
    /// The voters of its newest configuration.
    pub voters: BTreeSet<NodeId>,
    /// The leader that it knows.
    pub leader: Option<NodeId>,
    /// Whether its state shows that ACLs have been used.
    pub has_tokens: bool,
}

impl RaftSeat {
    /// Only the leader is sure of the voters. A leader of the previous release decides nothing, so its voters do.
    fn decides(&self, servers: &[ServerAcl]) -> bool {
        let is_older_leader =
            |server: &ServerAcl| Some(server.id) == self.leader && server.is_older;
        self.leader == Some(self.id)
            || self.voters.contains(&self.id) && servers.iter().any(is_older_leader)
    }

    fn is_majority(&self, count: usize) -> bool {
        count > self.voters.len() / 2
    }
}

/// What an agent knows of its cluster's mode. It is stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterAclMode {
    cluster: Option<u64>,
    /// `None` until a server announces them. A cluster whose files never mention ACLs has none.
    epochs: Option<AclEpochs>,
    /// What the servers' files suggest meanwhile.
    provisional: AclMode,
}

impl ClusterAclMode {
    /// The mode to enforce.
    pub fn mode(&self) -> AclMode {
        self.epochs.map_or(self.provisional, |epochs| {
            AclMode::from_fn(|switch| is_strict(epochs[switch as usize]))
        })
    }

    /// Whether a server has announced the mode.
    pub fn is_learned(&self) -> bool {
        self.epochs.is_some()
    }

    /// The epochs to announce for a server with the log of `cluster`.
    pub fn epochs_of(&self, cluster: Option<u64>) -> Option<AclEpochs> {
        self.epochs
            .filter(|_| self.cluster.is_none() || self.cluster == cluster)
    }

    /// Takes in the `servers` of `cluster` that gossip knows. A server passes its `seat`, and is among them.
    pub fn learn(&mut self, cluster: Option<u64>, servers: &[ServerAcl], seat: Option<&RaftSeat>) {
        if cluster.is_some() && self.cluster.is_some() && cluster != self.cluster {
            *self = ClusterAclMode::default();
        }

        for theirs in servers.iter().filter_map(|it| it.announcement.epochs) {
            let ours = self.epochs.unwrap_or_default();
            self.epochs = Some(std::array::from_fn(|at| ours[at].max(theirs[at])));
        }
        if let Some(seat) = seat.filter(|seat| seat.decides(servers)) {
            self.decide(servers, seat);
        }

        self.provisional = match self.epochs {
            Some(_) => AclMode::default(),
            None => self.suggested(servers, seat.map(|seat| seat.id)),
        };

        // An open cluster leaves nothing to store.
        let is_blank = self.epochs.is_none() && self.provisional == AclMode::default();
        self.cluster = cluster.or(self.cluster).filter(|_| !is_blank);
    }

    /// Whether a server's file differs from the mode, so that a change of the voters may change the mode.
    pub fn is_disputed(&self, servers: &[ServerAcl]) -> bool {
        let disputes = |server: &ServerAcl, switch| match server.stance(switch) {
            Some(AclStance::Strict) => !self.is_learned() || !self.mode().is_strict(switch),
            Some(AclStance::Loose) => self.mode().is_strict(switch),
            Some(AclStance::Missing) | None => false,
        };
        let mut switches = AclSwitch::ALL.into_iter();
        switches.any(|switch| servers.iter().any(|server| disputes(server, switch)))
    }

    fn decide(&mut self, servers: &[ServerAcl], seat: &RaftSeat) {
        let voters = Vec::from_iter(servers.iter().filter(|it| seat.voters.contains(&it.id)));
        if !seat.is_majority(voters.len()) {
            return;
        }

        self.epochs = match self.epochs {
            Some(epochs) => Some(
                AclSwitch::ALL
                    .map(|switch| next_epoch(switch, epochs[switch as usize], &voters, seat)),
            ),
            None if self.provisional != AclMode::default()
                || servers.iter().any(ServerAcl::mentions_acls) =>
            {
                Some(AclSwitch::ALL.map(|switch| first_epoch(switch, &voters, seat)))
            }
            None => None,
        };
    }

    /// The mode of a cluster that is forming, or whose servers are of the previous release.
    fn suggested(&self, servers: &[ServerAcl], own: Option<NodeId>) -> AclMode {
        let others = Vec::from_iter(servers.iter().filter(|it| Some(it.id) != own));
        let may_vote = Vec::from_iter(others.iter().copied().filter(|it| !it.is_read_replica));

        AclMode::from_fn(|switch| {
            let is_strict = |server: &&ServerAcl| server.stance(switch) == Some(AclStance::Strict);
            let is_loose = |server: &&ServerAcl| server.stance(switch) == Some(AclStance::Loose);
            let mut live = others.iter().copied().filter(|it| it.is_alive).peekable();

            let is_demanded = count(&may_vote, switch, AclStance::Strict) > may_vote.len() / 2
                || others.iter().any(|it| it.is_older && is_strict(it));
            let is_waived = live.peek().is_some() && live.all(|it| is_loose(&it));
            is_demanded || self.provisional.is_strict(switch) && !is_waived
        })
    }
}

fn is_strict(epoch: u32) -> bool {
    !epoch.is_multiple_of(2)
}

fn count(servers: &[&ServerAcl], switch: AclSwitch, stance: AclStance) -> usize {
    let stances = servers.iter().map(|server| server.stance(switch));
    stances.filter(|it| *it == Some(stance)).count()
}

/// A tie is strict. A cluster with tokens has had ACLs, so a voter that is away does not count against them.
fn first_epoch(switch: AclSwitch, voters: &[&ServerAcl], seat: &RaftSeat) -> u32 {
    let electorate = if seat.has_tokens {
        voters.len()
    } else {
        seat.voters.len()
    };
    u32::from(2 * count(voters, switch, AclStance::Strict) >= electorate)
}

fn next_epoch(switch: AclSwitch, epoch: u32, voters: &[&ServerAcl], seat: &RaftSeat) -> u32 {
    if !is_strict(epoch) {
        let is_demanded = seat.is_majority(count(voters, switch, AclStance::Strict));
        return epoch + u32::from(is_demanded);
    }

    // Tags from before this epoch may be outdated.
    let waives = |voter: &&ServerAcl| {
        if_planted!("missing-key-loosens" => return voter.stance(switch) != Some(AclStance::Strict));
        let epochs = voter.announcement.epochs;
        let is_current = epochs.is_some_and(|epochs| epochs[switch as usize] == epoch);
        voter.stance(switch) == Some(AclStance::Loose)
            && (is_current || voter.is_older || voter.id == seat.id)
    };
    let live = voters.iter().copied().filter(|it| it.is_alive);
    let stating = Vec::from_iter(live.filter(|it| it.stance(switch).is_some()));

    let is_waived = seat.is_majority(stating.len()) && stating.iter().all(waives);
    epoch.saturating_add(is_waived.into())
}
