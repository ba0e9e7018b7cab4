//! openraft's network layer.

mod append;
mod batch;
mod heartbeat;
mod history;
mod matching;
mod probe;
mod rpc;
mod snapshot;
mod window;

pub(crate) use history::{HistoryCall, HistoryPeers, HistorySource};
pub(crate) use probe::LeadershipProbe;
pub use rpc::{AddressBook, RpcPeers};

use super::active_format::ActiveFormat;
use super::contacts::Contacts;
use super::integrity::{Integrity, UNKNOWN_CANDIDATE};
use super::leadership::Leadership;
use super::recent_proof::RecentProof;
use super::snapshot::SnapshotFile;
use super::types::{LogId, Server, Types, Vote};
use super::wire::{self, RaftMessage, TransferReply, TransferRequest, VoteReply, VoteRequest};
use super::{config, method};
use append::{AppendReplies, Appending};
use batch::BatchSize;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use matching::Matching;
use muster_model::{Instant, NodeId};
use muster_rpc::Method;
use muster_runtime::{Runtime, watch};
use openraft::OptionalSend;
use openraft::alias::{SnapshotOf, VoteOf, WatchReceiverOf};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::metrics::RaftDataMetrics;
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteResponse,
};

use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// Why an RPC to a server failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The request was not delivered.
    #[error("{0}")]
    Unreachable(String),
    /// There was no reply, and the request may have been delivered.
    #[error("{0}")]
    Silent(String),
    /// The server rejected it with this message.
    #[error("{0}")]
    Refused(String),
}

/// The transport to other servers. An agent uses [`muster_rpc::RpcPool`].
pub trait PeerCalls: Clone + Send + Sync + 'static {
    /// Sends an RPC to the server `to`, whose address in the Raft configuration is `known`, and waits for the reply
    /// until the timeout.
    fn call(
        &self,
        to: NodeId,
        known: SocketAddr,
        method: Method,
        body: Bytes,
        time_limit: Duration,
    ) -> impl Future<Output = Result<Bytes, PeerError>> + Send;

    /// [`call`](PeerCalls::call) for a pipeline: such RPCs should arrive in the order in which they were first polled.
    /// Another order only costs time. Default: `call`.
    fn call_in_order(
        &self,
        to: NodeId,
        known: SocketAddr,
        method: Method,
        body: Bytes,
        time_limit: Duration,
    ) -> impl Future<Output = Result<Bytes, PeerError>> + Send {
        self.call(to, known, method, body, time_limit)
    }

    /// A transport for heartbeats and votes, which never queue behind entries or snapshots. Default: the same
    /// transport.
    fn urgent(&self) -> Self {
        self.clone()
    }

    /// Opens a connection that will soon be needed. Default: nothing.
    fn connect(&self, _id: NodeId, _known: SocketAddr) {}

    /// When a server last acknowledged a chunk of a large RPC, by [`Runtime::now`]. Default: never.
    fn chunk_acknowledged(&self, _id: NodeId, _known: SocketAddr) -> Option<Instant> {
        None
    }

    /// Whether a connected server has reported that it cannot forward requests to a leader. Default: never.
    fn is_cut_off(&self, _id: NodeId, _known: SocketAddr) -> bool {
        false
    }

    /// Whether this follower's leader has reported that it is cut off from a quorum. Default: never.
    fn is_leader_cut_off(&self, _id: NodeId, _known: SocketAddr) -> bool {
        false
    }
}

/// openraft's network factory.
pub(super) struct PeerNetwork<R: Runtime, P>(pub(super) Arc<SharedByPeers<R, P>>);

/// State shared by the clients of all servers.
pub(super) struct SharedByPeers<R: Runtime, P> {
    /// For entries and snapshots.
    pub(super) bulk: P,
    /// See [`PeerCalls::urgent`].
    pub(super) urgent: P,
    /// Holds this server's snapshots.
    pub(super) disk: R::Disk,
    pub(super) recent_proof: Arc<RecentProof>,
    pub(super) contacts: Arc<Contacts>,
    pub(super) leadership: watch::Receiver<Leadership>,
    /// Set once openraft runs.
    pub(super) metrics: OnceLock<WatchReceiverOf<Types<R>, RaftDataMetrics<Types<R>>>>,
    pub(super) heartbeat_interval: Duration,
    pub(super) format: ActiveFormat,
    pub(super) integrity: Arc<Integrity<R>>,
    /// Keyed by the term of this server's last campaign and the voter. See [`matching::shared_entry`].
    pub(super) shared_entries: Mutex<BTreeMap<(u64, NodeId), LogId<R>>>,
}

