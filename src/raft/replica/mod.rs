//! What a replica may do: vote, campaign, serve, and be overwritten. Sans-IO.
//!
//! Raft assumes that a disk never forgets, and that only the log changes the voters. Two parts of this machine track
//! where that has failed, and a replica may do what both allow.
//!
//! **Its log.**
//!
//! ```text
//!            it learns of a lost entry                    a leader of its own history
//!           ───────────────────────────►                  lacks a committed entry
//! Complete                               Barred      any ─────────────────────────────► Contradicted
//!           ◄───────────────────────────
//!              it holds the lost entry
//! ```
//!
//! **Its history.**
//!
//! ```text
//!                 applies peers.json                      hears of a descendant
//!             ┌─────────────────────────── Member ──────────────────────────────┐
//!             ▼                            ▲   ▲                                ▼
//!         Recovering ──────────────────────┘   └────────────────────────── Superseded
//!             │         its log reaches the new epoch                           ▲
//!             └─────────────────────────────────────────────────────────────────┘
//!                 still pending, it follows the leader of another recovery
//! ```
//!
//! | state | votes | campaigns | serves | is overwritten by |
//! |---|---|---|---|---|
//! | complete member | yes | yes | unless its state has diverged | its own history, or a descendant |
//! | barred | for a log with the lost entry | no | the same | the same |
//! | contradicted | no | no | no | nobody |
//! | recovering | for those with the same file | yes | the same | a descendant; if pending, of its former history too |
//! | superseded | for the descendant | no | the same | a descendant |
//!
//! A replica whose state has diverged votes and campaigns, because it may have the only log that wins.
//!
//! # Why a barred replica may vote
//!
//! It casts only votes that it would have cast with its entries: the candidate's log must be as new as the lost point,
//! and openraft compares it with the remaining log. It may have forgotten votes too, so it must vote only in terms
//! above that of the leader that reported the loss. That needs no rule here: a leader finds a loss in a reply, before
//! which openraft has durably voted for it.

#[cfg(test)]
mod laws;
mod refusal;
mod rival_vote;
mod standing;
#[cfg(test)]
mod tests;

pub(crate) use refusal::{ReplicaRefusal, epochs_in};
pub(crate) use rival_vote::RivalVote;
pub(crate) use standing::{ReplicaStanding, load_history, store_history};

use crate::integrity::LogPoint;
use crate::peers_file::epoch_of;
use muster_model::simulation::{if_planted, is_planted};
use muster_model::{Deadline, IncidentKind, Index, Instant, Kinship, Machine, RaftHistory};
use std::collections::VecDeque;
use std::time::Duration;

/// A barred replica reports a deadlock after this long without a leader. Several elections fit into it.
const DEADLOCK_AFTER: Duration = Duration::from_secs(5);
/// A replica that has begun to follow one recovery turns to a rival only after this much silence. By then nothing that
/// the first has sent is still on its way to the log.
const LOYALTY: Duration = Duration::from_secs(10);

/// Where openraft is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LogPosition {
    /// The term of the vote.
    pub term: u64,
    pub last: Option<LogPoint>,
}

impl LogPosition {
    fn log_epoch(self) -> u64 {
        self.last.map_or(0, |last| epoch_of(last.term))
    }

    /// Whether the vote is in an epoch of which the log has no entry.
    pub(crate) fn is_between_epochs(self) -> bool {
        epoch_of(self.term) > self.log_epoch()
    }
}

/// A `peers.json` that this server has applied. It counts until the log reaches the new epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OwnRecovery {
    /// It needs the votes of other servers, and has no write of its own yet.
    Pending,
    /// This server is its only voter, and so is as good as elected.
    Sole,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogStanding {
    Complete,
    /// It has lost acknowledged entries up to this one.
    Barred(LogPoint),
    /// It has the last copy of this entry.
    Contradicted(LogPoint),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HistoryState {
    Member,
    Recovering(OwnRecovery),
    /// By a recovery that has started this epoch.
    Superseded(u64),
}

/// What an RPC asks of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// To follow the leader of this term.
    Leader(u64),
    /// To vote, or to pre-vote, for a server at this position.
    Candidate(LogPosition),
    /// To compare states, or to supply what a damaged server lacks.
    Repair,
}

