//! Finds a follower's match index.
//!
//! On a new leader openraft bisects, and sends a full append at each step, mostly of entries that the follower has. On
//! a long or narrow link nothing would commit for many seconds. So the follower is first probed with an empty append at
//! a likely entry, and bisection steps below its match are answered locally.

use crate::types::{LogId, Types};
use crate::wire::{VoteReply, VoteRequest};
use muster_runtime::Runtime;
use openraft::raft::AppendEntriesRequest;

/// What one follower has confirmed in this term.
pub(super) struct Matching<R: Runtime> {
    /// The follower's match index.
    held: Option<LogId<R>>,
    /// The match index reported to openraft.
    reported: Option<LogId<R>>,
    has_guessed: bool,
    reversions: u64,
}

impl<R: Runtime> Default for Matching<R> {
    fn default() -> Matching<R> {
        Matching {
            held: None,
            reported: None,
            has_guessed: false,
            reversions: 0,
        }
    }
}

/// What to do with an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AppendStep {
    /// Confirm its `prev_log_id` without an RPC. openraft does not count such a reply as contact, so it renews no
    /// lease.
    Confirm,
    /// Send it only if it is small, because the follower may lack its predecessor.
    Probe,
    Send,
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

impl<R: Runtime> Matching<R> {
    /// The entry to probe before `append`: the common one from the election, or else the last
    /// committed one.
    pub(super) fn guess(
        &self,
        append: &AppendEntriesRequest<Types<R>>,
        shared: Option<LogId<R>>,
    ) -> Option<LogId<R>> {
        if self.has_guessed || append.entries.is_empty() || append.prev_log_id <= self.held {
            return None;
        }

        [shared, append.leader_commit]
            .into_iter()
            .find(|entry| *entry > append.prev_log_id)
            .flatten()
    }

    /// Records that the follower has answered the probe.
    pub(super) fn guessed(&mut self) {
        self.has_guessed = true;
    }

    /// Decides how to handle `append`, and strips the entries that the follower has.
    pub(super) fn step(&mut self, append: &mut AppendEntriesRequest<Types<R>>) -> AppendStep {
        if append.entries.is_empty() {
            return AppendStep::Send;
        }
        if append.prev_log_id > self.held {
            return AppendStep::Probe;
        }
        if append.prev_log_id > self.reported {
            self.reported(append.prev_log_id);
            return AppendStep::Confirm;
        }

        let held_count = append
            .entries
            .partition_point(|entry| Some(entry.log_id) <= self.held);
        if held_count > 0 {
            append.prev_log_id = Some(append.entries[held_count - 1].log_id);
            append.entries.drain(..held_count);
        }
        AppendStep::Send
    }

    /// Records that the follower has accepted an append that ends at `last`.
    pub(super) fn accepted(&mut self, last: Option<LogId<R>>) {
        self.held = self.held.max(last);
    }

    /// Records that openraft is told of a match at `last`.
    pub(super) fn reported(&mut self, last: Option<LogId<R>>) {
        assert!(
            last <= self.held,
            "openraft would commit an entry that the follower has not confirmed"
        );
        self.reported = self.reported.max(last);
    }

    /// What the follower has lost if it lacks `entry`: all that it had confirmed, if that includes `entry`.
    pub(super) fn lost_with(&self, entry: Option<LogId<R>>) -> Option<LogId<R>> {
        self.held.filter(|_| entry <= self.held)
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
