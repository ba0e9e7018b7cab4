//! Logs that went back in time, as after a restore from a disk image.
//!
//! A server cannot tell that by itself: its files are consistent. Its leader can, when the server lacks an entry that
//! it has acknowledged. The leader tells it so before it sends the entries again. Until they are back the server stays
//! out of elections, because its vote could elect a leader that lacks a committed entry. A torn tail was never
//! acknowledged, and so bars nobody.
//!
//! If no leader noticed, such an election can happen. A server that has committed the missing entries then holds their
//! last copy. It cannot undo them, and must not apply the new leader's on top. So it leaves Raft and keeps its files.
//!
//! A disk that went back has also forgotten its votes, so that election can even repeat a term. The entries of its two
//! leaders then have equal IDs, and only the votes tell them apart.

use super::Integrity;
use super::messages::{IntegrityRequest, LogReport};
use super::outline::LogPoint;
use super::rebuild::UNKNOWN_CANDIDATE;
use crate::handle::Raft;
use crate::network::PeerError;
use crate::types::{LogId, Vote};
use futures_util::future::join_all;
use muster_model::simulation::if_planted;
use muster_model::{Index, NodeId};
use muster_runtime::Runtime;
use openraft::rt::watch::WatchReceiver as _;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;

impl<R: Runtime> Integrity<R> {
    /// On the leader: tells a follower that it has lost the log up to `last`. After an error the caller must not forget
    /// what the follower had acknowledged, so that the loss is found again.
    pub(crate) async fn report_loss(
        &self,
        follower: NodeId,
        addr: SocketAddr,
        last: LogId<R>,
    ) -> Result<(), PeerError> {
        let last = LogPoint::of::<R>(last);
        match self
            .peers
            .ask((follower, addr), IntegrityRequest::LostEntries(last))
            .await
        {
            // An older release refuses the request, and must catch up all the same.
            Ok(()) | Err(PeerError::Refused(_)) => {}
            Err(error) => return Err(error),
        }

        tracing::warn!(server = %follower, "a follower has lost its log up to {last}, which it had acknowledged: sending it again");
        let mut notes = self.notes();
        let (count, lost) = notes.reverted.entry(follower).or_default();
        *count += 1;
        *lost = last.max(*lost);
        Ok(())
    }

    /// On the leader: changes whenever `follower` is found to have lost entries.
    pub(crate) fn reversions_of(&self, follower: NodeId) -> u64 {
        self.notes()
            .reverted
            .get(&follower)
            .map_or(0, |(count, _)| *count)
    }

    /// Records that this server durably holds the log of `leader` up to `held`.
    pub(crate) fn note_held(
        &self,
        leader: &Vote<R>,
        held: Option<LogId<R>>,
        committed: Option<LogId<R>>,
    ) {
        if self.standing().lost.is_none() {
            return;
        }

        let held = held.map(LogPoint::of::<R>);
        let committed = committed.map(LogPoint::of::<R>);
        let is_current =
            held >= committed && committed.is_some_and(|last| last.term == leader.leader_id.term);
        let is_back =
            |lost: &mut LogPoint| held >= Some(*lost) || (lost.index == Index::MAX && is_current);
        self.change_standing(|standing| {
            standing.lost.take_if(is_back);
        });
    }

    /// Whether this server may ask for votes. One whose state differs may: it can have the only log that wins.
    pub(crate) fn may_campaign(&self) -> bool {
        let standing = self.standing();
        standing.lost.is_none() && standing.contradicted.is_none()
    }

    /// Refuses a vote for a candidate whose log ends at `last`, if this server has lost entries.
    pub(crate) fn check_vote(&self, last: Option<LogId<R>>) -> Result<(), String> {
        let notes = self.notes();
        let Some(lost) = notes.standing.lost else {
            return Ok(());
        };

        // Only a leader can give the entries back. This is the vote that the server would have cast with them.
        if notes.is_deadlocked && last.map(LogPoint::of::<R>) >= Some(lost) {
            return Ok(());
        }
        Err(
            "this server has lost acknowledged entries, and does not vote until it has them again"
                .to_owned(),
        )
    }

