//! A server's promise to its leader, and its election timeout with the backoff.

use crate::config;
use crate::integrity::LogPoint;
use muster_config::RaftTuning;
use muster_model::{Instant, NodeId};
use std::time::Duration;

/// The limit on the exponential backoff of failed elections.
const MAX_DOUBLINGS: u32 = 5;
/// A slower `fsync` of a vote counts as an outlier, not as the disk's speed.
const MAX_USUAL_FSYNC: Duration = Duration::from_secs(1);

/// A term and the server that leads it.
pub(crate) type TermLeader = (u64, NodeId);

pub(super) struct ElectionTimer {
    tuning: RaftTuning,
    /// Until when this server refuses to vote.
    promised_until: Instant,
    /// Until when it leaves an election in which it voted undisturbed.
    voting_until: Instant,
    /// Until when it does not campaign.
    abstains_until: Instant,
    /// When it requests pre-votes.
    pub(super) deadline: Instant,
    /// The random part of the timeout.
    spread: Duration,
    /// Votes cast since there last was a working leader.
    elections: u32,
    /// Whether it has yielded to another candidate since it last heard a leader or voted.
    has_yielded: bool,
    /// The leader that it last heard, unless it may have voted since.
    leader: Option<TermLeader>,
    /// Incremented when `leader` changes.
    epoch: u64,
    /// The last entry that openraft has reported to that leader as durable.
    confirmed: Option<Option<LogPoint>>,
}

impl ElectionTimer {
    pub(super) fn new(tuning: RaftTuning, now: Instant, random: u64) -> ElectionTimer {
        let mut timer = ElectionTimer {
            tuning,
            promised_until: Instant::ZERO,
            voting_until: Instant::ZERO,
            abstains_until: Instant::ZERO,
            deadline: now,
            spread: Duration::ZERO,
            elections: 0,
            has_yielded: false,
            leader: None,
            epoch: 0,
            confirmed: None,
        };

        timer.draw_spread(random);
        timer.restart(now);
        timer
    }

    fn draw_spread(&mut self, random: u64) {
        let (min, max) = self.tuning.election_timeout();
        let range_micros = (max - min).as_micros() as u64;

        self.spread = min + Duration::from_micros(random % range_micros);
    }

    /// Starts the random part of the timeout at `until`.
    fn postpone(&mut self, until: Instant) {
        self.deadline = until + self.spread;

        assert!(
            self.deadline > self.promised_until,
            "the election timeout expires within the promise"
        );
    }

    /// Resets the election timeout.
    pub(super) fn restart(&mut self, now: Instant) {
        let lease_end = now + config::lease(&self.tuning);
        self.postpone(lease_end.max(self.voting_until));
    }

    /// Does not campaign before `until`.
    pub(super) fn abstain(&mut self, until: Instant) {
        self.abstains_until = until;
    }

    /// Expires the timeout at once, for a sole voter.
    pub(super) fn expire(&mut self, now: Instant) {
        self.deadline = now;
    }

    /// Records a message from `leader`. Returns the epoch.
    pub(super) fn renew_promise(&mut self, now: Instant, leader: TermLeader) -> u64 {
        if self.leader != Some(leader) {
            self.forget_leader();
            self.leader = Some(leader);
        }

        self.promised_until = now + config::lease(&self.tuning);

        self.end_backoff();
        self.restart(now);

        self.epoch
    }

    /// Forgets earlier elections, because one has produced a working leader. That may be this server.
    pub(super) fn end_backoff(&mut self) {
        self.voting_until = Instant::ZERO;
        self.elections = 0;
        self.has_yielded = false;
    }

    pub(super) fn has_promised(&self, now: Instant) -> bool {
        now <= self.promised_until
    }

    /// The leader to which it has promised not to vote.
    pub(super) fn promised_to(&self, now: Instant) -> Option<TermLeader> {
        self.leader.filter(|_| self.has_promised(now))
    }

    /// Called before openraft sees something that may change its vote.
    pub(super) fn forget_leader(&mut self) {
        self.leader = None;
        self.confirmed = None;
        self.epoch += 1;
    }

    /// Records that openraft accepted an append from `epoch` that ends at `last`. Returns how much
    /// of that leader's log this server is known to hold.
    pub(super) fn confirm(&mut self, epoch: u64, last: Option<LogPoint>) -> Option<LogPoint> {
        assert!(epoch <= self.epoch);
        if epoch != self.epoch {
            return last;
        }

        assert!(self.leader.is_some(), "only a promise hands out an epoch");
        self.confirmed = self.confirmed.max(Some(last));
        self.confirmed.flatten()
    }

    /// Whether openraft would accept a heartbeat from `epoch` whose previous entry is `last`.
    pub(super) fn has_confirmed(&self, epoch: u64, last: Option<LogPoint>) -> bool {
        epoch == self.epoch && self.confirmed >= Some(last)
    }

    /// Records a vote, whose `fsync` took from `began` to `now`. The timeout allows for the further
    /// syncs of the candidate and the voters before a leader is heard.
    pub(super) fn voted(&mut self, began: Instant, now: Instant, random: u64) {
        assert!(
            self.leader.is_none(),
            "the leader is forgotten before a vote"
        );

        let doublings = self.elections.min(MAX_DOUBLINGS);
        let backoff = config::lease(&self.tuning) * (1 << doublings);
        let fsync = now.since(began).min(MAX_USUAL_FSYNC);
        self.voting_until = now + backoff + fsync * 2;

        self.elections += 1;
        self.has_yielded = false;

        self.draw_spread(random);
        self.postpone(self.voting_until);
    }

    /// Whether the last election in which this server voted may still produce a leader.
    pub(super) fn is_voting(&self, now: Instant) -> bool {
        now < self.voting_until
    }

    /// Gives another candidate the time of one timeout, unless it has done so since it last heard a leader or voted.
    /// Returns whether it has.
    pub(super) fn yield_once(&mut self, now: Instant) -> bool {
        if self.has_yielded {
            return false;
        }

        self.has_yielded = true;
        self.restart(now);
        true
    }

    /// Starts the next timeout after one has expired.
    pub(super) fn repeat(&mut self, now: Instant, random: u64) {
        self.draw_spread(random);
        self.deadline = now + self.spread;
    }

    pub(super) fn abstains(&self, now: Instant) -> bool {
        now < self.abstains_until
    }
}
