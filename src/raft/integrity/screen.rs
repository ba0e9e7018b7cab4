//! Puts the RPCs that a server receives before its [`Replica`](crate::replica::Replica) machine.

use super::outline::LogPoint;
use super::rebuild::UNKNOWN_CANDIDATE;
use crate::handle::Raft;
use crate::replica::{CallKind, LogPosition, PeerCall, ReplicaEvent, ReplicaRefusal, RivalVote};
use crate::types::{LogId, Vote};
use crate::wire::VoteRequest;
use muster_model::{IncidentKind, Kinship, Machine, RaftHistory};
use muster_runtime::Runtime;
use openraft::rt::watch::WatchReceiver as _;

impl LogPosition {
    pub(crate) fn of<R: Runtime>(vote: &Vote<R>, last: Option<LogId<R>>) -> LogPosition {
        LogPosition {
            term: vote.leader_id.term,
            last: last.map(LogPoint::of::<R>),
        }
    }
}

impl<R: Runtime> Raft<R> {
    /// The history that this server names in gossip.
    pub fn history(&self) -> RaftHistory {
        let own = self.0.replica.position();
        let knows_leader = self.leadership().leader.is_some();
        self.0
            .replica
            .step(|replica| replica.announced_history(own, knows_leader))
    }

    /// Notes the history that another server of this cluster names in gossip. Returns whether it is a rival.
    pub fn witness(&self, history: RaftHistory) -> bool {
        let is_rival = history.kinship_to(&self.history()) == Kinship::Rival;
        self.0.replica.witness(history);
        is_rival
    }

    /// Decides whether openraft may see a leader's RPC, which shows that its log has the entries `shown`.
    pub(crate) async fn screen_leader(
        &self,
        history: Option<&RaftHistory>,
        leader: &Vote<R>,
        shown: impl Iterator<Item = LogId<R>>,
    ) -> Result<(), String> {
        let call = PeerCall {
            kind: CallKind::Leader(leader.leader_id.term),
            history,
        };
        let refuse = |refusal| self.refuse(leader, call.kind, refusal);
        let replica = &self.0.replica;
        let to_join = replica.admit(replica.position(), call).map_err(refuse)?;

        if let Some(committed) = self.contradicted_by(shown) {
            self.check_contradiction(leader, committed).await?;
        }
        self.check_repeated_term(leader).await?;

        if to_join.is_some() {
            // Spawned, because the caller may give up while the file is written.
            let joining = R::spawn(self.clone().join_history(history.cloned(), *leader));
            joining.await.map_err(|error| error.to_string())??;
        }
        Ok(())
    }

    pub(crate) fn screen_candidate(
        &self,
        history: Option<&RaftHistory>,
        request: &VoteRequest<R>,
    ) -> Result<(), String> {
        let kind = CallKind::Candidate(LogPosition::of::<R>(&request.vote, request.last_log_id));
        let replica = &self.0.replica;

        let admitted = replica.admit(replica.position(), PeerCall { kind, history });
        admitted
            .map(drop)
            .map_err(|refusal| self.refuse(&request.vote, kind, refusal))
    }

    pub(crate) fn screen_repair(&self, history: Option<&RaftHistory>) -> Result<(), String> {
        let kind = CallKind::Repair;
        let replica = &self.0.replica;

        let admitted = replica.admit(replica.position(), PeerCall { kind, history });
        admitted.map(drop).map_err(|refusal| refusal.to_string())
    }

    async fn join_history(
        self,
        history: Option<RaftHistory>,
        leader: Vote<R>,
    ) -> Result<(), String> {
        // The log must not reach another history's epoch meanwhile, so this waits for a snapshot that is being
        // installed, and for openraft's queue.
        let _incoming = self.0.incoming.lock().await;
        let (_, own) = self.inspect_position().await?;

        let kind = CallKind::Leader(leader.leader_id.term);
        let call = PeerCall {
            kind,
            history: history.as_ref(),
        };
        let is_joined = self.0.replica.step(|replica| {
            let Some(joined) = replica.admit(R::now(), own, call)? else {
                return Ok(true);
            };
            replica.handle(R::now(), ReplicaEvent::Joined(joined));
            Ok(false)
        });
        if is_joined.map_err(|refusal| self.refuse(&leader, kind, refusal))? {
            return Ok(());
        }

        let saved = self.0.replica.save_history().await;
        saved.map_err(|error| format!("cannot write raft/history: {error}"))
    }

    /// An entry that is known to be committed, if a log with the entries `shown` cannot hold it. openraft does not
    /// check that: it assumes that all logs match up to its commit index, even if this server lags behind that.
    pub(crate) fn contradicted_by(
        &self,
        mut shown: impl Iterator<Item = LogId<R>>,
    ) -> Option<LogPoint> {
        let committed = {
            let metrics = self.0.core.data_metrics();
            let metrics = metrics.borrow_watched();
            [metrics.local_committed, metrics.cluster_committed]
        };

        shown.find_map(|id| {
            let mut committed = committed.into_iter().flatten().map(LogPoint::of::<R>);
            committed.find(|entry| LogPoint::of::<R>(id).contradicts(*entry))
        })
    }