/// An RPC from another server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerCall<'a> {
    pub kind: CallKind,
    /// `None` from a server that has had no recovery.
    pub history: Option<&'a RaftHistory>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReplicaEvent {
    /// The leader says that this server had acknowledged the log up to `lost`.
    LossReported {
        lost: LogPoint,
        own: LogPosition,
    },
    /// A quorum would elect it. If it lacks `committed`, of which its last leader told it, that quorum has lost the
    /// entry. As their leader it would have them skip the entries up to that index.
    PreVotesWon {
        committed: Option<LogPoint>,
        own: LogPosition,
    },
    /// It durably holds the log of the leader of `term` up to `held`.
    Replicated {
        term: u64,
        held: Option<LogPoint>,
        committed: Option<LogPoint>,
    },
    /// Its state differs from the majority's at this index.
    Diverged(Index),
    QuarantineEnded,
    /// Whether it has heard from a leader lately.
    LeaderContact(bool),
    /// A server of this cluster has, or had, a leader in `history`.
    Witnessed {
        history: RaftHistory,
        own: LogPosition,
    },
    /// A server has refused an RPC of `epoch`, because that history continues to `newest`.
    RefusedAsSuperseded {
        epoch: u64,
        newest: u64,
        own: LogPosition,
    },
    /// It follows a leader of this history, which [`Replica::admit`] has accepted.
    Joined(RaftHistory),
    /// That history is on disk.
    HistorySaved,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReplicaAction {
    /// Writes the standing, and looks at what there is to repair.
    Save,
    OpenIncident(IncidentKind, String),
    CloseIncident(IncidentKind),
}

#[derive(Debug, Default)]
pub(crate) struct Replica {
    standing: ReplicaStanding,
    /// While barred: since when it has had no leader.
    leaderless_since: Option<Instant>,
    is_deadlocked: bool,

    /// The history of its vote. That of its log is the same, or an ancestor.
    history: RaftHistory,
    is_history_unsaved: bool,
    recovery: Option<OwnRecovery>,
    /// Whether another server has named the epoch of that recovery.
    is_recovery_announced: bool,
    /// The newest descendant that it has heard of.
    successor: Option<RaftHistory>,
    /// When it last admitted a leader of a later epoch than its log's.
    followed_at: Option<Instant>,

    actions: VecDeque<ReplicaAction>,
}

impl Replica {
    /// A replica as its files describe it.
    pub(crate) fn new(
        mut standing: ReplicaStanding,
        history: RaftHistory,
        recovery: Option<OwnRecovery>,
        own: LogPosition,
    ) -> Replica {
        assert!(recovery.is_none() || own.is_between_epochs());

        // The entries became durable before the file said so.
        standing.lost.take_if(|lost| own.last >= Some(*lost));

        let mut replica = Replica {
            standing,
            history,
            recovery,
            ..Replica::default()
        };
        replica.report_standing();
        replica
    }

    pub(crate) fn standing(&self) -> ReplicaStanding {
        self.standing
    }

    /// The history that its RPCs name.
    pub(crate) fn history(&self) -> &RaftHistory {
        &self.history
    }

    pub(crate) fn log_state(&self) -> LogStanding {
        match (self.standing.contradicted, self.standing.lost) {
            (Some(entry), _) => LogStanding::Contradicted(entry),
            (None, Some(lost)) => LogStanding::Barred(lost),
            (None, None) => LogStanding::Complete,
        }
    }

    pub(crate) fn history_state(&self, own: LogPosition) -> HistoryState {
        if let Some(successor) = self.successor_of(&self.own_history(own)) {
            return HistoryState::Superseded(successor.epoch());
        }
        if let Some(recovery) = self.open_recovery(own) {
            return HistoryState::Recovering(recovery);
        }

        if own.is_between_epochs() {
            HistoryState::Superseded(epoch_of(own.term))
        } else if self.history.epoch() > own.log_epoch() {
            HistoryState::Superseded(self.history.epoch())
        } else {
            HistoryState::Member
        }
    }

