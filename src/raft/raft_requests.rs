//! Handles Raft's RPCs from other servers.

use super::entry_checksum;
use super::handle::Raft;
use super::leadership::RaftRole;
use super::log_disk::DiskSpace;
use super::method;
use super::network::HistoryCall;
use super::snapshot::{IncomingSnapshot, PartOutcome, SnapshotOffer};
use super::types::{LogId, Types, Vote};
use super::wire::{
    self, AppendReply, PartReply, RaftMessage, SnapshotPart, TransferReply, TransferRequest,
    VoteReply, VoteRequest,
};
use bytes::Bytes;
use muster_model::simulation::{TRAP_PAUSE, springs_trap, takes_rare_turn};
use muster_model::{IncidentKind, RaftHistory};
use muster_rpc::Method;
use muster_runtime::panics::ChangeInProgress;
use muster_runtime::{Runtime, is_no_room, sleep, timeout, without_forced_yields};
use openraft::alias::SnapshotOf;
use openraft::raft::AppendEntriesRequest;
use openraft::rt::watch::WatchReceiver as _;
use openraft::storage::Snapshot;

use std::cmp::Ordering;
use std::fmt::Display;
use std::io;
use std::sync::atomic::Ordering as Atomic;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// An append up to this size is accepted as long as there is any disk space.
const FEW_BYTES: usize = 64 * 1024;

/// How long an append waits for this server's disk. It is below the leader's timeout, so that a disk that hangs is not
/// taken for a link that loses entries.
const MAX_DISK_WAIT: Duration = Duration::from_secs(7);

/// The snapshot that is being received, locked.
type SnapshotSlot<R> = OwnedMutexGuard<Option<IncomingSnapshot<R>>>;

/// Formats an error for the caller's log.
fn text(error: impl Display) -> String {
    error.to_string()
}

impl<R: Runtime> Raft<R> {
    /// Handles one of the RPCs in [`method`]. The error is a message for the caller. A snapshot install continues if
    /// the future is dropped.
    pub async fn handle_rpc(&self, method: Method, body: Bytes) -> Result<Bytes, String> {
        // These RPCs change the election timer, the leases and the incoming snapshot.
        let _change = ChangeInProgress;

        let me = self.0.id;
        if self.0.closing.load(Atomic::Acquire) || self.leadership().role == RaftRole::Stopped {
            return Err("this server's log has stopped".to_owned());
        }

        let participation = self.0.replica.step(|replica| replica.check_participation());
        participation.map_err(text)?;

        let HistoryCall {
            history,
            method,
            body,
        } = HistoryCall::open(method, body)?;
        let history = history.as_ref();

        // Appends and chunks are pipelined, so they should reach openraft and the file in the order of their arrival.
        match method {
            method::APPEND => {
                let request = wire::open_append(me, &body).map_err(text)?;
                let appending = self.append(history, request, body.len());
                encode(without_forced_yields(appending).await)
            }
            method::VOTE => {
                let request = wire::open_request(me, "vote", &body).map_err(text)?;
                encode(self.vote(history, request).await)
            }
            method::PRE_VOTE => {
                let request = wire::open_request(me, "pre-vote", &body).map_err(text)?;
                encode(self.pre_vote(history, request).await)
            }
            method::SNAPSHOT => {
                let part = wire::open_request(me, "snapshot", &body).map_err(text)?;
                encode(without_forced_yields(self.take_part(history, part)).await)
            }
            method::TRANSFER => {
                let request = wire::open_request(me, "transfer", &body).map_err(text)?;
                encode(self.follow_transfer(history, request).await)
            }
            method::INTEGRITY => {
                self.screen_repair(history)?;
                self.handle_integrity_rpc(&body).await
            }
            Method(other) => Err(format!("method {other} is not one of Raft's")),
        }
    }

    /// Whether entries of this size must wait: until the next snapshot has freed the log's space or, if it cannot, as
    /// long as they could hold up the purge. A small append, such as a new leader's first entry, is always accepted.
    fn has_no_room_for(&self, bytes: usize) -> bool {
        let is_short =
            || self.space() == DiskSpace::Short && !self.0.stays_short.load(Atomic::Acquire);
        self.0.space.is_exhausted()
            || (bytes > FEW_BYTES && is_short())
            || self.is_too_large_for_disk(bytes as u64)
    }

