//! What a leader knows of a follower's log.
//!
//! A new leader first tries the end of its own log. After a conflict openraft bisects, unless it gets a hint, and on a
//! long link nothing would commit for many seconds. A reply has no room for a hint, so the leader supplies one from
//! what the election has shown.

use crate::types::{LogId, Types};
use crate::wire::{VoteReply, VoteRequest};
use muster_runtime::Runtime;
use openraft::raft::AppendEntriesRequest;

/// What one follower has confirmed in this term.
pub(super) struct Matching<R: Runtime> {
    /// The follower's match index.
    held: Option<LogId<R>>,
    reversions: u64,
}

impl<R: Runtime> Default for Matching<R> {
    fn default() -> Matching<R> {
        Matching {
            held: None,
            reversions: 0,
        }
    }
}

/// The last entry common to a candidate and a voter, if both logs end in the same term. One leader then wrote both
/// tails, so the shorter log is a prefix of the longer.
pub(super) fn shared_entry<R: Runtime>(
    request: &VoteRequest<R>,
    reply: &VoteReply<R>,
) -> Option<LogId<R>> {
    let ours = request.last_log_id?;
    let theirs = reply.last_log_id?;

    (ours.leader_id == theirs.leader_id).then(|| ours.min(theirs))
}

/// The entry to try if `append` conflicts: the common one from the election, or else the last committed one.
pub(super) fn likely_match<R: Runtime>(
    append: &AppendEntriesRequest<Types<R>>,
    shared: Option<LogId<R>>,
) -> Option<LogId<R>> {
    [shared, append.leader_commit]
        .into_iter()
        .flatten()
        .find(|entry| Some(*entry) < append.prev_log_id)
}

impl<R: Runtime> Matching<R> {
    /// Whether the follower has confirmed `entry`.
    pub(super) fn holds(&self, entry: Option<LogId<R>>) -> bool {
        entry <= self.held
    }

    /// Records that the follower has accepted an append that ends at `last`.
    pub(super) fn accepted(&mut self, last: Option<LogId<R>>) {
        self.held = self.held.max(last);
    }

    /// What the follower has lost if it lacks `entry`: all that it had confirmed, if that includes `entry`.
    pub(super) fn lost_with(&self, entry: Option<LogId<R>>) -> Option<LogId<R>> {
        self.held.filter(|_| self.holds(entry))
    }

    /// Forgets what the follower has confirmed, if the count of its losses has changed. Heartbeats find losses too.
    pub(super) fn follow_reversions(&mut self, reversions: u64) {
        if self.reversions != reversions {
            *self = Matching {
                reversions,
                ..Matching::default()
            };
        }
    }
}
