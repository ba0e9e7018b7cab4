//! The election machine. Sans-IO. Times are those of [`boot_time`](muster_runtime::Runtime::boot_time).
//!
//! ```text
//!             its timeout expires                 it may campaign
//! Follower ────────────────────────► TimedOut ─────────────────────► PreCandidate ◄─┐ the timeout
//!  ▲ ▲ ▲                                │                              │  │   └─────┘ expires again
//!  │ │ └────────── it may not ──────────┘                              │  │
//!  │ └─── it hears a leader, yields to another candidate, or votes ────┘  │ a quorum grants pre-votes,
//!  │                                                                      ▼ and openraft wins
//!  └──────────── a later term, CheckQuorum, or a transfer ───────────── Leader
//! ```
//!
//! # The lease
//!
//! A follower that hears its leader *promises* not to vote for a while, and the leader serves reads on that basis. The
//! promise is in memory, so a restart would break it. The *vote fence* therefore keeps a server out of elections for
//! that long after it starts. A leader that transfers leadership releases its voters itself.

use super::followers::OFFER_PAUSE;
use super::leader::{LeaderQuorum, LeaderReport, LeadingTerm, StepDownCause};
use super::timer::{ElectionTimer, TermLeader};
use crate::config;
use crate::integrity::LogPoint;
use muster_config::RaftTuning;
use muster_model::simulation::{if_planted, is_planted};
use muster_model::{Deadline, Instant, Machine, NodeId, VoterSets};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// The minimum interval between transfers that need the votes of silent servers. Each failure costs an election.
const UNCERTAIN_TRANSFER_PAUSE: Duration = Duration::from_secs(60);
/// How long a leader that could not replicate does not campaign. It has the longest log, and would win again.
const ABSTENTION: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub(crate) enum ElectionEvent {
    /// This server is the only voter, so its promise concerns no other.
    SoleVoter,
    /// Expires the timeout at once. It comes only at the start, before any round of pre-votes.
    CampaignNow,
    /// The reply to [`ElectionAction::CheckCandidacy`]: whether it is a voter whose replica may campaign.
    Candidacy {
        may_campaign: bool,
        random: u64,
    },
    /// A voter's response in a round.
    PreVote {
        round: u64,
        voter: NodeId,
        is_granted: bool,
    },
    /// The reply to [`ElectionAction::CheckVoters`].
    Voters(VoterSets),
    /// openraft is about to see something that may change its vote.
    VoteMayChange,
    /// It has voted, for itself or another. The `fsync` took from `began` until now.
    Voted {
        began: Instant,
        random: u64,
    },
    /// It has sent a heartbeat as the leader.
    Heartbeat(Box<LeaderReport>),
    /// It no longer leads.
    Deposed,
    /// It leads, but has this problem.
    Unfit(&'static str),
    TransferBegan,
    TransferEnded,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ElectionAction {
    CheckCandidacy,
    RequestPreVotes {
        round: u64,
    },
    CheckVoters,
    Campaign,
    /// Commits show that entries get through.
    ForgetLostBatches,
    WarnOfLongRoundTrips,
    PollQuarantines,
    /// Appends an entry without effect, to see whose disks still work.
    ProbeDisks,
    /// Transfers leadership because of this problem.
    Transfer(&'static str),
    StepDown(StepDownCause),
    /// Has openraft act on this leader's committed removal. It would wait for one of its own long intervals.
    CompleteRemoval,
}

enum Role {
    Follower,
    /// It waits for [`ElectionEvent::Candidacy`]. An open round stays open.
    TimedOut(Option<PreVoteRound>),
    PreCandidate(PreVoteRound),
    Leader(LeadingTerm),
}

/// The pre-votes since the election timeout first expired.
struct PreVoteRound {
    since: Instant,
    granted: BTreeSet<NodeId>,
}

pub(crate) struct Election {
    id: NodeId,
    tuning: RaftTuning,
    role: Role,
    timer: ElectionTimer,
    /// The number of the last round of pre-votes.
    rounds: u64,
    fenced_until: Instant,
    /// Transfers may overlap.
    transfers_in_flight: u32,
    /// When it last began a transfer by itself.
    offered_at: Option<Instant>,
    pub(crate) leader_quorum: LeaderQuorum,
    actions: VecDeque<ElectionAction>,
}

impl Election {
    pub(crate) fn new(id: NodeId, tuning: RaftTuning, now: Instant, random: u64) -> Election {
        let mut fenced_until = now + config::lease(&tuning);
        if_planted!("no-vote-fence" => fenced_until = Instant::ZERO);

        Election {
            id,
            role: Role::Follower,
            timer: ElectionTimer::new(tuning.clone(), now, random),
            tuning,
            rounds: 0,
            fenced_until,
            transfers_in_flight: 0,
            offered_at: None,
            leader_quorum: LeaderQuorum::default(),
            actions: VecDeque::new(),
        }
    }

    /// Whether it must stay out of elections, because it has just started.
    pub(crate) fn is_fenced(&self, now: Instant) -> bool {
        now < self.fenced_until
    }

    pub(crate) fn has_promised(&self, now: Instant) -> bool {
        self.timer.has_promised(now)
    }

    /// The leader to which it has promised not to vote.
    pub(crate) fn promised_to(&self, now: Instant) -> Option<TermLeader> {
        self.timer.promised_to(now)
    }

    /// Whether the last election in which this server voted may still produce a leader.
    pub(crate) fn is_voting(&self, now: Instant) -> bool {
        self.timer.is_voting(now)
    }

    /// Records a message from `leader`. Returns a number that changes whenever this server's vote may have.
    pub(crate) fn promise(&mut self, now: Instant, leader: TermLeader) -> u64 {
        self.role = Role::Follower;
        self.timer.renew_promise(now, leader)
    }

    /// See [`ElectionTimer::confirm`].
    pub(crate) fn confirm(&mut self, epoch: u64, last: Option<LogPoint>) -> Option<LogPoint> {
        self.timer.confirm(epoch, last)
    }

    /// See [`ElectionTimer::has_confirmed`].
    pub(crate) fn has_confirmed(&self, epoch: u64, last: Option<LogPoint>) -> bool {
        self.timer.has_confirmed(epoch, last)
    }

    /// Whether openraft may see a vote request. `hears_quorum` says that this server is a working leader.
    pub(crate) fn may_vote(&self, now: Instant, hears_quorum: bool, is_transfer: bool) -> bool {
        is_transfer || !(hears_quorum || self.has_promised(now))
    }

    /// Whether to grant a pre-vote to a candidate with a sufficient log and term.
    ///
    /// On a long link several servers time out before they hear of each other, and would split the vote. So when two
    /// requests cross, the lower-ranked server yields. Both rules expire soon, because the other server may be unable
    /// to win.
    pub(crate) fn grant_pre_vote(&mut self, now: Instant, outranks_candidate: bool) -> bool {
        let hears_leader = self.has_promised(now) && !is_planted("pre-vote-beside-leader");
        if hears_leader || self.is_voting(now) {
            return false;
        }

        let crossing_time = self.tuning.max_round_trip() * 2;
        if outranks_candidate && let Some(round) = self.round() {
            return now.since(round.since) >= crossing_time;
        }

        if self.timer.yield_once(now) {
            self.role = Role::Follower;
        }
        true
    }

    fn round(&mut self) -> Option<&mut PreVoteRound> {
        match &mut self.role {
            Role::PreCandidate(round) | Role::TimedOut(Some(round)) => Some(round),
            Role::Follower | Role::TimedOut(None) | Role::Leader(_) => None,
        }
    }

    fn begin_round(&mut self, now: Instant, may_campaign: bool, random: u64) {
        // A leader may have been heard meanwhile.
        let Role::TimedOut(open) = &mut self.role else {
            return;
        };
        let open = open.take();
        self.timer.repeat(now, random);

        // On a long link a transfer's successor dials for longer than an election timeout. This server is already
        // connected to every voter, and would win its leadership back.
        let stands_back = self.transfers_in_flight > 0 || self.timer.abstains(now);
        if !may_campaign || stands_back || self.is_fenced(now) {
            self.role = Role::Follower;
            return;
        }

        if open.is_none() {
            self.rounds += 1;
        }
        self.role = Role::PreCandidate(open.unwrap_or(PreVoteRound {
            since: now,
            granted: BTreeSet::new(),
        }));

        let round = self.rounds;
        self.actions
            .push_back(ElectionAction::RequestPreVotes { round });
        // A sole voter is its own quorum.
        self.actions.push_back(ElectionAction::CheckVoters);
    }

    /// Only a voter's newest response counts.
    fn count(&mut self, round: u64, voter: NodeId, is_granted: bool) {
        assert!(round <= self.rounds);
        assert_ne!(voter, self.id, "a candidate does not ask itself");

        let is_current = round == self.rounds;
        let Some(open) = self.round().filter(|_| is_current) else {
            return;
        };

        if is_granted {
            open.granted.insert(voter);
            self.actions.push_back(ElectionAction::CheckVoters);
        } else {
            open.granted.remove(&voter);
        }
    }

    fn campaign_if_granted(&mut self, now: Instant, voters: &VoterSets) {
        let own = self.id;
        let Some(round) = self.round() else {
            return;
        };
        if !voters.has_majority(|id| id == own || round.granted.contains(&id)) {
            return;
        }

        // Hearing from a leader ends the round, so an open round means that the promise is over. A sole voter skips the
        // timeout, because no other server relies on its promise.
        let is_sole_voter = voters.has_majority(|id| id == own);
        assert!(
            is_sole_voter || !self.has_promised(now),
            "a campaign within the promise"
        );

        self.timer.forget_leader();
        self.actions.push_back(ElectionAction::Campaign);
    }

    fn lead(&mut self, now: Instant, report: &LeaderReport) {
        let mut term = match std::mem::replace(&mut self.role, Role::Follower) {
            Role::Leader(term) if term.number == report.term => term,
            _ => LeadingTerm::new(report.term, now),
        };
        let verdict = term.on_heartbeat(now, self.tuning.heartbeat(), report);
        self.role = Role::Leader(term);

        // A winner hears no leader, which is what ends a follower's backoff. Its next election would wait ever longer.
        if verdict.has_first_quorum {
            self.timer.end_backoff();
        }
        self.actions.extend(verdict.chores);

        if let Some(problem) = verdict.problem {
            let pause = if problem.needs_silent_votes {
                UNCERTAIN_TRANSFER_PAUSE
            } else {
                OFFER_PAUSE
            };
            self.offer_place(now, problem.reason, pause);
        }

        if let Some(cause) = verdict.step_down {
            if cause == StepDownCause::CannotReplicate {
                self.timer.abstain(now + ABSTENTION);
            }
            self.actions.push_back(ElectionAction::StepDown(cause));
        }
    }

    fn offer_place(&mut self, now: Instant, reason: &'static str, pause: Duration) {
        if self.offered_at.is_none_or(|at| now.since(at) >= pause) {
            self.offered_at = Some(now);
            self.actions.push_back(ElectionAction::Transfer(reason));
        }
    }
}

impl Machine for Election {
    type Input = ElectionEvent;
    type Output = ElectionAction;

    fn handle(&mut self, now: Instant, event: ElectionEvent) {
        assert!(self.actions.is_empty(), "the last actions were not drained");

        match event {
            ElectionEvent::SoleVoter => self.fenced_until = Instant::ZERO,
            ElectionEvent::CampaignNow => self.timer.expire(now),
            ElectionEvent::Candidacy {
                may_campaign,
                random,
            } => self.begin_round(now, may_campaign, random),
            ElectionEvent::PreVote {
                round,
                voter,
                is_granted,
            } => self.count(round, voter, is_granted),
            ElectionEvent::Voters(voters) => self.campaign_if_granted(now, &voters),
            ElectionEvent::VoteMayChange => self.timer.forget_leader(),
            ElectionEvent::Voted { began, random } => {
                self.timer.voted(began, now, random);
                self.role = Role::Follower;
            }
            ElectionEvent::Heartbeat(report) => self.lead(now, &report),
            ElectionEvent::Deposed => {
                self.timer.restart(now);
                self.role = Role::Follower;
            }
            ElectionEvent::Unfit(reason) => self.offer_place(now, reason, OFFER_PAUSE),
            ElectionEvent::TransferBegan => self.transfers_in_flight += 1,
            ElectionEvent::TransferEnded => {
                assert!(self.transfers_in_flight > 0, "a transfer ends once");
                self.transfers_in_flight -= 1;
            }
        }
        self.check_invariants();
    }

    fn handle_timeout(&mut self, now: Instant) {
        if self.poll_timeout().is_none_or(|due| now < due.at) {
            return;
        }

        let open = match std::mem::replace(&mut self.role, Role::Follower) {
            Role::PreCandidate(round) => Some(round),
            Role::Follower | Role::TimedOut(_) | Role::Leader(_) => None,
        };
        self.role = Role::TimedOut(open);
        self.actions.push_back(ElectionAction::CheckCandidacy);
    }

    fn poll_output(&mut self) -> Option<ElectionAction> {
        self.actions.pop_front()
    }

    /// A leader has a deadline too, in case a late heartbeat has overtaken [`ElectionEvent::Deposed`]. The driver does
    /// not act on it while openraft leads.
    fn poll_timeout(&self) -> Option<Deadline> {
        match self.role {
            Role::TimedOut(_) => None,
            Role::Follower | Role::PreCandidate(_) | Role::Leader(_) => Some(Deadline {
                at: self.timer.deadline,
                reason: "election timeout",
            }),
        }
    }

    fn check_invariants(&self) {
        if let Role::PreCandidate(round) = &self.role {
            assert!(self.rounds > 0);
            assert!(!round.granted.contains(&self.id));
            assert!(round.since < self.timer.deadline);
        }
    }
}

#[cfg(test)]
mod laws;
