//! Applies a server's [`RecoveryPhase`] to the RPCs that it receives.

use super::pending::{AppliedRecovery, EpochPosition, RecoveryPhase, RecoveryRefusal};
use crate::handle::Raft;
use crate::types::{LogId, Vote};
use crate::wire::VoteRequest;
use muster_model::IncidentKind;
use muster_runtime::Runtime;
use openraft::rt::watch::WatchReceiver as _;

impl EpochPosition {
    pub(crate) fn of<R: Runtime>(vote: &Vote<R>, last: Option<LogId<R>>) -> EpochPosition {
        EpochPosition::of_terms(vote.leader_id.term, term_of::<R>(last))
    }
}

fn term_of<R: Runtime>(entry: Option<LogId<R>>) -> u64 {
    entry.map_or(0, |id| id.committed_leader_id().term)
}

impl<R: Runtime> Raft<R> {
    /// The recovery whose first leader this server was waiting for when it started.
    #[doc(hidden)]
    pub fn applied_recovery(&self) -> Option<&AppliedRecovery> {
        self.0.recovery.as_ref()
    }

    pub(crate) fn screen_leader(&self, leader: &Vote<R>) -> Result<(), String> {
        // Every append passes here, and need not read the metrics.
        if self.0.recovery.is_none() {
            return Ok(());
        }

        let checked = self.recovery_phase().check_leader(leader.leader_id.term);
        if checked.is_err() {
            let leader = self.describe_sender(leader);
            self.report_partial_recovery(format!(
                "this server has applied it, but {leader} leads without it"
            ));
        }
        checked.map_err(|refusal| refusal.to_string())
    }

    pub(crate) fn screen_candidate(&self, request: &VoteRequest<R>) -> Result<(), String> {
        let position = EpochPosition::of::<R>(&request.vote, request.last_log_id);
        let checked = self.recovery_phase().check_candidate(position);
        if checked == Err(RecoveryRefusal::NotApplied) {
            let candidate = self.describe_sender(&request.vote);
            self.report_partial_recovery(format!(
                "{candidate} has applied it, and this server has not"
            ));
        }
        checked.map_err(|refusal| refusal.to_string())
    }

    pub(crate) fn screen_repair(&self) -> Result<(), String> {
        let checked = self.recovery_phase().check_repair();
        checked.map_err(|refusal| refusal.to_string())
    }

    fn recovery_phase(&self) -> RecoveryPhase {
        let last = self.0.core.data_metrics().borrow_watched().last_log;
        RecoveryPhase::new(self.applied_recovery(), term_of::<R>(last))
    }

    fn describe_sender(&self, vote: &Vote<R>) -> String {
        let id = vote.leader_id.voted_for;
        match self.configuration().servers.get(&id) {
            Some(configured) => configured.server.to_string(),
            None => format!("server {id}"),
        }
    }

    fn report_partial_recovery(&self, detail: String) {
        let incidents = &self.0.integrity.incidents;
        incidents.record(IncidentKind::RecoveryIncomplete, detail);
    }
}
