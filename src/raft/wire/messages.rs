//! Raft's requests and replies, and their conversions to and from openraft's.
//!
//! The order of fields and variants is the protocol between releases.

use super::layout::{self, EntryLayout, InvalidMembership};
use crate::snapshot::SnapshotOffer;
use crate::types::{LogId, Types, Vote};
use muster_model::NodeId;
use muster_runtime::Runtime;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The body of an RPC. Only the types of this file are, so that none of openraft's is sent.
pub(crate) trait RaftMessage: Serialize + DeserializeOwned {}

impl<R: Runtime> RaftMessage for AppendRequest<'_, R> {}
impl<R: Runtime> RaftMessage for AppendReply<R> {}
impl<R: Runtime> RaftMessage for VoteRequest<R> {}
impl<R: Runtime> RaftMessage for VoteReply<R> {}
impl<R: Runtime> RaftMessage for SnapshotPart<R> {}
impl<R: Runtime> RaftMessage for PartReply<R> {}
impl<R: Runtime> RaftMessage for TransferRequest<R> {}
impl<R: Runtime> RaftMessage for TransferReply<R> {}

/// AppendEntries. Without entries it is a heartbeat.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct AppendRequest<'a, R: Runtime> {
    #[serde(with = "layout")]
    vote: Vote<R>,
    #[serde(with = "layout")]
    prev_log_id: Option<LogId<R>>,
    entries: Vec<EntryLayout<'a>>,
    #[serde(with = "layout")]
    leader_commit: Option<LogId<R>>,
}

impl<'a, R: Runtime> From<&'a AppendEntriesRequest<Types<R>>> for AppendRequest<'a, R> {
    fn from(append: &'a AppendEntriesRequest<Types<R>>) -> Self {
        AppendRequest {
            vote: append.vote,
            prev_log_id: append.prev_log_id,
            entries: append.entries.iter().map(EntryLayout::of::<R>).collect(),
            leader_commit: append.leader_commit,
        }
    }
}

impl<R: Runtime> AppendRequest<'_, R> {
    pub(super) fn into_openraft(self) -> Result<AppendEntriesRequest<Types<R>>, InvalidMembership> {
        let entries = self.entries.into_iter().map(EntryLayout::into_entry::<R>);

        Ok(AppendEntriesRequest {
            vote: self.vote,
            prev_log_id: self.prev_log_id,
            entries: entries.collect::<Result<_, _>>()?,
            leader_commit: self.leader_commit,
        })
    }
}