    async fn append(
        &self,
        history: Option<&RaftHistory>,
        append: AppendEntriesRequest<Types<R>>,
        bytes: usize,
    ) -> Result<AppendReply<R>, String> {
        self.is_of_a_leader(&append.vote)?;
        are_in_a_row::<R>(&append)?;
        if let Some(entry) = append
            .entries
            .iter()
            .find(|entry| !entry_checksum::is_intact::<R>(entry))
        {
            let detail = format!(
                "entry {} from server {} has a wrong checksum",
                entry.log_id.index(),
                append.vote.leader_id.voted_for
            );
            self.0
                .integrity
                .incidents
                .record(IncidentKind::CorruptEntry, &detail);
            return Err(detail);
        }

        let entries = append.entries.iter().map(|entry| entry.log_id);
        let shown = entries
            .chain(append.prev_log_id)
            .chain(append.leader_commit);
        self.screen_leader(history, &append.vote, shown).await?;

        if !append.entries.is_empty() && self.has_no_room_for(bytes) {
            return Err("no space left on the disk that holds this server's log: it takes no entries until there is".to_owned());
        }
        if !append.entries.is_empty() && takes_rare_turn("late-append", 8) {
            sleep::<R>(Duration::from_millis(10)).await;
        }
        if append.entries.is_empty() {
            return self.follow_append(append).await.map_err(text);
        }

        let stored = timeout::<R, _>(MAX_DISK_WAIT, self.follow_append(append)).await;
        let stored = stored.map_err(|_| {
            format!("its disk has not stored the entries within {MAX_DISK_WAIT:?}: check that disk")
        })?;
        stored.map_err(text)
    }

    /// Rejects a vote that no leader would send. Accepting it could make this server leader without an election.
    fn is_of_a_leader(&self, vote: &Vote<R>) -> Result<(), String> {
        match vote.committed && vote.leader_id.voted_for != self.0.id {
            true => Ok(()),
            false => Err(format!(
                "vote {vote} is not that of another server that was elected"
            )),
        }
    }

    async fn vote(
        &self,
        history: Option<&RaftHistory>,
        request: VoteRequest<R>,
    ) -> Result<VoteReply<R>, String> {
        is_of_a_candidate::<R>(&request)?;
        self.screen_candidate(history, &request)?;
        if self.0.election.is_fenced() && !request.leadership_transfer {
            return Err("this server has just started and votes for nobody yet".to_owned());
        }
        let (term, candidate) = (
            request.vote.leader_id.term,
            request.vote.leader_id.voted_for,
        );
        let reply = self.cast_vote(request).await.map_err(text)?;
        self.0.recent_proof.note_vote(reply.vote.leader_id.term);
        self.0.recent_proof.revoke();
        if reply.vote_granted
            && let Some(observer) = &self.0.observer
        {
            observer.voted(term, candidate);
        }
        if reply.vote_granted && springs_trap("before-vote-reply") {
            sleep::<R>(TRAP_PAUSE).await;
        }
        Ok(reply)
    }

    async fn pre_vote(
        &self,
        history: Option<&RaftHistory>,
        request: VoteRequest<R>,
    ) -> Result<VoteReply<R>, String> {
        is_of_a_candidate::<R>(&request)?;
        self.screen_candidate(history, &request)?;
        if self.0.election.is_fenced() {
            return Err("this server has just started and votes for nobody yet".to_owned());
        }

        let reply = self.cast_pre_vote(request).await.map_err(text)?;

        // A refusal that shows the requested term makes the sender campaign in it, which would split the vote.
        let has_voted_in_term = reply.vote.leader_id.term == request.vote.leader_id.term;
        if has_voted_in_term && self.is_voting().await {
            return Err("an election for that term is in progress".to_owned());
        }
        Ok(reply)
    }

    async fn follow_transfer(
        &self,
        history: Option<&RaftHistory>,
        request: TransferRequest<R>,
    ) -> Result<TransferReply<R>, String> {
        self.screen_leader(history, &request.leader, std::iter::empty())
            .await?;
        if request.target == self.0.id {
            self.0.replica.check_campaign(self.0.replica.position())?;
        }

        self.forget_leader().await;

        let response = self
            .0
            .core
            .handle_transfer_leader(request.into_openraft())
            .await;
        response.map(TransferReply::from).map_err(text)
    }

    async fn take_part(
        &self,
        history: Option<&RaftHistory>,
        part: SnapshotPart<R>,
    ) -> Result<PartReply<R>, String> {
        if crc32fast::hash(&part.bytes) != part.sum {
            return Err("the part's checksum is wrong".to_owned());
        }
        self.is_of_a_leader(&part.vote)?;
        is_in_its_log::<R>(&part.vote, part.offer.last)?;
        self.screen_leader(history, &part.vote, part.offer.last.into_iter())
            .await?;

        let newest: Vote<R> = self.0.core.metrics().borrow_watched().vote;
        if part.vote.partial_cmp(&newest).is_none_or(Ordering::is_lt) {
            return Ok(PartReply::Settled(newest));
        }
        self.promise(&part.vote).await;

        let replaced = self.log_replaced_by(&part.vote, part.offer.last);
        let bytes = part.offer.bytes;
        let failed = |error: io::Error| {
            if replaced.is_some() {
                self.note_replacement_error(&error, bytes);
            }
            text(error)
        };
        if let Some(last) = replaced {
            // Spawned, because the caller may give up while it holds the log's writer.
            let keeping = R::spawn(self.clone().keep_files(last));
            keeping.await.map_err(text)?.map_err(failed)?;
        }

        // One snapshot at a time. A retry of its last chunk waits here for the install's result.
        let slot = self.0.incoming.clone().lock_owned().await;
        if self
            .0
            .snapshots
            .current()
            .is_some_and(|(meta, _)| meta.last_log_id >= part.offer.last)
        {
            return self.follow(part.vote).await.map(PartReply::Settled);
        }

        // The slot stays locked until the disk returns, even if the caller gives up.
        let (raft, vote) = (self.clone(), part.vote);
        let storing = R::spawn_blocking(move || raft.store_part(slot, part));
        let (outcome, mut slot) = storing.await.map_err(text)?.map_err(failed)?;
        match outcome {
            PartOutcome::Wants(offset) => Ok(PartReply::Wants(offset)),
            PartOutcome::Whole => {
                let incoming = slot.take().expect("the chunk was just stored");
                // Spawned, because the caller may give up but the install must not stop midway.
                let done = R::spawn(self.clone().install(incoming, vote, slot));
                done.await.map_err(text)?
            }
        }
    }

