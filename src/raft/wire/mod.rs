//! The bodies of Raft's RPCs.
//!
//! Each names its target server, because an address may have been reassigned.

pub(super) mod layout;
mod messages;

pub(super) use messages::{
    AppendReply, AppendRequest, PartReply, RaftMessage, SnapshotPart, TransferReply,
    TransferRequest, VoteReply, VoteRequest,
};

use super::types::{LogId, Types, needs};
use bytes::Bytes;
use muster_model::codec::{self, CodecError};
use muster_model::{FormatLevel, NodeId};
use muster_runtime::Runtime;
use openraft::raft::AppendEntriesRequest;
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
pub(super) fn request<T: RaftMessage>(server: NodeId, request: &T) -> Bytes {
    request_at(FormatLevel::FIRST, server, request)
}

/// Encodes a request that needs a format level.
fn request_at<T: RaftMessage>(needed: FormatLevel, server: NodeId, request: &T) -> Bytes {
    codec::encode(needed.version(), &Addressed { server, request }).into()
}

/// Why a body was rejected.
#[derive(Debug, thiserror::Error)]
pub(super) enum BodyError {
    /// It cannot be decoded.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// One of its entries is not a valid configuration.
    #[error("append: {0}")]
    Membership(#[from] layout::InvalidMembership),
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
pub(super) fn open_request<T: RaftMessage>(
    me: NodeId,
    what: &'static str,
    body: &[u8],
) -> Result<T, BodyError> {
    let Addressed { server, request } = codec::decode::<Addressed<T>>(what, REQUEST_VERSION, body)?;
    if server != me {
        return Err(BodyError::NotMe { me, meant: server });
    }
    Ok(request)
}

pub(super) fn reply<T: RaftMessage>(reply: &T) -> Bytes {
    codec::encode(VERSION, reply).into()
}

/// Decodes the output of [`reply`].
pub(super) fn open_reply<T: RaftMessage>(what: &'static str, body: &[u8]) -> Result<T, CodecError> {
    codec::decode(what, VERSION, body)
}

/// Encodes an append that has no entries, which every release reads.
pub(super) fn empty_append<R: Runtime>(
    server: NodeId,
    append: &AppendEntriesRequest<Types<R>>,
) -> Bytes {
    assert!(append.entries.is_empty());
    request(server, &AppendRequest::from(append))
}

/// Encodes an append in the layout of the level `layout`, truncated to the entries that fit in
/// `limit` bytes.
pub(super) fn append<R: Runtime>(
    server: NodeId,
    request: &mut AppendEntriesRequest<Types<R>>,
    layout: FormatLevel,
    limit: usize,
) -> Bytes {
    loop {
        let levels = request
            .entries
            .iter()
            .map(|entry| needs::<R>(&entry.payload).max(layout));
        let needed = levels.max().unwrap_or_default();

        let body = request_at(needed, server, &AppendRequest::from(&*request));
        let count = request.entries.len();
        if body.len() <= limit || count <= 1 {
            return body;
        }

        let fit = count * limit / body.len();
        request.entries.truncate(fit.clamp(1, count - 1));
    }
}

/// Decodes the output of [`append`].
pub(super) fn open_append<R: Runtime>(
    me: NodeId,
    body: &[u8],
) -> Result<AppendEntriesRequest<Types<R>>, BodyError> {
    let request: AppendRequest<R> = open_request(me, "append", body)?;
    Ok(request.into_openraft()?)
}

/// An append's last entry, or its previous entry if it is empty.
pub(super) fn last_of<R: Runtime>(append: &AppendEntriesRequest<Types<R>>) -> Option<LogId<R>> {
    match append.entries.last() {
        Some(entry) => Some(entry.log_id),
        None => append.prev_log_id,
    }
}

#[cfg(test)]
mod tests {
    use super::layout::{HasLayout, PayloadLayout, VoteLayout};
    use super::{
        APPEND_BYTES, Addressed, AppendReply, AppendRequest, PartReply, SnapshotPart,
        TransferReply, TransferRequest, VoteReply, VoteRequest, append, empty_append, open_append,
    };
    use crate::types::{LogEntry, LogId, Membership, Payload, Server, Types, Vote};
    use bytes::Bytes;
    use muster_model::{FormatLevel, Key, NodeId, Timestamp};
    use muster_runtime::tokio::Tokio;
    use muster_state::{Command, Condition, KvCommand, Stamped};
    use openraft::raft::AppendEntriesRequest;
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
            optional: Default::default(),
            checksum: None,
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
                let body = append(NodeId::from(2), &mut part, FormatLevel::FIRST, APPEND_BYTES);
                prop_assert!(body.len() <= APPEND_BYTES || part.entries.len() == 1);
                let part: Append = open_append(NodeId::from(2), &body).unwrap();
                prop_assert!(!part.entries.is_empty());
                left.entries.drain(..part.entries.len());
                arrived.extend(part.entries);
            }
            prop_assert_eq!(arrived, request_of(&sizes).entries);
        }

