//! How much of this leader's log a follower holds.
//!
//! A new leader's openraft finds that out by bisection, and sends a whole append with each step, mostly of entries that
//! the follower has. On a long or narrow link nothing would commit for many seconds. So the follower is first asked,
//! without entries, whether it holds a likely entry, and steps below what it holds are answered here.

use crate::raft::types::{LogId, Types};
use crate::runtime::Runtime;
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};

/// What one follower has confirmed in this term.
pub(super) struct Matching<R: Runtime> {
    /// It holds the log up to here.
    held: Option<LogId<R>>,
    /// openraft has been told so much.
    reported: Option<LogId<R>>,
    has_guessed: bool,
}

impl<R: Runtime> Default for Matching<R> {
    fn default() -> Matching<R> {
        Matching { held: None, reported: None, has_guessed: false }
    }
}

/// What to do with an append.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AppendStep {
    /// Confirm its `prev_log_id` without a call. openraft takes no such reply for contact, so it renews no lease.
    Confirm,
    /// Send it, unless it is large: whether the follower holds what it builds on is not known.
    Probe,
    /// Send it.
    Send,
}

/// The last entry that a candidate and a voter both hold, if their logs end in one term. One leader wrote both ends
/// then, so the shorter log is a prefix of the longer.
pub(super) fn shared_entry<R: Runtime>(ask: &VoteRequest<Types<R>>, reply: &VoteResponse<Types<R>>) -> Option<LogId<R>> {
    let (ours, theirs) = (ask.last_log_id?, reply.last_log_id?);
    (ours.leader_id == theirs.leader_id).then(|| ours.min(theirs))
}

impl<R: Runtime> Matching<R> {
    /// The entry to ask about before `append`: the one that the election showed to be in both logs, or the committed
    /// one.
    pub(super) fn guess(&self, append: &AppendEntriesRequest<Types<R>>, shared: Option<LogId<R>>) -> Option<LogId<R>> {
        let is_worth_it = !self.has_guessed && !append.entries.is_empty() && append.prev_log_id > self.held;
        [shared, append.leader_commit].into_iter().find(|entry| is_worth_it && *entry > append.prev_log_id).flatten()
    }

    /// The follower has answered the guess.
    pub(super) fn guessed(&mut self) {
        self.has_guessed = true;
    }

    /// Decides on `append`, and takes the entries out of it that the follower holds.
    pub(super) fn step(&mut self, append: &mut AppendEntriesRequest<Types<R>>) -> AppendStep {
        if append.entries.is_empty() {
            return AppendStep::Send;
        } else if append.prev_log_id > self.held {
            return AppendStep::Probe;
        } else if append.prev_log_id > self.reported {
            self.reported = append.prev_log_id;
            return AppendStep::Confirm;
        }
        let known = append.entries.partition_point(|entry| Some(entry.log_id) <= self.held);
        append.prev_log_id = append.entries.drain(..known).next_back().map(|entry| entry.log_id).or(append.prev_log_id);
        AppendStep::Send
    }

    /// The follower has accepted an append that ends at `last`. `is_reported`: openraft hears of it.
    pub(super) fn accepted(&mut self, last: Option<LogId<R>>, is_reported: bool) {
        self.held = self.held.max(last);
        self.reported = self.reported.max(last.filter(|_| is_reported));
    }

    /// The follower lacks `entry`. If it had confirmed that, it has lost its log.
    pub(super) fn lacks(&mut self, entry: Option<LogId<R>>) {
        if entry <= self.held {
            (self.held, self.reported) = (None, None);
        }
    }
}