    /// The history to name in gossip, which fences its ancestors.
    ///
    /// A pending recovery must fence nobody. But once another server names its epoch, silence protects nobody.
    pub(crate) fn announced_history(&self, own: LogPosition, knows_leader: bool) -> RaftHistory {
        let is_secret = !knows_leader && !self.is_recovery_announced;
        if is_secret {
            self.written_history(own)
        } else {
            self.own_history(own)
        }
    }

    /// Refuses every RPC once a leader has contradicted this server's committed entries.
    pub(crate) fn check_participation(&self) -> Result<(), ReplicaRefusal> {
        match self.log_state() {
            LogStanding::Contradicted(entry) => Err(ReplicaRefusal::Contradicted(entry)),
            LogStanding::Complete | LogStanding::Barred(_) => Ok(()),
        }
    }

    /// Whether it may go on sending a leader's RPCs.
    pub(crate) fn check_leading(&self, own: LogPosition) -> Result<(), ReplicaRefusal> {
        match self.history_state(own) {
            HistoryState::Superseded(newest) => Err(ReplicaRefusal::Superseded {
                epoch: self.own_history(own).epoch(),
                newest,
            }),
            HistoryState::Member | HistoryState::Recovering(_) => Ok(()),
        }
    }

    /// Whether it may ask for votes, or accept a leadership transfer.
    pub(crate) fn check_campaign(&self, own: LogPosition) -> Result<(), ReplicaRefusal> {
        match self.log_state() {
            LogStanding::Complete => self.check_leading(own),
            // The entries have arrived, but their leader was gone before the reply. Its own vote syncs them.
            LogStanding::Barred(lost) if own.last >= Some(lost) => self.check_leading(own),
            LogStanding::Barred(_) => Err(ReplicaRefusal::CannotLead),
            LogStanding::Contradicted(entry) => Err(ReplicaRefusal::Contradicted(entry)),
        }
    }

    /// Whether it may campaign among the voters that `recovery` has listed.
    ///
    /// Recoveries of one log end with the same entry ID. So a pending server that follows another recovery may get only
    /// the entries after that, and keeps the voters of its own file until it has reached the next configuration.
    pub(crate) fn check_voters(&self, recovery: Option<u32>) -> Result<(), ReplicaRefusal> {
        match (recovery, self.history.last_recovery()) {
            (Some(listed), Some(joined)) if listed != joined => Err(ReplicaRefusal::StaleVoters),
            _ => Ok(()),
        }
    }

    /// Decides whether openraft may see `call`. If the result is a history, the server must first join it, durably.
    pub(crate) fn admit(
        &mut self,
        now: Instant,
        own: LogPosition,
        call: PeerCall<'_>,
    ) -> Result<Option<RaftHistory>, ReplicaRefusal> {
        self.check_participation()?;

        let unknown = RaftHistory::default();
        let named = call.history.filter(|_| !is_planted("one-history"));
        let sender = named.unwrap_or(&unknown);

        match call.kind {
            CallKind::Leader(term) => self.admit_leader(now, own, term, sender.at(epoch_of(term))),
            CallKind::Candidate(candidate) => {
                let theirs = sender.at(epoch_of(candidate.term));
                self.check_candidate(own, candidate, &theirs)?;
                self.check_bar(candidate).map(|()| None)
            }
            CallKind::Repair => self.check_repair(own, named).map(|()| None),
        }
    }