    /// Writes a chunk to the file of its snapshot. It blocks.
    fn store_part(
        &self,
        mut slot: SnapshotSlot<R>,
        part: SnapshotPart<R>,
    ) -> io::Result<(PartOutcome, SnapshotSlot<R>)> {
        let gathered = slot.take().filter(|incoming| incoming.is(&part.offer));
        let mut incoming = match gathered {
            Some(incoming) => incoming,
            None => self.begin_to_gather(part.offer)?,
        };

        let outcome = incoming.take(part.offset, &part.bytes)?;
        *slot = Some(incoming);
        Ok((outcome, slot))
    }

    fn begin_to_gather(&self, offer: SnapshotOffer<R>) -> io::Result<IncomingSnapshot<R>> {
        let snapshots = &self.0.snapshots;
        let begun = IncomingSnapshot::begin(snapshots.disk(), offer.clone());
        if !begun.as_ref().is_err_and(is_no_room) {
            return begun;
        }
        snapshots.drop_older()?;
        IncomingSnapshot::begin(snapshots.disk(), offer)
    }

    /// Follows the leader of `vote` unless a newer one is known, and returns this server's vote.
    ///
    /// A leader treats the reply to a snapshot as a promise not to vote, like the reply to an append. So this handles
    /// an empty append first.
    async fn follow(&self, vote: Vote<R>) -> Result<Vote<R>, String> {
        let nothing = AppendEntriesRequest {
            vote,
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        match self.follow_append(nothing).await.map_err(text)? {
            AppendReply::Success | AppendReply::PartialSuccess(_) | AppendReply::Conflict => {
                Ok(vote)
            }
            AppendReply::HigherVote(newer) => Ok(newer),
        }
    }

    async fn install(
        self,
        incoming: IncomingSnapshot<R>,
        vote: Vote<R>,
        slot: SnapshotSlot<R>,
    ) -> Result<PartReply<R>, String> {
        let checked = incoming
            .check(self.0.snapshots.disk())
            .await
            .map_err(text)?;
        let (meta, snapshot) = checked.map_err(text)?;
        let snapshot: SnapshotOf<Types<R>, _> = Snapshot { meta, snapshot };
        self.promise(&vote).await;
        let reply = self
            .0
            .core
            .install_full_snapshot(vote, snapshot)
            .await
            .map_err(text)?;
        drop(slot);
        Ok(PartReply::Settled(reply.vote))
    }
}

/// Rejects entries that are not consecutive.
fn are_in_a_row<R: Runtime>(append: &AppendEntriesRequest<Types<R>>) -> Result<(), String> {
    let mut before = append.prev_log_id;
    for entry in &append.entries {
        let (id, next) = (entry.log_id, before.map_or(0, |id| id.index() + 1));
        if id.index() != next || before.is_some_and(|before| id < before) {
            return Err(format!(
                "entry {id} does not follow {}",
                before.map_or_else(|| "nothing".to_owned(), |id| id.to_string())
            ));
        }
        before = Some(id);
    }
    is_in_its_log::<R>(&append.vote, before)
}

/// Rejects a last entry from a later term than the leader's own.
fn is_in_its_log<R: Runtime>(leader: &Vote<R>, last: Option<LogId<R>>) -> Result<(), String> {
    match last {
        Some(id) if id.committed_leader_id().term > leader.leader_id.term => Err(format!(
            "the leader of vote {leader} cannot hold entry {id}"
        )),
        Some(_) | None => Ok(()),
    }
}

/// Rejects a vote request that is already marked as committed.
fn is_of_a_candidate<R: Runtime>(request: &VoteRequest<R>) -> Result<(), String> {
    match request.vote.committed {
        true => Err(format!(
            "vote {} is asked for and claims to have been won",
            request.vote
        )),
        false => Ok(()),
    }
}

fn encode<T: RaftMessage>(reply: Result<T, String>) -> Result<Bytes, String> {
    reply.map(|reply| wire::reply(&reply))
}