        #[test]
        fn bytes_of_no_request_are_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(open_append::<Tokio>(NodeId::from(2), &bytes).is_err());
        }
    }

    #[test]
    fn openrafts_values_are_the_same_after_a_round_trip() {
        let server = |id: u64| (NodeId::from(id), Server::default());
        let voters = |ids: [u64; 2]| ids.into_iter().map(NodeId::from).collect();
        let servers = std::collections::BTreeMap::from([1, 2, 3, 4].map(server));
        let joint = Membership::new(vec![voters([1, 2]), voters([2, 3])], servers).unwrap();

        let mut sent = request_of(&[1, 2, 3]);
        sent.entries[0].payload = Payload::<Tokio>::Blank;
        sent.entries[1].payload = Payload::<Tokio>::Membership(joint);
        sent.prev_log_id = Some(LogId::<Tokio>::new_term_index(4, 5));
        sent.leader_commit = Some(LogId::<Tokio>::new_term_index(6, 7));

        let body = append(
            NodeId::from(2),
            &mut sent,
            FormatLevel::NEWEST,
            APPEND_BYTES,
        );
        let received: Append = open_append(NodeId::from(2), &body).unwrap();
        assert_eq!(received.vote, sent.vote);
        assert_eq!(received.prev_log_id, sent.prev_log_id);
        assert_eq!(received.entries, sent.entries);
        assert_eq!(received.leader_commit, sent.leader_commit);

        let uncommitted = Vote::<Tokio>::new(8, NodeId::from(9));
        assert_eq!(
            Vote::<Tokio>::from_layout(uncommitted.to_layout()),
            uncommitted
        );
    }

    /// The golden samples give all numbers one value, so they would not notice two that are swapped.
    #[test]
    fn the_term_precedes_the_index_and_the_previous_entry_precedes_the_commit_index() {
        let mut request = request_of(&[]);
        request.prev_log_id = Some(LogId::<Tokio>::new_term_index(4, 5));
        request.leader_commit = Some(LogId::<Tokio>::new_term_index(2, 3));

        let vote = (1u64, Some(NodeId::from(1)), true);
        let no_entries = 0u64;
        let released = (
            NodeId::from(2),
            vote,
            Some((4u64, 5u64)),
            no_entries,
            Some((2u64, 3u64)),
        );
        assert_eq!(
            empty_append(NodeId::from(2), &request),
            muster_model::codec::encode(1, &released)
        );
    }

    #[test]
    fn every_value_that_is_written_reads_back() {
        use muster_model::codec::samples::every_value_comes_back;
        every_value_comes_back::<Addressed<AppendRequest<Tokio>>>("append");
        every_value_comes_back::<AppendReply<Tokio>>("append reply");
        every_value_comes_back::<Addressed<VoteRequest<Tokio>>>("vote request");
        every_value_comes_back::<VoteReply<Tokio>>("vote reply");
        every_value_comes_back::<Addressed<SnapshotPart<Tokio>>>("part");
        every_value_comes_back::<PartReply<Tokio>>("part reply");
        every_value_comes_back::<Addressed<TransferRequest<Tokio>>>("transfer");
        every_value_comes_back::<TransferReply<Tokio>>("transfer reply");
        every_value_comes_back::<PayloadLayout>("log entry");
        every_value_comes_back::<VoteLayout>("vote");
    }
}
