//! The bodies of Raft's RPCs.
//!
//! Each names its target server, because an address may have been reassigned.

use super::snapshot::SnapshotOffer;
use super::types::{LogEntry, LogId, Types, Vote, needs};
use crate::model::codec::{self, CodecError};
use crate::model::{FormatLevel, NodeId};
use crate::runtime::Runtime;
use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A request's version is that of its newest entry.
const REQUEST_VERSION: u8 = FormatLevel::NEWEST.version();
/// The newest version of replies.
const VERSION: u8 = 1;
/// The limit on an append with several entries. A single entry may be larger.
pub(super) const APPEND_BYTES: usize = 2 << 20;

/// A request to one server.
#[derive(Serialize, Deserialize)]
struct Addressed<T> {
    server: NodeId,
    request: T,
}

/// Encodes a request to `server` that every release can read.
pub(super) fn request<T: Serialize>(server: NodeId, request: &T) -> Bytes {
    request_at(FormatLevel::FIRST, server, request)
}

/// Encodes a request that needs a format level.
fn request_at<T: Serialize>(needed: FormatLevel, server: NodeId, request: &T) -> Bytes {
    codec::encode(needed.version(), &Addressed { server, request }).into()
}

/// Why a body was rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum BodyError {
    /// It cannot be decoded.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// It is addressed to another server.
    #[error("this server is {me}, not {meant}")]
    NotMe {
        /// This server's ID.
        me: NodeId,
        /// The addressee's ID.
        meant: NodeId,
    },
}

/// Decodes the output of [`request`].
pub(super) fn open_request<T: DeserializeOwned>(
    me: NodeId,
    what: &'static str,
    body: &[u8],
) -> Result<T, BodyError> {
    let Addressed { server, request } = codec::decode::<Addressed<T>>(what, REQUEST_VERSION, body)?;
    if server == me {
        Ok(request)
    } else {
        Err(BodyError::NotMe { me, meant: server })
    }
}

pub(super) fn reply<T: Serialize>(reply: &T) -> Bytes {
    codec::encode(VERSION, reply).into()
}

/// Decodes the output of [`reply`].
pub(super) fn open_reply<T: DeserializeOwned>(
    what: &'static str,
    body: &[u8],
) -> Result<T, CodecError> {
    codec::decode(what, VERSION, body)
}

/// Encodes an append, truncated to the entries that fit in `limit` bytes.
pub(super) fn append<R: Runtime>(
    server: NodeId,
    append: &mut AppendEntriesRequest<Types<R>>,
    limit: usize,
) -> Bytes {
    loop {
        let needed = append
            .entries
            .iter()
            .map(|entry| needs::<R>(&entry.payload))
            .max()
            .unwrap_or_default();
        let body = request_at(needed, server, append);
        if body.len() <= limit || append.entries.len() <= 1 {
            return body;
        }
        let fit = append.entries.len() * limit / body.len();
        append
            .entries
            .truncate(fit.clamp(1, append.entries.len() - 1));
    }
}

/// A snapshot chunk. An empty one asks for the offset to resume at.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(super) struct SnapshotPart<R: Runtime> {
    /// The sending leader.
    pub(super) vote: Vote<R>,
    /// The snapshot that the chunk belongs to.
    pub(super) offer: SnapshotOffer<R>,
    /// The chunk's byte offset.
    pub(super) offset: u64,
    /// The chunk's CRC-32.
    pub(super) sum: u32,
    #[serde(with = "serde_bytes")]
    pub(super) bytes: Vec<u8>,
}

/// The reply to a chunk.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(super) enum PartReply<R: Runtime> {
    /// Continue at this offset.
    Wants(u64),
    /// The snapshot is installed, or the receiver is past it, or follows a newer leader. Its vote shows which.
    Settled(Vote<R>),
}

/// An append's last entry, or its previous entry if it is empty.
pub(super) fn last_of<R: Runtime>(append: &AppendEntriesRequest<Types<R>>) -> Option<LogId<R>> {
    append
        .entries
        .last()
        .map(|entry: &LogEntry<R>| entry.log_id)
        .or(append.prev_log_id)
}

#[cfg(test)]
mod tests {
    use super::{APPEND_BYTES, Addressed, PartReply, SnapshotPart, append, open_request};
    use crate::model::{Key, NodeId, Timestamp};
    use crate::raft::types::{LogEntry, LogId, Payload, Types, Vote};
    use crate::runtime::tokio::Tokio;
    use crate::state::{Command, Condition, KvCommand, Stamped};
    use bytes::Bytes;
    use openraft::raft::{
        AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    };
    use proptest::prelude::{ProptestConfig, any, prop_assert, prop_assert_eq, proptest};

    type Append = AppendEntriesRequest<Types<Tokio>>;

    fn entry(index: u64, bytes: usize) -> LogEntry<Tokio> {
        let value = Bytes::from(vec![7; bytes]);
        let command = Command::Kv(KvCommand::Put {
            key: Key::new(b"k"),
            value,
            flags: 0,
            condition: Condition::Always,
        });
        let payload = Payload::<Tokio>::Normal(Stamped {
            at: Timestamp::from_unix_nanos(1),
            command,
        });
        LogEntry::<Tokio> {
            log_id: LogId::<Tokio>::new_term_index(1, index),
            payload,
        }
    }

    fn request_of(sizes: &[usize]) -> Append {
        let entries = sizes
            .iter()
            .zip(1..)
            .map(|(bytes, index)| entry(index, *bytes))
            .collect();
        AppendEntriesRequest {
            vote: Vote::<Tokio>::new_committed(1, NodeId::from(1)),
            prev_log_id: None,
            entries,
            leader_commit: None,
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn an_append_goes_in_bodies_of_a_bounded_size_and_none_of_it_is_lost(sizes in proptest::collection::vec(0usize..600_000, 1..40)) {
            let mut left = request_of(&sizes);
            let mut arrived = Vec::new();
            while !left.entries.is_empty() {
                let mut part = left.clone();
                let body = append(NodeId::from(2), &mut part, APPEND_BYTES);
                prop_assert!(body.len() <= APPEND_BYTES || part.entries.len() == 1);
                let part: Append = open_request(NodeId::from(2), "append", &body).unwrap();
                prop_assert!(!part.entries.is_empty());
                left.entries.drain(..part.entries.len());
                arrived.extend(part.entries);
            }
            prop_assert_eq!(arrived, request_of(&sizes).entries);
        }

        #[test]
        fn bytes_of_no_request_are_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(open_request::<Append>(NodeId::from(2), "append", &bytes).is_err());
        }
    }

    #[test]
    fn every_value_that_is_written_reads_back() {
        use crate::model::codec::samples::every_value_comes_back;
        every_value_comes_back::<Addressed<Append>>("append");
        every_value_comes_back::<AppendEntriesResponse<Types<Tokio>>>("append reply");
        every_value_comes_back::<Addressed<VoteRequest<Types<Tokio>>>>("vote request");
        every_value_comes_back::<VoteResponse<Types<Tokio>>>("vote reply");
        every_value_comes_back::<Addressed<SnapshotPart<Tokio>>>("part");
        every_value_comes_back::<PartReply<Tokio>>("part reply");
        every_value_comes_back::<Addressed<TransferLeaderRequest<Types<Tokio>>>>("transfer");
        every_value_comes_back::<TransferLeaderResponse<Types<Tokio>>>("transfer reply");
        every_value_comes_back::<Payload<Tokio>>("log entry");
        every_value_comes_back::<Vote<Tokio>>("vote");
    }
}