    /// Decides what follows if the leader of `term` lacks `entry`, which this server may have the last copy of.
    ///
    /// `has_rival_leader` says that this server has a working leader in the same term.
    pub(crate) fn contradict(
        &mut self,
        own: LogPosition,
        term: u64,
        entry: LogPoint,
        has_rival_leader: bool,
    ) -> ReplicaRefusal {
        // Only a recovery of its own can have put its log ahead of a later epoch's.
        if epoch_of(term) > own.log_epoch() {
            return self.other_history(self.written_history(own).at(epoch_of(term)));
        }

        // The caller's claim does not outrank a quorum. It leaves itself when it hears from that leader.
        if has_rival_leader && !is_planted("one-history") {
            return ReplicaRefusal::RepeatedTerm;
        }

        self.standing.contradicted = Some(entry);
        self.report_standing();
        ReplicaRefusal::Contradicted(entry)
    }

    fn open_recovery(&self, own: LogPosition) -> Option<OwnRecovery> {
        self.recovery
            .filter(|_| own.log_epoch() < self.history.epoch())
    }

    fn is_pending(&self, own: LogPosition) -> bool {
        self.open_recovery(own) == Some(OwnRecovery::Pending)
    }

    /// The history in which it would lead.
    fn own_history(&self, own: LogPosition) -> RaftHistory {
        match self.open_recovery(own) {
            Some(_) => self.history.clone(),
            None => self.history.at(own.log_epoch()),
        }
    }

    /// The history whose writes it may hold.
    fn written_history(&self, own: LogPosition) -> RaftHistory {
        match self.open_recovery(own) {
            Some(OwnRecovery::Sole) => self.history.clone(),
            Some(OwnRecovery::Pending) | None => self.history.at(own.log_epoch()),
        }
    }

    fn successor_of(&self, history: &RaftHistory) -> Option<&RaftHistory> {
        let successor = self.successor.as_ref();
        successor.filter(|it| it.kinship_to(history) == Kinship::Descendant)
    }

    fn other_history(&self, theirs: RaftHistory) -> ReplicaRefusal {
        ReplicaRefusal::OtherHistory {
            theirs,
            ours: self.history.clone(),
        }
    }

    /// Accepts only this replica's own history and its descendants.
    fn check_history(&self, own: LogPosition, theirs: &RaftHistory) -> Result<(), ReplicaRefusal> {
        // Its term and log outrank those of a quorum that may still be running.
        if self.is_pending(own) && theirs.epoch() < self.history.epoch() {
            return Err(ReplicaRefusal::Pending);
        }

        let written = self.written_history(own);
        if theirs.kinship_to(&written) == Kinship::Rival {
            return Err(self.other_history(theirs.clone()));
        }

        let voted = self
            .history
            .at(self.history.epoch().max(epoch_of(own.term)));
        let newest = self.successor_of(&voted).unwrap_or(&voted);

        // This refusal fences the caller, so an unknown ID must not pass for the caller's.
        let is_same_past = theirs.last_recovery().is_none()
            || theirs.last_recovery() == newest.at(theirs.epoch()).last_recovery();
        if is_same_past && theirs.kinship_to(newest) == Kinship::Ancestor {
            return Err(ReplicaRefusal::Superseded {
                epoch: theirs.epoch(),
                newest: newest.epoch(),
            });
        }

        // Its vote would drag the caller into the epoch of a rival.
        if theirs.epoch() < voted.epoch() {
            return Err(self.other_history(theirs.clone()));
        }
        Ok(())
    }

    fn admit_leader(
        &mut self,
        now: Instant,
        own: LogPosition,
        term: u64,
        theirs: RaftHistory,
    ) -> Result<Option<RaftHistory>, ReplicaRefusal> {
        self.check_history(own, &theirs)?;

        let joined = if theirs.kinship_to(&self.history) == Kinship::Rival {
            let is_loyal = self.followed_at.is_some_and(|at| now.since(at) < LOYALTY);
            if is_loyal || term < own.term {
                return Err(self.other_history(theirs));
            }
            theirs.completed_by(&self.written_history(own))
        } else {
            theirs.completed_by(&self.history)
        };

        if joined != self.history || self.is_history_unsaved {
            return Ok(Some(joined));
        }
        if joined.epoch() > own.log_epoch() {
            self.followed_at = Some(now);
        }
        Ok(None)
    }