impl<R: Runtime, P: PeerCalls> RaftNetworkFactory<Types<R>> for PeerNetwork<R, P> {
    type Network = Peer<R, P>;

    async fn new_client(&mut self, target: NodeId, server: &Server) -> Peer<R, P> {
        Peer::new(self.0.clone(), target, server.addr)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, server: &Server) -> Peer<R, P> {
        Peer {
            is_for_heartbeats: true,
            ..self.new_client(target, server).await
        }
    }
}

/// The client for one server.
#[derive(Clone)]
pub(super) struct Peer<R: Runtime, P> {
    id: NodeId,
    addr: SocketAddr,
    shared: Arc<SharedByPeers<R, P>>,
    batch: Arc<BatchSize>,
    matching: Arc<Mutex<Matching<R>>>,
    is_for_heartbeats: bool,
}

/// An append or a snapshot chunk whose RPC has ended.
struct SentBatch {
    response: Result<Bytes, PeerError>,
    /// Its bytes, and those that were in flight before it.
    carried: usize,
    took: Duration,
}

impl<R: Runtime, P: PeerCalls> Peer<R, P> {
    fn new(shared: Arc<SharedByPeers<R, P>>, id: NodeId, addr: SocketAddr) -> Peer<R, P> {
        Peer {
            id,
            addr,
            shared,
            batch: Arc::default(),
            matching: Arc::default(),
            is_for_heartbeats: false,
        }
    }

    /// Sends an RPC when the future is first polled, and decodes its reply.
    fn call<A: RaftMessage>(
        &self,
        transport: &P,
        method: Method,
        body: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<A, RPCError<Types<R>>>> + Send + use<A, R, P> {
        let transport = transport.clone();
        let id = self.id;
        let addr = self.addr;

        async move {
            let response = transport.call(id, addr, method, body, timeout).await;
            decode_reply(response)
        }
    }

    /// Sends entries or a snapshot chunk when the future is first polled, behind `ahead` bytes of earlier ones.
    fn send_batch(
        &self,
        method: Method,
        body: Bytes,
        ahead: usize,
        extra_time: Duration,
    ) -> impl Future<Output = SentBatch> + Send + use<R, P> {
        let shared = self.shared.clone();
        let (id, addr) = (self.id, self.addr);
        let carried = ahead + body.len();
        let timeout = batch::timeout_for(carried) + extra_time;

        async move {
            let sent = R::now();
            let _in_transit = shared.contacts.send(body.len());
            let calling = shared.bulk.call_in_order(id, addr, method, body, timeout);

            SentBatch {
                response: calling.await,
                carried,
                took: R::now().since(sent),
            }
        }
    }

    /// Decodes a batch's reply, and adapts the batch size to it. The caller stops at the first error: the batches
    /// behind it share its fate, and must not count as further losses.
    fn settle_batch<A: RaftMessage>(
        &self,
        batch: SentBatch,
        has_data: bool,
    ) -> Result<A, RPCError<Types<R>>> {
        let contacts = &self.shared.contacts;
        match &batch.response {
            Err(PeerError::Silent(_)) => contacts.lost_batch(self.id, R::boot_time()),
            Err(PeerError::Unreachable(_)) => contacts.unsent_batch(self.id, R::boot_time()),
            Err(PeerError::Refused(_)) => contacts.answered_batch(self.id, true),
            // A follower that cannot store anything still accepts an empty append.
            Ok(_) if has_data => contacts.answered_batch(self.id, false),
            Ok(_) => {}
        }

        let reply = decode_reply(batch.response);
        match &reply {
            Ok(_) => self.batch.succeeded(batch.carried, batch.took),
            Err(_) => self.batch.failed(),
        }
        reply
    }

    /// Sends a small request that must not queue behind entries.
    async fn call_urgently<T, A>(
        &self,
        method: Method,
        request: &T,
        timeout: Duration,
    ) -> Result<A, RPCError<Types<R>>>
    where
        T: RaftMessage + Sync,
        A: RaftMessage,
    {
        let body = wire::request(self.id, request);
        self.call(&self.shared.urgent, method, body, timeout).await
    }

    /// Tells the follower that it has lost acknowledged entries up to `last`. Boxed, because it is rare.
    async fn report_loss(&self, last: LogId<R>) -> Result<(), RPCError<Types<R>>> {
        Box::pin(self.shared.integrity.report_loss(self.id, self.addr, last))
            .await
            .map_err(rpc_error)
    }

    /// Notes whether entries or a snapshot of `term` have reached the follower.
    fn note_outcome(&self, term: u64, outcome: Result<(), &dyn Display>) {
        let now = R::boot_time();
        let mut contacts = self.shared.contacts.of(term, now);
        match outcome {
            Ok(()) => contacts.delivered(self.id),
            Err(error) => _ = contacts.catch_ups.failed(self.id, now, error),
        }
    }

    /// Called before `append` is sent. A follower may show what it commits at once, so the leader's
    /// own reads must wait for that index from now on.
    fn announce_commit_index(&self, append: &AppendEntriesRequest<Types<R>>) {
        let committed = append.leader_commit.map(|id| id.index());
        self.shared.recent_proof.announce(committed);
    }
}

/// The vote in a reply to a request with the vote `ours`, unless it is for a later campaign of this server.
///
/// A disk that went back has forgotten that campaign. openraft would adopt its vote as its own, and then lead in a term
/// that is over.
fn disowned<R: Runtime>(theirs: Vote<R>, ours: &Vote<R>) -> Vote<R> {
    let (ours, claim) = (ours.leader_id, theirs.leader_id);
    if claim.term > ours.term && claim.voted_for == ours.voted_for {
        return Vote::<R>::new(claim.term, UNKNOWN_CANDIDATE);
    }
    theirs
}

fn decode_reply<R: Runtime, A: RaftMessage>(
    response: Result<Bytes, PeerError>,
) -> Result<A, RPCError<Types<R>>> {
    let body = response.map_err(rpc_error)?;
    wire::open_reply("raft reply", &body).map_err(|error| Unreachable::new(&error).into())
}

/// openraft backs off from an unreachable server, and retries a timeout at once, a few times.
fn rpc_error<R: Runtime>(error: PeerError) -> RPCError<Types<R>> {
    match error {
        PeerError::Unreachable(_) | PeerError::Refused(_) => Unreachable::new(&error).into(),
        PeerError::Silent(_) => NetworkError::new(&error).into(),
    }
}

impl<R: Runtime, P: PeerCalls> RaftNetworkV2<Types<R>> for Peer<R, P> {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        append: AppendEntriesRequest<Types<R>>,
        _option: RPCOption,
    ) -> append::Appended<R> {
        let input = futures_util::stream::iter([append]);
        let mut replies = pin!(append::stream(self, input));
        replies.next().await.expect("a first append has a reply")
    }