    async fn check_contradiction(&self, leader: &Vote<R>, entry: LogPoint) -> Result<(), String> {
        // A deposed leader may lack committed entries, and openraft rejects it.
        let (vote, own) = self.inspect_position().await?;
        if *leader < vote {
            return Ok(());
        }

        Err(self.contradict(leader, own, entry))
    }

    /// A disk that went back has forgotten its votes, so an election can repeat a term. The entries of its two leaders
    /// then have equal IDs, and only the votes tell them apart.
    async fn check_repeated_term(&self, leader: &Vote<R>) -> Result<(), String> {
        let claim = leader.leader_id;
        let is_for_rival = |own: &Vote<R>| {
            own.leader_id.term == claim.term
                && ![claim.voted_for, UNKNOWN_CANDIDATE].contains(&own.leader_id.voted_for)
        };
        if !is_for_rival(&self.0.core.server_metrics().borrow_watched().vote) {
            return Ok(());
        }

        // Usually this server has only voted for a loser. The metrics may lag, so the core decides.
        let (vote, own) = self.inspect_position().await?;
        if !is_for_rival(&vote) {
            return Ok(());
        }

        let has_rival_leader = self.has_leader_other_than(leader);
        match RivalVote::decide(own, vote.committed, has_rival_leader) {
            RivalVote::Admit => Ok(()),
            RivalVote::Contradict(last) => Err(self.contradict(leader, own, last)),
            RivalVote::Refuse => {
                let refusal = ReplicaRefusal::RepeatedTerm;
                Err(self.refuse(leader, CallKind::Leader(claim.term), refusal))
            }
            RivalVote::EndTerm => self.end_term(claim.term).await,
        }
    }

    /// openraft would reject the term's second leader forever, with a vote that does not depose it either. A vote for
    /// nobody in the next term does.
    async fn end_term(&self, term: u64) -> Result<(), String> {
        tracing::warn!(
            term,
            "a term has had two leaders, so a disk went back in time: starting an election"
        );
        let last = self.inspect_core(|state| state.log_ids.last().copied());
        let last = last.await.map_err(|error| error.to_string())?;
        let request = VoteRequest::<R>::new(Vote::<R>::new(term + 1, UNKNOWN_CANDIDATE), last);

        // Spawned, because the caller may give up while the vote is synced.
        let raft = self.clone();
        let voting = R::spawn(async move { raft.cast_vote(request).await });
        let voted = voting.await.map_err(|error| error.to_string())?;
        voted.map(drop).map_err(|error| error.to_string())
    }

    fn contradict(&self, leader: &Vote<R>, own: LogPosition, entry: LogPoint) -> String {
        let term = leader.leader_id.term;
        let has_rival_leader = own.term == term && self.has_leader_other_than(leader);
        let refusal = self
            .0
            .replica
            .step(|replica| replica.contradict(own, term, entry, has_rival_leader));

        self.publish_leader_contact();
        self.refuse(leader, CallKind::Leader(term), refusal)
    }

    async fn inspect_position(&self) -> Result<(Vote<R>, LogPosition), String> {
        let inspected = self.inspect_core(|state| {
            let vote = *state.vote_ref();
            (
                vote,
                LogPosition::of::<R>(&vote, state.log_ids.last().copied()),
            )
        });
        inspected.await.map_err(|error| error.to_string())
    }

    /// Reports a refusal that an operator should know of, and returns its text.
    fn refuse(&self, sender: &Vote<R>, call: CallKind, refusal: ReplicaRefusal) -> String {
        let id = sender.leader_id.voted_for;
        let sender = match self.configuration().servers.get(&id) {
            Some(configured) => configured.server.to_string(),
            None => format!("server {id}"),
        };

        let incident = match (&refusal, call) {
            (ReplicaRefusal::Pending, CallKind::Leader(_)) => Some((
                IncidentKind::RecoveryIncomplete,
                format!("this server has applied it, but {sender} leads without it"),
            )),
            (ReplicaRefusal::NotApplied, _) => Some((
                IncidentKind::RecoveryIncomplete,
                format!("{sender} has applied it, and this server has not"),
            )),
            (ReplicaRefusal::Superseded { .. }, _) => Some((
                IncidentKind::MissedRecovery,
                format!("refused {sender}: {refusal}"),
            )),
            (ReplicaRefusal::OtherHistory { .. } | ReplicaRefusal::RepeatedTerm, _) => Some((
                IncidentKind::RivalHistory,
                format!("refused {sender}: {refusal}"),
            )),
            _ => None,
        };

        if let Some((kind, detail)) = incident {
            self.0.integrity.incidents.record(kind, detail);
        }
        refusal.to_string()
    }
}
