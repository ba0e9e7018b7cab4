//! Holds the [`Election`] machine, and puts appends and vote requests before it.
//!
//! The leader's lease rests on the promise, so ordering matters. An append renews the promise in its *turn*, before
//! openraft sees it. A vote or campaign checks the promise in its turn, and keeps that until openraft has seen the
//! vote. So openraft never sees a vote within the promise that follows an append.

use super::machine::{Election, ElectionAction, ElectionEvent};
use crate::handle::{OpenRaft, Raft};
use crate::integrity::LogPoint;
use crate::replica::ReplicaEvent;
use crate::types::{LogId, Types, Vote};
use crate::upkeep::inspect;
use crate::wire::{self, AppendReply, VoteReply, VoteRequest};
use muster_config::RaftTuning;
use muster_model::simulation::if_planted;
use muster_model::{Machine, NodeId, VoterSets};
use muster_runtime::{Runtime, timeout};
use openraft::ServerState;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::AppendEntriesRequest;
use openraft::rt::watch::WatchReceiver as _;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// How long a heartbeat's reply waits for openraft, whose core task may be waiting for the disk.
const MAX_HEARTBEAT_DELAY: Duration = Duration::from_millis(40);

pub(crate) struct ElectionDriver<R> {
    machine: Mutex<Election>,
    /// It may be held during an `fsync`, for which a leader's heartbeats must not wait.
    pub(super) turn: tokio::sync::Mutex<()>,
    runtime: PhantomData<R>,
}

impl<R: Runtime> ElectionDriver<R> {
    pub(crate) fn new(id: NodeId, tuning: RaftTuning) -> ElectionDriver<R> {
        ElectionDriver {
            machine: Mutex::new(Election::new(id, tuning, R::boot_time(), R::random())),
            turn: tokio::sync::Mutex::default(),
            runtime: PhantomData,
        }
    }

    pub(crate) fn machine(&self) -> MutexGuard<'_, Election> {
        self.machine.lock().expect("no panic while held")
    }

    /// Whether an assertion of the machine has failed. Every further use of it panics.
    pub(crate) fn has_panicked(&self) -> bool {
        self.machine.is_poisoned()
    }

    /// Returns the actions, which the caller must carry out.
    pub(crate) fn feed(&self, event: ElectionEvent) -> Vec<ElectionAction> {
        let mut machine = self.machine();
        machine.handle(R::boot_time(), event);
        std::iter::from_fn(|| machine.poll_output()).collect()
    }

    /// Calls the machine once no vote is in progress.
    pub(super) async fn in_turn<T>(&self, call: impl FnOnce(&mut Election) -> T) -> T {
        let _turn = self.turn.lock().await;
        call(&mut self.machine())
    }

    /// [`feed`](Self::feed), once no vote is in progress.
    pub(super) async fn feed_in_turn(&self, event: ElectionEvent) -> Vec<ElectionAction> {
        let _turn = self.turn.lock().await;
        self.feed(event)
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.machine().is_fenced(R::boot_time())
    }
}

/// The part of openraft's state that an election needs, or a proof of its outcome.
pub(crate) struct Candidacy<R: Runtime> {
    pub vote: Vote<R>,
    pub last_log_id: Option<LogId<R>>,
    /// The last entry that a leader has called committed. This server may lack it.
    pub committed: Option<LogId<R>>,
    pub is_leader: bool,
    pub is_voter: bool,
    pub voters: VoterSets,
    pub addresses: Vec<(NodeId, SocketAddr)>,
}

impl<R: Runtime> Raft<R> {
    /// Promises the leader of `vote` not to vote for another, unless it is deposed. Returns the promise's epoch.
    pub(crate) async fn promise(&self, vote: &Vote<R>) -> Option<u64> {
        assert!(vote.committed, "only a leader gets a promise");
        if *vote < self.current_vote() {
            return None;
        }

        let leader = (vote.leader_id.term, vote.leader_id.voted_for);
        let _turn = self.0.election.turn.lock().await;
        let now = R::boot_time();
        let epoch = self.0.election.machine().promise(now, leader);

        // Zero means that no leader was ever seen.
        let seen_at = now.as_nanos().max(1);
        self.0.leader_seen.store(seen_at, Ordering::Relaxed);

        Some(epoch)
    }

    /// Whether this server leads a quorum, or has just heard from another leader than that of `vote`.
    pub(crate) fn has_leader_other_than(&self, vote: &Vote<R>) -> bool {
        let promised = self.0.election.machine().promised_to(R::boot_time());
        self.hears_quorum() || promised.is_some_and(|(_, id)| id != vote.leader_id.voted_for)
    }

    /// Called before openraft sees something that may change its vote.
    pub(crate) async fn forget_leader(&self) {
        self.0
            .election
            .feed_in_turn(ElectionEvent::VoteMayChange)
            .await;
    }

    /// Whether the last election in which this server voted may still produce a leader.
    pub(crate) async fn is_voting(&self) -> bool {
        self.0
            .election
            .in_turn(|it| it.is_voting(R::boot_time()))
            .await
    }