    fn stream_append<'s, S>(&'s mut self, input: S, _option: RPCOption) -> Appending<'s, R>
    where
        S: Stream<Item = AppendEntriesRequest<Types<R>>> + OptionalSend + Unpin + 'static,
    {
        let peer = &*self;
        let replies: AppendReplies<'s, R> = if peer.is_for_heartbeats {
            Box::pin(input.then(move |request| peer.heartbeat(request)))
        } else {
            Box::pin(append::stream(peer, input))
        };

        Box::pin(async move { Ok(replies) })
    }

    async fn vote(
        &mut self,
        request: openraft::raft::VoteRequest<Types<R>>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types<R>>, RPCError<Types<R>>> {
        let request = VoteRequest::from(request);
        let term = request.vote.leader_id.term;
        self.shared.recent_proof.note_vote(term);

        let mut reply: VoteReply<R> = self
            .call_urgently(method::VOTE, &request, config::VOTE_TIMEOUT)
            .await?;

        reply.vote = disowned::<R>(reply.vote, &request.vote);

        let mut shared = self
            .shared
            .shared_entries
            .lock()
            .expect("no panic while held");
        shared.retain(|(campaign, _), _| *campaign >= term);
        if let Some(entry) = matching::shared_entry(&request, &reply) {
            shared.insert((term, self.id), entry);
        }

        Ok(reply.into_openraft())
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types<R>>,
        snapshot: SnapshotOf<Types<R>, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types<R>>, StreamingError<Types<R>>> {
        let cancel = pin!(cancel);
        let sent = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot) => sent,
        };

        match &sent {
            Ok(_) => self.note_outcome(vote.leader_id.term, Ok(())),
            Err(error) => self.note_outcome(vote.leader_id.term, Err(error)),
        }
        sent
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types<R>>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types<R>>, RPCError<Types<R>>> {
        // Revoked here, because openraft also transfers leadership by itself when its leader loses its vote.
        self.shared.recent_proof.revoke();

        let request = TransferRequest::from(request);
        let reply: TransferReply<R> = self
            .call_urgently(method::TRANSFER, &request, config::HEARTBEAT_TIMEOUT)
            .await?;
        Ok(reply.into_openraft())
    }
}