/// The reply to an [`AppendRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum AppendReply<R: Runtime> {
    /// The follower holds the request's entries and all before them.
    Success,
    /// It holds the entries up to this one.
    PartialSuccess(#[serde(with = "layout")] Option<LogId<R>>),
    /// It lacks the entry `prev_log_id`.
    Conflict,
    /// It has seen this newer vote.
    HigherVote(#[serde(with = "layout")] Vote<R>),
}

impl<R: Runtime> From<AppendResult<Types<R>>> for AppendReply<R> {
    /// openraft accepts all of an append or nothing. The protocol has no room for its conflict hint.
    fn from(result: AppendResult<Types<R>>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { log_id: _, hint: _ }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl<R: Runtime> AppendReply<R> {
    /// The result of an append of the entries after `prev`, up to `last`. After a conflict openraft tries `hint` next.
    ///
    /// `None` for a conflict at the start of the log, which no correct follower reports.
    pub(crate) fn into_openraft(
        self,
        prev: Option<LogId<R>>,
        last: Option<LogId<R>>,
        hint: Option<LogId<R>>,
    ) -> Option<AppendResult<Types<R>>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::PartialSuccess(held) => Ok(held),
            Self::Conflict => Err(AppendError::Conflict {
                log_id: prev?,
                hint: hint.map(|entry| ConflictHint::new(vec![entry])),
            }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// RequestVote, or a pre-vote.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct VoteRequest<R: Runtime> {
    #[serde(with = "layout")]
    pub(crate) vote: Vote<R>,
    #[serde(with = "layout")]
    pub(crate) last_log_id: Option<LogId<R>>,
    /// Whether the leader asked the candidate to campaign, which releases voters from their promise.
    pub(crate) leadership_transfer: bool,
}

impl<R: Runtime> VoteRequest<R> {
    /// The request of an ordinary election.
    pub(crate) fn new(vote: Vote<R>, last_log_id: Option<LogId<R>>) -> Self {
        VoteRequest {
            vote,
            last_log_id,
            leadership_transfer: false,
        }
    }

    /// The request for an openraft whose vote is `current`. It poses as a transfer from that vote, which skips
    /// openraft's lease check. That lease is far longer than the promise, which the caller checks instead.
    pub(crate) fn into_openraft(self, current: Vote<R>) -> openraft::raft::VoteRequest<Types<R>> {
        openraft::raft::VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: Some(current),
        }
    }
}

impl<R: Runtime> From<openraft::raft::VoteRequest<Types<R>>> for VoteRequest<R> {
    fn from(request: openraft::raft::VoteRequest<Types<R>>) -> Self {
        VoteRequest {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

/// The reply to a [`VoteRequest`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct VoteReply<R: Runtime> {
    /// The voter's vote after the request.
    #[serde(with = "layout")]
    pub(crate) vote: Vote<R>,
    pub(crate) vote_granted: bool,
    /// The voter's last entry.
    #[serde(with = "layout")]
    pub(crate) last_log_id: Option<LogId<R>>,
}

impl<R: Runtime> From<VoteResponse<Types<R>>> for VoteReply<R> {
    fn from(response: VoteResponse<Types<R>>) -> Self {
        VoteReply {
            vote: response.vote,
            vote_granted: response.vote_granted,
            last_log_id: response.last_log_id,
        }
    }
}

impl<R: Runtime> VoteReply<R> {
    pub(crate) fn into_openraft(self) -> VoteResponse<Types<R>> {
        VoteResponse::new(self.vote, self.last_log_id, self.vote_granted)
    }
}

/// A snapshot chunk. An empty one asks for the offset to resume at.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct SnapshotPart<R: Runtime> {
    /// The sending leader.
    #[serde(with = "layout")]
    pub(crate) vote: Vote<R>,
    /// The snapshot that the chunk belongs to.
    pub(crate) offer: SnapshotOffer<R>,
    /// The chunk's byte offset.
    pub(crate) offset: u64,
    /// The chunk's CRC-32.
    pub(crate) sum: u32,
    #[serde(with = "serde_bytes")]
    pub(crate) bytes: Vec<u8>,
}

/// The reply to a [`SnapshotPart`].
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum PartReply<R: Runtime> {
    /// Continue at this offset.
    Wants(u64),
    /// The snapshot is installed, or the receiver is past it, or follows a newer leader. Its vote
    /// shows which.
    Settled(#[serde(with = "layout")] Vote<R>),
}

/// Tells every voter that the leader gives way to `target`, which campaigns at once.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct TransferRequest<R: Runtime> {
    #[serde(with = "layout")]
    pub(crate) leader: Vote<R>,
    pub(crate) target: NodeId,
    /// The leader's last entry, which the target needs to win.
    #[serde(with = "layout")]
    pub(crate) last_log_id: Option<LogId<R>>,
}

impl<R: Runtime> From<TransferLeaderRequest<Types<R>>> for TransferRequest<R> {
    fn from(request: TransferLeaderRequest<Types<R>>) -> Self {
        TransferRequest {
            leader: *request.from_leader(),
            target: *request.to_node_id(),
            last_log_id: request.last_log_id().copied(),
        }
    }
}

impl<R: Runtime> TransferRequest<R> {
    pub(crate) fn into_openraft(self) -> TransferLeaderRequest<Types<R>> {
        TransferLeaderRequest::new(self.leader, self.target, self.last_log_id)
    }
}

/// The reply to a [`TransferRequest`].
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum TransferReply<R: Runtime> {
    Accepted,
    Declined(TransferObstacle<R>),
}

/// Why the target of a transfer does not campaign.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum TransferObstacle<R: Runtime> {
    /// It no longer follows that leader.
    VoteChanged {
        #[serde(with = "layout")]
        expected: Vote<R>,
        #[serde(with = "layout")]
        actual: Vote<R>,
    },
    /// Its disk lacks the leader's last entry.
    LogNotFlushed {
        #[serde(with = "layout")]
        expected: Option<LogId<R>>,
        #[serde(with = "layout")]
        actual: Option<LogId<R>>,
    },
}

impl<R: Runtime> From<TransferLeaderResponse<Types<R>>> for TransferReply<R> {
    fn from(response: TransferLeaderResponse<Types<R>>) -> Self {
        match response {
            Ok(()) => Self::Accepted,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                Self::Declined(TransferObstacle::VoteChanged { expected, actual })
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                Self::Declined(TransferObstacle::LogNotFlushed { expected, actual })
            }
        }
    }
}

impl<R: Runtime> TransferReply<R> {
    pub(crate) fn into_openraft(self) -> TransferLeaderResponse<Types<R>> {
        match self {
            Self::Accepted => Ok(()),
            Self::Declined(TransferObstacle::VoteChanged { expected, actual }) => {
                Err(TransferLeaderError::VoteChanged { expected, actual })
            }
            Self::Declined(TransferObstacle::LogNotFlushed { expected, actual }) => {
                Err(TransferLeaderError::LogNotFlushed { expected, actual })
            }
        }
    }
}
