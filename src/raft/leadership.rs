//! The current leader, as this server sees it.

use super::config;
use super::errors::LeaderHint;
use super::handle::Raft;
use super::meters::RaftMeters;
use super::types::{StoredMembership, Types};
use muster_model::{Instant, NodeId, Timestamp};
use muster_runtime::{Runtime, watch};
use openraft::ServerState;
use openraft::metrics::RaftServerMetrics;
use openraft::rt::watch::WatchReceiver as _;
use openraft::vote::RaftLeaderId as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A server's current Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RaftRole {
    /// It believes that it is the leader. Only a read or a proposal confirms that.
    Leader,
    /// It is requesting votes.
    Candidate,
    /// A follower with a vote.
    Follower,
    /// A follower without a vote, or a server that belongs to no cluster yet.
    NonVoter,
    /// Raft has shut down or failed.
    Stopped,
}

/// The term, leader and role, as one server sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    /// The newest term that it knows.
    pub term: u64,
    /// The leader of that term, if there is one and its address is known.
    pub leader: Option<LeaderHint>,
    /// This server's own role.
    pub role: RaftRole,
}

impl Leadership {
    /// Before anything is known.
    pub(super) const UNKNOWN: Leadership = Leadership {
        term: 0,
        leader: None,
        role: RaftRole::NonVoter,
    };

    /// Whether this server believes that it is the leader.
    pub fn is_us(&self) -> bool {
        self.role == RaftRole::Leader
    }

    pub(super) fn of<R: Runtime>(metrics: &RaftServerMetrics<Types<R>>) -> Leadership {
        let membership = metrics.membership_config.membership();
        let known = |id: NodeId| {
            membership.get_node(&id).map(|server| LeaderHint {
                id,
                addr: server.addr,
            })
        };
        let role = match metrics.state {
            ServerState::Leader => RaftRole::Leader,
            ServerState::Candidate => RaftRole::Candidate,
            ServerState::Follower => RaftRole::Follower,
            ServerState::Learner => RaftRole::NonVoter,
            ServerState::Shutdown => RaftRole::Stopped,
        };
        Leadership {
            term: metrics.vote.leader_id.term(),
            leader: metrics.current_leader.and_then(known),
            role,
        }
    }
}

/// The time since `at`, which is in nanoseconds; `None` if that is 0.
fn age_of<R: Runtime>(at: &AtomicU64) -> Option<Duration> {
    let nanos = at.load(Ordering::Relaxed);
    (nanos > 0).then(|| R::boot_time().since(Instant::from_nanos(nanos)))
}

impl<R: Runtime> Raft<R> {
    /// The current term, leader and role.
    pub fn leadership(&self) -> Leadership {
        *self.0.leadership.borrow()
    }

    /// When this server became the leader, if it is.
    pub fn leader_since(&self) -> Option<Timestamp> {
        self.leadership()
            .is_us()
            .then(|| Timestamp::from_unix_nanos(self.0.meters.elected_at.load(Ordering::Relaxed)))
    }

    /// Watches the term, leader and role.
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.clone()
    }

    /// How long ago this server was known to hold everything that its leader had committed; `None` if never. On a
    /// leader it is zero with a quorum, and otherwise the time since it had one. A new leader counts as a follower
    /// until it has applied an entry of its term.
    ///
    /// It is also `None` while this server's state is known to be wrong, which is worse than any staleness.
    pub fn last_contact(&self) -> Option<Duration> {
        let leadership = self.leadership();
        if leadership.is_us() && !self.has_applied_in(leadership.term) {
            let staleness = age_of::<R>(&self.0.freshness.as_of);
            return staleness.filter(|_| !self.is_quarantined());
        }
        self.replica_staleness()
    }

    /// Like [`last_contact`](Self::last_contact), but a leader is current from its election on.
    pub(super) fn replica_staleness(&self) -> Option<Duration> {
        self.log_staleness().filter(|_| !self.is_quarantined())
    }

    /// Whether an entry of `term` is applied. Until then its leader's state may lack what earlier ones have committed:
    /// after a restart, everything since the last snapshot.
    pub(super) fn has_applied_in(&self, term: u64) -> bool {
        let known = &self.0.freshness.applied_term;
        if known.load(Ordering::Relaxed) < term {
            let applied = self.0.core.data_metrics().borrow_watched().last_applied;
            let applied_term = applied.map_or(0, |id| id.committed_leader_id().term);
            known.fetch_max(applied_term, Ordering::Relaxed);
        }
        known.load(Ordering::Relaxed) >= term
    }

    pub(super) fn log_staleness(&self) -> Option<Duration> {
        self.silence(&self.0.freshness.as_of)
    }

    /// The time since the leader's last message, even if this server lags or its disk is slow.
    pub fn leader_silence(&self) -> Option<Duration> {
        self.silence(&self.0.leader_seen)
    }

    /// Watches whether this server has had no working leader for longer than a LAN election takes.
    pub fn watch_cut_off(&self) -> watch::Receiver<bool> {
        self.0.cut_off.subscribe()
    }

    /// Whether this server is cut off, or receives committed entries much later than heartbeats.
    pub fn is_lagging(&self) -> bool {
        *self.0.lagging.borrow()
    }

    /// Watches [`is_lagging`](Raft::is_lagging).
    pub fn watch_lagging(&self) -> watch::Receiver<bool> {
        self.0.lagging.subscribe()
    }

    fn silence(&self, received: &AtomicU64) -> Option<Duration> {
        let (leadership, now) = (self.leadership(), R::boot_time());
        if !leadership.is_us() {
            return age_of::<R>(received);
        }
        if self.hears_quorum() {
            return Some(Duration::ZERO);
        }
        let silence = now.since(
            self.quorum_contact(leadership.term, now)
                .unwrap_or_else(|| self.0.contacts.of(leadership.term, now).since),
        );
        // Silence for up to twice the lease is normal.
        Some(if silence > config::lease(&self.0.tuning) * 2 {
            silence
        } else {
            Duration::ZERO
        })
    }

    /// Whether this server is the leader and a quorum has responded recently. Otherwise it refuses writes, so that they
    /// can go to its successor. This is a hint, not a proof.
    pub(super) fn hears_quorum(&self) -> bool {
        let (leadership, now) = (self.leadership(), R::boot_time());
        if leadership.is_us() && now.as_nanos() >= self.0.has_quorum_until.load(Ordering::Relaxed) {
            let until = self
                .quorum_contact(leadership.term, now)
                .map(|at| at + config::lease(&self.0.tuning));
            self.0
                .has_quorum_until
                .store(until.unwrap_or_default().as_nanos(), Ordering::Relaxed);
        }
        leadership.is_us() && now.as_nanos() < self.0.has_quorum_until.load(Ordering::Relaxed)
    }

    pub(super) fn quorum_contact(&self, term: u64, now: Instant) -> Option<Instant> {
        let voters = self.configuration().voter_sets;
        self.0
            .contacts
            .of(term, now)
            .of_quorum(self.0.id, &voters, now)
    }
}

