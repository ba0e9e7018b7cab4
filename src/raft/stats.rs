//! Raft's state, for operator endpoints and autopilot.

use super::contacts::Contact;
use super::handle::Raft;
use super::integrity::LogPoint;
use super::leadership::RaftRole;
use super::types::{LogId, Server};
use muster_model::{Index, Instant, NodeId, Suffrage, VoterSets};
use muster_runtime::Runtime;
use openraft::rt::watch::WatchReceiver as _;
use std::collections::BTreeMap;
use std::time::Duration;

/// A member of the Raft configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfiguredServer {
    /// Its name and address.
    pub server: Server,
    /// Whether it is a voter.
    pub suffrage: Suffrage,
}

/// The newest Raft configuration, committed or not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Configuration {
    /// The index of its log entry; 0 before the first.
    pub index: Index,
    /// All voters and non-voters.
    pub servers: BTreeMap<NodeId, ConfiguredServer>,
    /// The voter sets in which a leader needs a quorum: two during joint consensus.
    pub voter_sets: VoterSets,
}

impl Configuration {
    /// The number of voters. During joint consensus, the old and the new ones.
    pub fn voters(&self) -> usize {
        self.voter_sets.everyone().len()
    }
}

/// A follower's replication progress, as its leader knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerProgress {
    /// Its match index.
    pub matched: Option<Index>,
    /// How long ago it last answered a heartbeat; `None` if it never has.
    pub last_contact: Option<Duration>,
    /// Whether it lacks entries that it had acknowledged, or its state differs from the majority's.
    pub is_impaired: bool,
}

/// This server's Raft statistics. Terms and indexes are 0 before the first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftStats {
    /// This server's current role.
    pub role: RaftRole,
    /// The newest term.
    pub term: u64,
    /// The last entry of the log.
    pub last_log_index: Index,
    /// The term of the last entry.
    pub last_log_term: u64,
    /// The last entry known to be committed.
    pub commit_index: Index,
    /// The last entry applied.
    pub applied_index: Index,
    /// The last entry in the newest snapshot.
    pub snapshot_index: Index,
    /// The term of that entry.
    pub snapshot_term: u64,
    /// How long ago the leader was heard from: zero on the leader, `None` if never.
    pub last_contact: Option<Duration>,
    /// The newest configuration.
    pub configuration: Configuration,
    /// The followers' progress; empty unless this server is the leader.
    pub peers: BTreeMap<NodeId, PeerProgress>,
}

fn index<R: Runtime>(id: &Option<LogId<R>>) -> Index {
    id.as_ref().map_or(0, |id| id.index())
}

fn term<R: Runtime>(id: &Option<LogId<R>>) -> u64 {
    id.as_ref().map_or(0, |id| id.committed_leader_id().term)
}

/// A follower's last contact, less an allowance for its round trip: replies from a distant follower arrive in bursts,
/// up to two heartbeats apart, which is healthy.
fn silence(contact: &Contact, now: Instant, heartbeat: Duration) -> Duration {
    now.since(contact.at)
        .saturating_sub(contact.round_trip.min(heartbeat * 2))
}

impl<R: Runtime> Raft<R> {
    /// The newest configuration, committed or not.
    pub fn configuration(&self) -> Configuration {
        let metrics = self.0.core.server_metrics();
        let stored = metrics.borrow_watched().membership_config.clone();
        let membership = stored.membership();
        let voter_sets = VoterSets::new(membership.get_joint_config().clone());
        let voters = voter_sets.everyone();
        let suffrage = |id| {
            if voters.contains(id) {
                Suffrage::Voter
            } else {
                Suffrage::NonVoter
            }
        };
        let servers = membership.nodes().map(|(id, server)| {
            (
                *id,
                ConfiguredServer {
                    server: server.clone(),
                    suffrage: suffrage(id),
                },
            )
        });
        Configuration {
            index: index::<R>(stored.log_id()),
            servers: servers.collect(),
            voter_sets,
        }
    }

    /// The followers' progress; empty unless this server is the leader.
    pub fn peers(&self) -> BTreeMap<NodeId, PeerProgress> {
        let Some(replication) = self
            .0
            .core
            .data_metrics()
            .borrow_watched()
            .replication
            .clone()
        else {
            return BTreeMap::new();
        };
        let (leadership, now) = (self.leadership(), R::boot_time());
        let contacts = leadership
            .is_us()
            .then(|| self.0.contacts.of(leadership.term, now));
        let contact = |id: &NodeId| {
            contacts
                .as_ref()?
                .followers
                .get(id)
                .map(|contact| silence(contact, now, self.0.tuning.heartbeat()))
        };
        let others = replication.iter().filter(|(id, _)| **id != self.0.id);
        others
            .map(|(id, at)| {
                (
                    *id,
                    PeerProgress {
                        matched: at.as_ref().map(|at| at.index()),
                        last_contact: contact(id),
                        is_impaired: self.0.integrity.is_impaired(*id, at.map(LogPoint::of::<R>)),
                    },
                )
            })
            .collect()
    }

    /// A snapshot of this server's Raft statistics.
    pub fn stats(&self) -> RaftStats {
        let leadership = self.leadership();
        let metrics = self.0.core.data_metrics();
        let metrics = metrics.borrow_watched().clone();
        RaftStats {
            role: leadership.role,
            term: leadership.term,
            last_log_index: index::<R>(&metrics.last_log),
            last_log_term: term::<R>(&metrics.last_log),
            commit_index: index::<R>(&metrics.local_committed),
            applied_index: self.view().log,
            snapshot_index: index::<R>(&metrics.snapshot),
            snapshot_term: term::<R>(&metrics.snapshot),
            last_contact: self.replica_staleness(),
            configuration: self.configuration(),
            peers: self.peers(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, NodeId, silence};
    use crate::contacts::Contacts;

    #[test]
    fn last_contact_allows_for_the_round_trip_up_to_two_heartbeats() {
        let (follower, at) = (NodeId::from(2), |millis: u64| {
            Instant::from_nanos(millis * 1_000_000)
        });
        let last_contact = |round_trip: u64, since_reply: u64| {
            let (contacts, now) = (Contacts::default(), at(1_000 + since_reply));
            contacts.answered(1, follower, at(1_000 - round_trip), at(1_000));
            let contact = contacts.of(1, now).followers[&follower];
            silence(&contact, now, Duration::from_millis(75)).as_millis()
        };
        assert_eq!(
            [0, 1, 100, 150, 500].map(|round_trip| last_contact(round_trip, 300)),
            [300, 299, 200, 150, 150]
        );
        assert_eq!(
            [0, 150, 5_000].map(|since_reply| last_contact(500, since_reply)),
            [0, 0, 4_850]
        );
    }
}