    fn check_candidate(
        &self,
        own: LogPosition,
        candidate: LogPosition,
        theirs: &RaftHistory,
    ) -> Result<(), ReplicaRefusal> {
        let is_first_election = candidate.is_between_epochs() && theirs.epoch() > own.log_epoch();
        if !is_first_election {
            return self.check_history(own, theirs);
        }

        let files = theirs.last_recovery().zip(self.history.last_recovery());
        if !self.is_pending(own) || files.is_some_and(|(theirs, ours)| theirs != ours) {
            return Err(ReplicaRefusal::NotApplied);
        }

        // A survivor may have missed an earlier recovery. Then the others win.
        let former = theirs.at(candidate.log_epoch());
        match former.kinship_to(&self.written_history(own)) {
            Kinship::Rival => Err(self.other_history(theirs.clone())),
            _ if theirs.epoch() < self.history.epoch() => Err(ReplicaRefusal::Pending),
            _ => Ok(()),
        }
    }

    fn check_bar(&self, candidate: LogPosition) -> Result<(), ReplicaRefusal> {
        let LogStanding::Barred(lost) = self.log_state() else {
            return Ok(());
        };
        if_planted!("absolute-bar" => return Err(ReplicaRefusal::Barred));

        if candidate.last >= Some(lost) {
            Ok(())
        } else {
            Err(ReplicaRefusal::Barred)
        }
    }

