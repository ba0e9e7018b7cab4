//! The rules of a leadership transfer: who succeeds, and how long the leader waits. Sans-IO.
//!
//! Once openraft has announced a transfer, the successor waits only an election timeout for the entries that it lacks.
//! A large one takes longer on a narrow link, so the transfer would fail and the next leader would discard that write.
//! A planned transfer therefore drains the log first, in two [phases](DrainPhase).

use crate::PeerProgress;
use muster_model::{Index, Instant, NodeId, VoterSets};
use muster_rpc::transfer_time;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The minimum interval between automatic transfers, because the successor may have the same problem.
pub(super) const OFFER_PAUSE: Duration = Duration::from_secs(10);

const MAX_CATCH_UP: Duration = Duration::from_secs(7);
/// Enough for the largest value at 1 Mbit/s, and below the default `rpc_hold_timeout`.
const MAX_WRITE_PAUSE: Duration = Duration::from_secs(5);
/// The longest that a transfer waits for the writes in flight.
pub const MAX_LOG_DRAIN: Duration = MAX_CATCH_UP.saturating_add(MAX_WRITE_PAUSE);

#[derive(Debug, Clone, Copy)]
pub(crate) enum DrainPhase {
    /// The leader waits for the present entries and accepts new proposals, so that no write spends its hold timeout
    /// meanwhile. They must also reach a quorum without this server, which usually stops next. Otherwise nothing would
    /// commit until the successor had sent them again.
    CatchUp,
    /// It refuses proposals and waits for those that came since, so that it also ends under constant load.
    WritePause,
}

impl DrainPhase {
    /// When the leader stops waiting for `bytes` of entries.
    pub(crate) fn timeout(self, transfer_timeout: Duration, bytes: usize) -> Duration {
        let max = match self {
            DrainPhase::CatchUp => MAX_CATCH_UP,
            DrainPhase::WritePause => MAX_WRITE_PAUSE,
        };
        (transfer_timeout + transfer_time(bytes)).min(max)
    }
}

/// How long a quarantined leader waits before another transfer, after one to `successor` has led to `leader`.
///
/// The successor may be unable to win. Further attempts would then end each term before its comparison of states.
pub(crate) fn pause_after_transfer(successor: NodeId, leader: Option<NodeId>) -> Duration {
    if leader == Some(successor) {
        Duration::ZERO
    } else {
        OFFER_PAUSE
    }
}

/// A leader's view of its followers at one moment.
#[derive(Debug, Clone)]
pub(crate) struct FollowerReports {
    pub leader: NodeId,
    pub voters: VoterSets,
    pub progress: BTreeMap<NodeId, PeerProgress>,
    pub committed: Option<Index>,
    /// A follower that has answered within this time could lead at once.
    pub lease: Duration,
    /// Waiting for one that has been silent for longer would not help.
    pub max_silence: Duration,
}

impl FollowerReports {
    /// `wanted` if it is another voter. By default, the most up-to-date voter.
    pub(crate) fn successor(&self, wanted: Option<NodeId>) -> Option<NodeId> {
        // Skips a voter that is being demoted, which would have to transfer again.
        let mut others = self.voters.newest();
        others.remove(&self.leader);

        match wanted {
            Some(wanted) => others.contains(&wanted).then_some(wanted),
            None => self.fittest_of(&others),
        }
    }

    /// The follower among `candidates` that could lead soonest.
    pub(crate) fn fittest_of(&self, candidates: &BTreeSet<NodeId>) -> Option<NodeId> {
        let fitness = |id: &NodeId| {
            let peer = self.progress.get(id)?;
            let is_heard = peer.last_contact.is_some_and(|it| it < self.lease);
            Some((!peer.is_impaired, peer.matched, is_heard))
        };

        // On a tie, the first.
        candidates.iter().copied().rev().max_by_key(fitness)
    }

    /// Whether `index` is committed, and the successor has it or is silent.
    pub(crate) fn is_replicated(&self, index: Option<Index>, target: Option<NodeId>) -> bool {
        let successor = self.successor(target);
        self.committed >= index && !successor.is_some_and(|id| self.is_catching_up(id, index))
    }

    /// Whether a quorum of the other voters has `index`, or all of them that can get it.
    pub(crate) fn is_on_quorum_of_others(&self, index: Option<Index>) -> bool {
        let has_it = |id| self.progress.get(&id).is_some_and(|it| it.matched >= index);
        let mut voters = self.voters.everyone().into_iter();

        self.voters.has_majority(has_it) || !voters.any(|id| self.is_catching_up(id, index))
    }

    /// The latest time since which enough of the followers that lack the next entry have `received` a chunk.
    pub(crate) fn quorum_received(&self, received: &BTreeMap<NodeId, Instant>) -> Option<Instant> {
        let has_next = |id| {
            let progress = self.progress.get(&id);
            id == self.leader || progress.is_some_and(|it| it.matched > self.committed)
        };
        // Then the commit waits for this leader's disk, and not for a transfer.
        if self.voters.has_majority(has_next) {
            return None;
        }

        let is_receiving = |id, since| received.get(&id).is_some_and(|at| *at >= since);
        let times = received.values().copied();
        times
            .filter(|since| {
                self.voters
                    .has_majority(|id| has_next(id) || is_receiving(id, *since))
            })
            .max()
    }

    fn is_catching_up(&self, id: NodeId, index: Option<Index>) -> bool {
        self.progress.get(&id).is_some_and(|peer| {
            peer.matched < index && peer.last_contact.is_some_and(|it| it <= self.max_silence)
        })
    }
}
