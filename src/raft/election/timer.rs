//! A server's promise to its leader, and its election timeout. Times are those of
//! [`boot_time`](muster_runtime::Runtime::boot_time).

use crate::config;
use crate::types::{LogId, Vote};
use muster_config::RaftTuning;
use muster_model::{Instant, NodeId};
use muster_runtime::Runtime;
use std::collections::BTreeSet;
use std::time::Duration;

/// The limit on the exponential backoff of failed elections.
const MAX_DOUBLINGS: u32 = 5;
/// A slower `fsync` of a vote counts as an outlier, not as the disk's speed.
const MAX_USUAL_FSYNC: Duration = Duration::from_secs(1);

pub(crate) struct ElectionTimer<R: Runtime> {
    tuning: RaftTuning,
    /// Until when this server refuses to vote.
    promised_until: Instant,
    /// Until when it leaves an election in which it voted undisturbed.
    voting_until: Instant,
    /// Until when it does not campaign.
    abstains_until: Instant,
    /// When it requests pre-votes.
    deadline: Instant,
    /// The random part of the timeout.
    spread: Duration,
    /// Votes cast since there last was a working leader.
    elections: u32,
    round: Option<PreVoteRound>,
    rounds: u64,
    /// Whether it has yielded to another candidate since it last heard a leader or voted.
    has_yielded: bool,
    /// The leader that it last heard, unless it may have voted since.
    leader: Option<Vote<R>>,
    /// Incremented when `leader` changes.
    epoch: u64,
    /// The last entry that openraft has reported to that leader as durable.
    confirmed: Option<Option<LogId<R>>>,
}

/// The pre-votes since the election timeout first expired.
struct PreVoteRound {
    since: Instant,
    granted: BTreeSet<NodeId>,
}