    fn check_repair(
        &self,
        own: LogPosition,
        theirs: Option<&RaftHistory>,
    ) -> Result<(), ReplicaRefusal> {
        // A damaged server would take a pending server's log and term for the newest of its own cluster.
        if self.is_pending(own) {
            return Err(ReplicaRefusal::Pending);
        }

        // Rivals have different entries with equal IDs.
        let ours = self.history.at(epoch_of(own.term));
        match theirs {
            Some(theirs) if theirs.kinship_to(&ours) != Kinship::Same => {
                Err(self.other_history(theirs.clone()))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn witness(&mut self, history: RaftHistory, own: LogPosition) {
        let ours = self.own_history(own);
        match history.kinship_to(&ours) {
            Kinship::Descendant => {
                let known = self.successor_of(&ours).map_or(0, RaftHistory::epoch);
                if history.epoch() > known {
                    self.successor = Some(history);
                }
            }
            Kinship::Same => self.is_recovery_announced = true,
            Kinship::Ancestor | Kinship::Rival => {}
        }
    }

    fn accept_refusal(&mut self, epoch: u64, newest: u64, own: LogPosition) {
        // It has joined another recovery since that RPC. `newest` may continue a rival of that one, and the refusal
        // has no IDs to tell.
        let is_outdated = epoch < self.history.epoch() && self.open_recovery(own).is_none();
        if !is_outdated {
            self.witness(self.history.at(newest), own);
        }
    }

    fn join(&mut self, now: Instant, history: RaftHistory) {
        assert!(
            history.epoch() >= self.history.epoch(),
            "a vote never goes back"
        );

        if history.kinship_to(&self.history) != Kinship::Same {
            // A survivor that had missed an earlier recovery stays one.
            let is_same_file = history.last_recovery() == self.history.last_recovery();
            self.recovery = self.recovery.filter(|_| is_same_file);
            self.successor = None;
        }

        self.history = history;
        self.is_history_unsaved = true;
        self.followed_at = Some(now);
    }

    fn accept_loss(&mut self, lost: LogPoint, own: LogPosition) {
        if_planted!("forgotten-loss" => return);
        // The report may arrive after the entries.
        if own.last >= Some(lost) {
            return;
        }

        self.standing.lost = self.standing.lost.max(Some(lost));
        self.report_standing();
    }

    fn note_held(&mut self, term: u64, held: Option<LogPoint>, committed: Option<LogPoint>) {
        let Some(lost) = self.standing.lost else {
            return;
        };

        let is_current = held >= committed && committed.is_some_and(|last| last.term == term);
        if held >= Some(lost) || (lost.index == Index::MAX && is_current) {
            self.standing.lost = None;
            self.report_standing();
        }
        self.end_deadlock();
    }

    fn end_deadlock(&mut self) {
        self.leaderless_since = None;
        if std::mem::take(&mut self.is_deadlocked) {
            let closed = ReplicaAction::CloseIncident(IncidentKind::ElectionBlocked);
            self.actions.push_back(closed);
        }
    }

    fn report_standing(&mut self) {
        let ReplicaStanding {
            lost,
            contradicted,
            diverged,
        } = self.standing;
        let contradicted = contradicted.map(|last| format!("the last of them is {last}"));
        let diverged = diverged.map(|index| format!("the hashes at index {index} differ"));

        for (kind, detail) in [
            (IncidentKind::LogReverted, lost.map(describe_loss)),
            (IncidentKind::LogContradicted, contradicted),
            (IncidentKind::StateDiverged, diverged),
        ] {
            self.actions.push_back(match detail {
                Some(detail) => ReplicaAction::OpenIncident(kind, detail),
                None => ReplicaAction::CloseIncident(kind),
            });
        }
        self.actions.push_back(ReplicaAction::Save);
    }
}

fn describe_loss(last: LogPoint) -> String {
    match last.index {
        Index::MAX => format!(
            "raft/{} is damaged, so it is not known which",
            standing::FILE
        ),
        _ => format!("those up to {last}"),
    }
}

impl Machine for Replica {
    type Input = ReplicaEvent;
    type Output = ReplicaAction;

    fn handle(&mut self, now: Instant, event: ReplicaEvent) {
        assert!(self.actions.is_empty(), "the last actions were not drained");

        match event {
            ReplicaEvent::LossReported { lost, own } => self.accept_loss(lost, own),
            ReplicaEvent::PreVotesWon { committed, own } => {
                if let Some(committed) = committed {
                    self.accept_loss(committed, own);
                }
            }
            ReplicaEvent::Replicated {
                term,
                held,
                committed,
            } => self.note_held(term, held, committed),
            ReplicaEvent::Diverged(index) => {
                self.standing.diverged = Some(index);
                self.report_standing();
            }
            ReplicaEvent::QuarantineEnded => {
                self.standing.diverged = None;
                self.report_standing();
            }
            ReplicaEvent::LeaderContact(false) if self.standing.lost.is_some() => {
                self.leaderless_since.get_or_insert(now);
            }
            ReplicaEvent::LeaderContact(_) => self.end_deadlock(),
            ReplicaEvent::Witnessed { history, own } => self.witness(history, own),
            ReplicaEvent::RefusedAsSuperseded { epoch, newest, own } => {
                self.accept_refusal(epoch, newest, own)
            }
            ReplicaEvent::Joined(history) => self.join(now, history),
            ReplicaEvent::HistorySaved => self.is_history_unsaved = false,
        }
        self.check_invariants();
    }

    fn handle_timeout(&mut self, now: Instant) {
        if self.poll_timeout().is_none_or(|due| now < due.at) {
            return;
        }

        let lost = self.standing.lost.expect("only a barred replica waits");
        self.is_deadlocked = true;
        self.actions.push_back(ReplicaAction::OpenIncident(
            IncidentKind::ElectionBlocked,
            describe_loss(lost),
        ));
    }

    fn poll_output(&mut self) -> Option<ReplicaAction> {
        self.actions.pop_front()
    }

    fn poll_timeout(&self) -> Option<Deadline> {
        let since = self.leaderless_since.filter(|_| !self.is_deadlocked)?;
        Some(Deadline {
            at: since + DEADLOCK_AFTER,
            reason: "deadlock",
        })
    }

    fn check_invariants(&self) {
        assert!(self.leaderless_since.is_none() || self.standing.lost.is_some());
        assert!(!self.is_deadlocked || self.leaderless_since.is_some());
        assert!(self.recovery.is_none() || self.history.epoch() > 0);
        assert!(self.successor.as_ref().is_none_or(|it| it.epoch() > 0));
    }
}