/// Publishes leadership changes to `out` until openraft stops, and returns the reason.
pub(super) async fn follow<R: Runtime>(
    core: super::handle::OpenRaft<R>,
    out: watch::Sender<Leadership>,
    meters: &RaftMeters,
) -> String {
    let mut metrics = core.server_metrics();
    loop {
        let now = Leadership::of::<R>(&metrics.borrow_and_update());
        out.send_if_modified(|last| {
            meters.role_changed(*last, now);
            if now.is_us() && (!last.is_us() || last.term != now.term) {
                meters
                    .elected_at
                    .store(R::wall().as_unix_nanos(), Ordering::Relaxed);
            }
            std::mem::replace(last, now) != now
        });
        if metrics.changed().await.is_err() {
            break;
        }
    }
    out.send_if_modified(|last| {
        *last = Leadership {
            leader: None,
            role: RaftRole::Stopped,
            ..*last
        };
        true
    });
    let why = core.metrics().borrow_watched().running_state.clone();
    why.err().map_or_else(
        || "Raft's core task panicked or was dropped".to_owned(),
        |fatal| fatal.to_string(),
    )
}

/// Whether this leader is the only server. It then needs no timer, which is most of an idle server's CPU time.
pub(super) fn is_leader_of_nobody<R: Runtime>(metrics: &RaftServerMetrics<Types<R>>) -> bool {
    let alone = |membership: &Arc<StoredMembership<R>>| {
        membership
            .membership()
            .nodes()
            .map(|(id, _)| *id)
            .eq([metrics.id])
    };
    metrics.state == ServerState::Leader
        && alone(&metrics.membership_config)
        && alone(&metrics.committed_membership_config)
}

#[cfg(test)]
mod tests {
    use super::is_leader_of_nobody;
    use crate::types::{LogId, Membership, Server, StoredMembership, Vote};
    use muster_model::NodeId;
    use muster_runtime::tokio::Tokio;
    use openraft::ServerState;
    use openraft::metrics::RaftServerMetrics;
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    /// `count` servers, of which the first `voters` vote.
    fn servers(count: u64, voters: u64) -> Arc<StoredMembership<Tokio>> {
        let ids = |upto| (1..=upto).map(NodeId::from);
        let nodes: BTreeMap<_, _> = ids(count).map(|id| (id, Server::default())).collect();
        let members = Membership::new(vec![ids(voters).collect::<BTreeSet<_>>()], nodes).unwrap();
        Arc::new(StoredMembership::<Tokio>::new(
            Some(LogId::<Tokio>::new_term_index(1, 1)),
            members,
        ))
    }

    fn is_idle(state: ServerState, effective: (u64, u64), committed: (u64, u64)) -> bool {
        is_leader_of_nobody::<Tokio>(&RaftServerMetrics {
            id: NodeId::from(1),
            vote: Vote::<Tokio>::new(1, NodeId::from(1)),
            state,
            current_leader: Some(NodeId::from(1)),
            last_leader_contact: None,
            membership_config: servers(effective.0, effective.1),
            committed_membership_config: servers(committed.0, committed.1),
        })
    }

    #[test]
    fn only_a_leader_who_has_nobody_beside_it_does_without_ticks() {
        assert!(is_idle(ServerState::Leader, (1, 1), (1, 1)));
        for state in [
            ServerState::Learner,
            ServerState::Follower,
            ServerState::Candidate,
            ServerState::Shutdown,
        ] {
            assert!(!is_idle(state, (1, 1), (1, 1)), "{state:?}");
        }
        assert!(
            !is_idle(ServerState::Leader, (2, 1), (1, 1)),
            "one that does not vote is told, too"
        );
        assert!(
            !is_idle(ServerState::Leader, (2, 2), (1, 1)),
            "one is on its way in"
        );
        assert!(
            !is_idle(ServerState::Leader, (1, 1), (2, 2)),
            "one is on its way out"
        );
    }
}