impl<R: Runtime> ElectionTimer<R> {
    pub(crate) fn new(tuning: RaftTuning, now: Instant, random: u64) -> ElectionTimer<R> {
        let mut timer = ElectionTimer {
            tuning,
            promised_until: Instant::ZERO,
            voting_until: Instant::ZERO,
            abstains_until: Instant::ZERO,
            deadline: now,
            spread: Duration::ZERO,
            elections: 0,
            round: None,
            rounds: 0,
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

    /// Ends the round of pre-votes, and starts the random part of the timeout at `until`.
    fn postpone(&mut self, until: Instant) {
        self.deadline = until + self.spread;
        self.round = None;

        assert!(
            self.deadline > self.promised_until,
            "the election timeout expires within the promise"
        );
    }

    /// Resets the election timeout.
    pub(crate) fn restart(&mut self, now: Instant) {
        let lease_end = now + config::lease(&self.tuning);
        self.postpone(lease_end.max(self.voting_until));
    }

    /// Does not campaign before `until`.
    pub(crate) fn abstain(&mut self, until: Instant) {
        self.abstains_until = until;
    }

    /// Expires the timeout at once, for a sole voter.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.deadline = now;
    }

    /// Records a message from the leader of `vote`. Returns the epoch.
    pub(super) fn renew_promise(&mut self, now: Instant, vote: &Vote<R>) -> u64 {
        if self.leader != Some(*vote) {
            self.forget_leader();
            self.leader = Some(*vote);
        }

        self.promised_until = now + config::lease(&self.tuning);

        self.end_backoff();
        self.restart(now);

        self.epoch
    }

    /// Forgets earlier elections, because one has produced a working leader. That may be this server.
    pub(crate) fn end_backoff(&mut self) {
        self.voting_until = Instant::ZERO;
        self.elections = 0;
        self.has_yielded = false;
    }

    pub(super) fn has_promised(&self, now: Instant) -> bool {
        now <= self.promised_until
    }

    /// Called before openraft sees something that may change its vote.
    pub(crate) fn forget_leader(&mut self) {
        self.leader = None;
        self.confirmed = None;
        self.epoch += 1;
    }

    /// Records that openraft accepted an append from `epoch` that ends at `last`. Returns how much
    /// of that leader's log this server is known to hold.
    pub(super) fn confirm(&mut self, epoch: u64, last: Option<LogId<R>>) -> Option<LogId<R>> {
        assert!(epoch <= self.epoch);
        if epoch != self.epoch {
            return last;
        }

        assert!(self.leader.is_some(), "only a promise hands out an epoch");
        self.confirmed = self.confirmed.max(Some(last));
        self.confirmed.flatten()
    }

    /// Whether openraft would accept a heartbeat from `epoch` whose previous entry is `last`.
    pub(super) fn has_confirmed(&self, epoch: u64, last: Option<LogId<R>>) -> bool {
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
    pub(crate) fn is_voting(&self, now: Instant) -> bool {
        now < self.voting_until
    }

    /// Whether to grant a pre-vote to a candidate with a sufficient log and term.
    ///
    /// On a long link several servers time out before they hear of each other, and would split the
    /// vote. So when two requests cross, the lower-ranked server yields. Both rules expire soon,
    /// because the other server may be unable to win.
    pub(super) fn grants_pre_vote(&mut self, now: Instant, outranks_candidate: bool) -> bool {
        if self.has_promised(now) || self.is_voting(now) {
            return false;
        }

        if outranks_candidate && let Some(round) = &self.round {
            let have_crossed = now.since(round.since) < self.tuning.max_round_trip() * 2;
            return !have_crossed;
        }

        if !self.has_yielded {
            self.has_yielded = true;
            self.restart(now);
        }
        true
    }

    pub(super) fn time_left(&self, now: Instant) -> Duration {
        self.deadline.since(now)
    }

    /// Restarts the timeout if it has expired. Returns the round in which to request pre-votes, if
    /// this server may campaign.
    pub(super) fn time_out(
        &mut self,
        now: Instant,
        may_campaign: bool,
        random: u64,
    ) -> Option<u64> {
        if now < self.deadline {
            return None;
        }

        self.draw_spread(random);
        self.deadline = now + self.spread;

        if !may_campaign || now < self.abstains_until {
            self.round = None;
            return None;
        }

        if self.round.is_none() {
            self.rounds += 1;
            self.round = Some(PreVoteRound {
                since: now,
                granted: BTreeSet::new(),
            });
        }
        Some(self.rounds)
    }

    /// Records a voter's newest response. Returns whether it is a grant in the current round.
    pub(super) fn count(&mut self, round: u64, voter: NodeId, is_granted: bool) -> bool {
        assert!(round <= self.rounds);
        if round != self.rounds {
            return false;
        }
        let Some(open) = &mut self.round else {
            return false;
        };

        if is_granted {
            open.granted.insert(voter);
        } else {
            open.granted.remove(&voter);
        }
        is_granted
    }

    /// The voters that have granted a pre-vote, while a round is open.
    pub(super) fn granted(&self) -> Option<&BTreeSet<NodeId>> {
        self.round.as_ref().map(|round| &round.granted)
    }
}

#[cfg(test)]
mod tests {
    use super::{ElectionTimer, Instant, LogId, NodeId, RaftTuning, Vote};
    use muster_runtime::tokio::Tokio;
    use std::time::Duration;

    fn at(millis: u64) -> Instant {
        Instant::from_nanos(millis * 1_000_000)
    }

    /// With the default timing and the shortest spread, 250 ms.
    fn timer() -> ElectionTimer<Tokio> {
        let tuning = RaftTuning {
            multiplier: 5,
            snapshot_threshold: 1,
            snapshot_interval: Duration::ZERO,
            trailing_logs: 0,
            repairs_state: true,
        };
        ElectionTimer::new(tuning, at(0), 0)
    }

    fn leader(term: u64) -> Vote<Tokio> {
        Vote::<Tokio>::new_committed(term, NodeId::from(1))
    }

    #[test]
    fn a_leaders_message_is_a_promise_of_400_ms_and_voids_all_pre_votes() {
        let mut timer = timer();
        let round = timer.time_out(at(1_000), true, 0).unwrap();
        timer.renew_promise(at(1_100), &leader(1));
        assert!(!timer.count(round, NodeId::from(2), true) && timer.granted().is_none());
        assert!(
            timer.has_promised(at(1_500))
                && !timer.grants_pre_vote(at(1_500), false)
                && !timer.has_promised(at(1_501))
        );
        assert_eq!(timer.time_out(at(1_749), true, 0), None);
        assert!(
            timer
                .time_out(at(1_750), true, 0)
                .is_some_and(|later| later != round)
        );
        assert!(
            !timer.count(round, NodeId::from(2), true),
            "an answer from before the leader was heard"
        );
    }

    #[test]
    fn elections_back_off_and_allow_for_the_disk_until_a_leader_is_heard() {
        let mut timer = timer();
        let mut wait = |fsync: u64| {
            timer.voted(at(0), at(fsync), 0);
            timer.time_left(at(fsync)).as_millis() - 250
        };
        assert_eq!(
            [0, 500, 0, 0, 0, 0, 30_000].map(&mut wait),
            [400, 1_800, 1_600, 3_200, 6_400, 12_800, 14_800]
        );
        assert!(!timer.grants_pre_vote(at(44_000), false));
        timer.renew_promise(at(31_000), &leader(1));
        assert_eq!(timer.time_left(at(31_000)), Duration::from_millis(650));
    }

    #[test]
    fn of_two_whose_pre_votes_cross_one_goes_on_and_neither_blocks_the_other_for_long() {
        let mut first = timer();
        let mut second = timer();

        assert!(
            first.time_out(at(700), true, 0).is_some()
                && second.time_out(at(710), true, 0).is_some()
        );
        assert!(!first.grants_pre_vote(at(960), true) && second.grants_pre_vote(at(950), false));
        assert!(first.granted().is_some() && second.granted().is_none());
        assert!(second.time_out(at(1_600), true, 0).is_some());
        assert!(
            second.grants_pre_vote(at(1_650), false) && second.granted().is_some(),
            "it yields once"
        );
        assert!(
            first.grants_pre_vote(at(1_850), true) && first.granted().is_some(),
            "a slow dial must not make both yield"
        );
    }

    #[test]
    fn what_was_confirmed_counts_only_while_no_vote_and_no_other_leader_came_between() {
        let mut timer = timer();
        let entry = |index| Some(LogId::<Tokio>::new_term_index(1, index));

        let epoch = timer.renew_promise(at(1), &leader(1));
        assert!(!timer.has_confirmed(epoch, None));
        timer.confirm(epoch, entry(5));
        assert!(timer.has_confirmed(epoch, entry(5)) && !timer.has_confirmed(epoch, entry(6)));
        timer.forget_leader();
        let later = timer.renew_promise(at(2), &leader(1));
        timer.confirm(epoch, entry(5));
        assert!(!timer.has_confirmed(epoch, entry(5)) && !timer.has_confirmed(later, entry(5)));
        timer.confirm(later, entry(5));
        timer.renew_promise(at(3), &leader(2));
        assert!(!timer.has_confirmed(later, entry(5)));
    }
}