    /// Passes an append to openraft. A heartbeat does not wait for the disk if everything that its
    /// reply confirms is already durable.
    pub(crate) async fn follow_append(
        &self,
        mut append: AppendEntriesRequest<Types<R>>,
    ) -> Result<AppendReply<R>, RaftError<Types<R>>> {
        let vote = append.vote;
        let last = wire::last_of::<R>(&append).map(LogPoint::of::<R>);
        let is_heartbeat = append.entries.is_empty();
        let committed = append.leader_commit.map(LogPoint::of::<R>);

        let promised = self.promise(&vote).await;
        // openraft takes the commit index even from a request that it rejects. If a quorum has lost those entries, it
        // would apply others in their place.
        if promised.is_none() {
            append.leader_commit = None;
        }

        // A probe for reads asks only whom this server follows.
        if let (Some(epoch), None, None) = (promised, last, committed)
            && self.has_confirmed(epoch, &vote, None).await
        {
            return Ok(AppendReply::Success);
        }

        let mut pending = pin!(self.0.core.append_entries(append));
        let Some(epoch) = promised else {
            // The sender is deposed, which openraft tells it.
            return Ok(pending.await?.into());
        };

        let response = if !is_heartbeat {
            pending.await?
        } else if let Ok(response) = timeout::<R, _>(MAX_HEARTBEAT_DELAY, &mut pending).await {
            response?
        } else if self.has_confirmed(epoch, &vote, last).await {
            return Ok(AppendReply::Success);
        } else {
            pending.await?
        };

        let reply = AppendReply::from(response);
        if reply == AppendReply::Success {
            let held = self.0.election.in_turn(|it| it.confirm(epoch, last)).await;
            assert!(held >= last, "an accepted append is held");

            let now = R::boot_time();
            let term = vote.leader_id.term;
            let held_index = held.map_or(0, |it| it.index);
            let freshness = &self.0.freshness;
            let counted = freshness.counted(now, held_index, self.view().log);
            freshness.note(now, term, counted, committed.map(|it| it.index));

            self.0.replica.feed(ReplicaEvent::Replicated {
                term,
                held,
                committed,
            });
        }

        Ok(reply)
    }

    /// Whether openraft has already accepted the entries up to `last` from the leader of `vote`, and
    /// still follows that leader.
    async fn has_confirmed(&self, epoch: u64, vote: &Vote<R>, last: Option<LogPoint>) -> bool {
        let is_confirmed = self
            .0
            .election
            .in_turn(|it| it.has_confirmed(epoch, last))
            .await;

        // The epoch is not enough: the target of a leadership transfer campaigns inside openraft,
        // without a turn.
        is_confirmed && self.current_vote() == *vote && !self.0.prover.has_left(vote.leader_id.term)
    }

    /// Handles a vote request.
    pub(crate) async fn cast_vote(
        &self,
        request: VoteRequest<R>,
    ) -> Result<VoteReply<R>, RaftError<Types<R>>> {
        assert!(!request.vote.committed, "a candidate has not won yet");

        let election = &self.0.election;
        let _turn = election.turn.lock().await;
        let began = R::boot_time();
        let is_transfer = request.leadership_transfer;
        let hears_quorum = self.hears_quorum();
        if !election
            .machine()
            .may_vote(began, hears_quorum, is_transfer)
        {
            return Ok(VoteReply {
                vote: self.current_vote(),
                vote_granted: false,
                last_log_id: self.0.core.data_metrics().borrow_watched().last_log,
            });
        }

        election.feed(ElectionEvent::VoteMayChange);
        let current = self.inspect_core(|state| *state.vote_ref()).await?;
        let reply = VoteReply::from(self.0.core.vote(request.into_openraft(current)).await?);
        assert!(
            is_transfer || !election.machine().has_promised(began),
            "openraft saw a vote within the promise"
        );

        if reply.vote_granted {
            let random = R::random();
            election.feed(ElectionEvent::Voted { began, random });
        }

        Ok(reply)
    }

    /// Handles a pre-vote request. It changes neither term nor vote.
    pub(crate) async fn cast_pre_vote(
        &self,
        request: VoteRequest<R>,
    ) -> Result<VoteReply<R>, Fatal<Types<R>>> {
        let own = self.candidacy().await?;
        let mut reply = VoteReply {
            vote: own.vote,
            vote_granted: false,
            last_log_id: own.last_log_id,
        };

        let is_up_to_date = request.last_log_id >= own.last_log_id && request.vote >= own.vote;
        if own.is_leader || !is_up_to_date {
            return Ok(reply);
        }

        let candidate = request.vote.leader_id.voted_for;
        let outranks_candidate = request.last_log_id == own.last_log_id && self.0.id < candidate;

        let grant = |it: &mut Election| it.grant_pre_vote(R::boot_time(), outranks_candidate);
        reply.vote_granted = self.0.election.in_turn(grant).await;

        Ok(reply)
    }

    /// The vote in openraft's metrics.
    fn current_vote(&self) -> Vote<R> {
        self.0.core.server_metrics().borrow_watched().vote
    }

    pub(super) async fn candidacy(&self) -> Result<Candidacy<R>, Fatal<Types<R>>> {
        candidacy_of::<R>(&self.0.core).await
    }
}

/// Reads openraft's core state, because its metrics lag while it syncs a vote.
async fn candidacy_of<R: Runtime>(core: &OpenRaft<R>) -> Result<Candidacy<R>, Fatal<Types<R>>> {
    let own_id = *core.node_id();

    inspect::<R, _>(core, move |state| {
        let effective = state.membership_state.effective();
        let committed = state.membership_state.committed();

        // A server whose removal is uncommitted may be the only one that can commit it.
        let mut voter_ids = effective.voter_ids().chain(committed.voter_ids());
        let mut is_voter = voter_ids.any(|id| id == own_id);
        if_planted!("removed-too-soon" => is_voter = effective.voter_ids().any(|id| id == own_id));

        Candidacy {
            vote: *state.vote_ref(),
            last_log_id: state.log_ids.last().copied(),
            committed: state.cluster_committed().copied(),
            is_leader: state.server_state == ServerState::Leader,
            is_voter,
            voters: VoterSets::new(effective.get_joint_config().clone()),
            addresses: effective
                .nodes()
                .map(|(id, server)| (*id, server.addr))
                .collect(),
        }
    })
    .await
}