    /// Refuses every RPC once a leader has contradicted this server's committed entries.
    pub(crate) fn check_participation(&self) -> Result<(), String> {
        match self.standing().contradicted {
            Some(last) => Err(format!(
                "this server has committed {last}, which the leader lacks: run 'muster doctor'"
            )),
            None => Ok(()),
        }
    }
}

impl<R: Runtime> Raft<R> {
    pub(super) async fn accept_loss(&self, last: LogPoint) -> io::Result<()> {
        if_planted!("forgotten-loss" => return Ok(()));
        // The notice may arrive after the entries.
        let own = self.0.core.data_metrics().borrow_watched().last_log;
        if own.map(LogPoint::of::<R>) >= Some(last) {
            return Ok(());
        }

        self.0
            .integrity
            .change_standing(|standing| standing.lost = standing.lost.max(Some(last)));
        self.0.integrity.save_standing().await
    }

    /// The last entry committed here, if a log with the entries `shown` cannot hold it. openraft does not check that:
    /// it assumes that all logs match up to its commit index.
    pub(crate) fn contradicted_by(
        &self,
        mut shown: impl Iterator<Item = LogId<R>>,
    ) -> Option<LogPoint> {
        let committed = LogPoint::of::<R>(
            self.0
                .core
                .data_metrics()
                .borrow_watched()
                .local_committed?,
        );
        shown
            .any(|id| LogPoint::of::<R>(id).contradicts(committed))
            .then_some(committed)
    }

    /// Stops replicating if this server has entries from another leader of `leader`'s term.
    pub(crate) async fn leave_if_term_repeats(&self, leader: &Vote<R>) -> Result<(), String> {
        let leader = leader.leader_id;
        let is_for_rival = move |own: &Vote<R>| {
            own.leader_id.term == leader.term
                && ![leader.voted_for, UNKNOWN_CANDIDATE].contains(&own.leader_id.voted_for)
        };
        if !is_for_rival(&self.0.core.server_metrics().borrow_watched().vote) {
            return Ok(());
        }

        // Usually this server has only voted for a loser. The metrics may lag, so the core decides.
        let inspected = self.inspect_core(move |state| {
            let last = state.log_ids.last().copied();
            last.filter(|_| is_for_rival(state.vote_ref()))
        });
        let last = inspected.await.map_err(|error| error.to_string())?;

        match last.map(LogPoint::of::<R>) {
            Some(last) if last.term == leader.term => self.leave_raft(last),
            Some(_) | None => Ok(()),
        }
    }

    /// Stops replicating, because `leader` lacks the entry `committed`. The error is the reply to it.
    pub(crate) async fn leave_unless_deposed(
        &self,
        leader: &Vote<R>,
        committed: LogPoint,
    ) -> Result<(), String> {
        // A deposed leader may lack committed entries, and openraft rejects it.
        let own = self.inspect_core(|state| *state.vote_ref()).await;
        if *leader < own.map_err(|error| error.to_string())? {
            return Ok(());
        }

        self.leave_raft(committed)
    }

    fn leave_raft(&self, committed: LogPoint) -> Result<(), String> {
        self.0
            .integrity
            .change_standing(|standing| standing.contradicted = Some(committed));
        self.publish_leader_contact();
        self.0.integrity.check_participation()
    }

    /// Finds out whether the voters that have lost entries keep all others from electing a leader.
    pub(super) async fn look_for_deadlock(&self) {
        let mut is_deadlocked = false;
        if self.0.integrity.standing().lost.is_some() && *self.0.cut_off.borrow() {
            let voters = self.configuration().voter_sets;
            let asked = voters
                .everyone()
                .into_iter()
                .map(|id| self.ask::<LogReport>(id, IntegrityRequest::Report));
            let reports = join_all(asked).await.into_iter().flatten();
            let barred: BTreeSet<_> = reports
                .filter(|report| report.is_end_lost)
                .map(|report| report.id)
                .collect();
            is_deadlocked = !voters.has_majority(|id| !barred.contains(&id));
        }
        self.0.integrity.notes().is_deadlocked = is_deadlocked;
    }
}
