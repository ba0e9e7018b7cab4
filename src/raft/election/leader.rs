//! What a leader concludes from each heartbeat, and when a server counts as cut off from its leader. Sans-IO.

use super::disk_stall::{DiskStall, StallAction};
use super::followers::FollowerReports;
use super::machine::ElectionAction;
use super::undialable::{FollowerStatus, Undialable};
use muster_model::simulation::if_planted;
use muster_model::{Index, Instant, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A server without leader contact for this long is cut off. A LAN election is over by then.
const CUT_OFF_AFTER: Duration = Duration::from_millis(1_500);
/// So is one that gets heartbeats but whose log is this far behind.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// A follower lags if its log is this far behind the leader's last message. An election alone does not count.
const LAGGING_AFTER: Duration = Duration::from_millis(250);
/// How often a follower checks whether it is cut off.
pub(crate) const FOLLOWER_INTERVAL: Duration = Duration::from_millis(250);
/// A leader steps down after this many heartbeats without a quorum. They are counted, not timed, so that a stall of the
/// whole cluster causes no election.
pub(super) const MAX_UNANSWERED: u32 = 40;
/// A leader whose removal is committed stays for this many heartbeats, while openraft transfers leadership.
const MAX_WHILE_REMOVED: u32 = 4;
/// A leader transfers leadership after this many heartbeats in which its followers cannot dial it. The status that they
/// report lags behind an election.
pub(super) const MAX_WHILE_UNDIALABLE: u32 = 20;
/// After this many such heartbeats, a leader asks its followers whether they are quarantined.
const POLL_WHILE_UNDIALABLE: u32 = MAX_WHILE_UNDIALABLE / 2;
/// How often round trips are checked against the supported limit.
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(30);

// A follower that lags is noticed before it counts as cut off.
const _: () = assert!(LAGGING_AFTER.as_millis() < CUT_OFF_AFTER.as_millis());
const _: () = assert!(CUT_OFF_AFTER.as_millis() < STALLED_AFTER.as_millis());

/// What a leader knows at a heartbeat.
#[derive(Debug, Clone)]
pub(crate) struct LeaderReport {
    pub term: u64,
    pub followers: FollowerReports,
    /// Whether each follower that answers reports being cut off.
    pub cut_off: BTreeMap<NodeId, bool>,
    /// The servers that gossip knows to be down.
    pub failed: Arc<BTreeSet<NodeId>>,
    pub hears_quorum: bool,
    /// Whether the followers may still be syncing its vote and its first entry, before which they do not answer.
    pub is_starting: bool,
    /// Whether an entry of its own term is committed.
    pub has_committed: bool,
    /// Whether every quorum has a follower that gets heartbeats but no entries.
    pub loses_batches: bool,
    pub is_quarantined: bool,
    /// Whether the committed configuration lacks this server.
    pub is_removed: bool,
    /// The last entries that are committed, on its own disk, and in its log.
    pub committed: Option<Index>,
    pub durable: Option<Index>,
    pub last: Option<Index>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepDownCause {
    /// CheckQuorum.
    NoQuorum,
    /// Heartbeats get through but entries do not, so nobody would ever replace this leader.
    CannotReplicate,
}

/// A reason to transfer leadership.
pub(super) struct LeaderProblem {
    pub reason: &'static str,
    /// Whether a successor could win only with the votes of servers that may be down.
    pub needs_silent_votes: bool,
}

#[derive(Default)]
pub(super) struct HeartbeatVerdict {
    pub has_first_quorum: bool,
    pub chores: Vec<ElectionAction>,
    pub problem: Option<LeaderProblem>,
    pub step_down: Option<StepDownCause>,
}

/// A leader's counters for one term.
#[derive(Default)]
pub(super) struct LeadingTerm {
    pub number: u64,
    /// Consecutive heartbeats without a quorum.
    unanswered: u32,
    /// Heartbeats since this server's removal was committed.
    while_removed: u32,
    /// Consecutive heartbeats in which the followers could not dial this server.
    while_undialable: u32,
    disk_stall: DiskStall,
    /// The commit index at the last heartbeat.
    committed: Option<Index>,
    round_trips_due: Instant,
    has_heard_quorum: bool,
}

impl LeadingTerm {
    pub(super) fn new(number: u64, now: Instant) -> LeadingTerm {
        LeadingTerm {
            number,
            // The first check of a term comes early.
            round_trips_due: now + ROUND_TRIP_INTERVAL / 6,
            ..LeadingTerm::default()
        }
    }

    pub(super) fn on_heartbeat(
        &mut self,
        now: Instant,
        interval: Duration,
        report: &LeaderReport,
    ) -> HeartbeatVerdict {
        assert_eq!(self.number, report.term, "each term has its own counts");
        let mut verdict = HeartbeatVerdict::default();

        if now >= self.round_trips_due {
            self.round_trips_due = now + ROUND_TRIP_INTERVAL;
            verdict.chores.push(ElectionAction::WarnOfLongRoundTrips);
        }

        verdict.has_first_quorum = report.hears_quorum && !self.has_heard_quorum;
        self.has_heard_quorum |= report.hears_quorum;

        let undialable = self.check_dials(report);
        if self.while_undialable == POLL_WHILE_UNDIALABLE {
            verdict.chores.push(ElectionAction::PollQuarantines);
        }

        let has_progressed = report.committed != self.committed || report.committed == report.last;
        self.committed = report.committed;
        if has_progressed {
            verdict.chores.push(ElectionAction::ForgetLostBatches);
        }

        let mut stall = self.disk_stall.on_heartbeat(interval, report);
        if_planted!("stalled-leader-stays" => stall = None);
        verdict.problem = match stall {
            Some(StallAction::HandOver) => Some(LeaderProblem {
                reason: "its log's writes do not return, while those of its followers do: check its disk",
                needs_silent_votes: false,
            }),
            Some(StallAction::Probe) => {
                verdict.chores.push(ElectionAction::ProbeDisks);
                undialable
            }
            None => undialable,
        };

        self.while_removed = count_while(report.is_removed, self.while_removed);
        if self.while_removed > MAX_WHILE_REMOVED {
            verdict.chores.push(ElectionAction::CompleteRemoval);
        }

        let is_unanswered = !report.is_starting && !report.hears_quorum;
        self.unanswered = count_while(is_unanswered, self.unanswered);
        if self.unanswered >= MAX_UNANSWERED {
            verdict.step_down = Some(StepDownCause::NoQuorum);
        }
        if report.loses_batches && !has_progressed {
            verdict.step_down = Some(StepDownCause::CannotReplicate);
        }

        // It steps down by voting for another server.
        if report.followers.successor(None).is_none() {
            verdict.step_down = None;
        }
        verdict
    }

    fn check_dials(&mut self, report: &LeaderReport) -> Option<LeaderProblem> {
        let FollowerReports {
            voters, progress, ..
        } = &report.followers;

        let mut statuses = BTreeMap::new();
        for id in voters.everyone() {
            let Some(peer) = progress.get(&id) else {
                continue;
            };
            let status = match report.cut_off.get(&id) {
                None => FollowerStatus::Silent,
                Some(false) => FollowerStatus::Serving,
                Some(true) if peer.is_impaired => FollowerStatus::Impaired,
                Some(true) if peer.matched < self.committed => FollowerStatus::Lagging,
                Some(true) => FollowerStatus::CutOff,
            };
            statuses.insert(id, status);
        }

        // If this leader is cut off itself, the followers only echo its status. Until its first commit, which may wait
        // for a large entry, they cannot know that they are current.
        let evidence = Undialable::from_reports(voters, &statuses)
            .filter(|_| report.hears_quorum && report.has_committed && !report.is_quarantined);
        self.while_undialable = count_while(evidence.is_some(), self.while_undialable);

        (self.while_undialable >= MAX_WHILE_UNDIALABLE).then_some(LeaderProblem {
            reason: "its followers cannot connect to it: check the firewall of its RPC port",
            needs_silent_votes: evidence == Some(Undialable::ByAllThatAnswer),
        })
    }
}

/// Counts consecutive heartbeats for which something `holds`.
fn count_while(holds: bool, count: u32) -> u32 {
    if holds { count.saturating_add(1) } else { 0 }
}

/// What a follower knows of its leader's quorum.
///
/// A leader in a minority sends heartbeats until it steps down, which may take longer than a request is held. Its
/// followers would seem healthy meanwhile, and keep their client agents from the majority.
#[derive(Default)]
pub(crate) struct LeaderQuorum {
    /// The term whose leader reports that it is cut off, and since when.
    reported: Option<(u64, Instant)>,
    is_lost: bool,
}

/// How well a server is in touch with its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaderContact {
    pub is_cut_off: bool,
    pub is_lagging: bool,
}

impl LeaderQuorum {
    /// `cut_off_term` is the present term, if its leader is another server and reports being cut off.
    pub(crate) fn note(&mut self, now: Instant, cut_off_term: Option<u64>) {
        if_planted!("content-in-minority" => return);

        let earlier = self
            .reported
            .filter(|(term, _)| Some(*term) == cut_off_term);
        self.reported = earlier.or(cut_off_term.map(|term| (term, now)));

        // A new leader's first heartbeat may overtake the report that it is no longer cut off.
        self.is_lost = self
            .reported
            .is_some_and(|(_, since)| now.since(since) >= FOLLOWER_INTERVAL);
    }

    /// From the age of the leader's last message, and of the last one that this server has caught up with.
    pub(crate) fn contact(
        &self,
        silence: Option<Duration>,
        staleness: Option<Duration>,
    ) -> LeaderContact {
        let is_older = |age: Option<Duration>, limit| age.is_none_or(|age| age > limit);

        let is_cut_off =
            self.is_lost || is_older(silence, CUT_OFF_AFTER) || is_older(staleness, STALLED_AFTER);
        let max_staleness = silence.unwrap_or_default() + LAGGING_AFTER;

        LeaderContact {
            is_cut_off,
            is_lagging: is_cut_off || is_older(staleness, max_staleness),
        }
    }
}
