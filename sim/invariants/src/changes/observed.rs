//! Client observations of change streams and snapshots, with the servers' logs to compare them to.

use crate::FinalState;
use crate::state_model::StateModel;
use muster_checker::Nanos;
use muster_model::{Index, SessionId};
use sim_record::observation::{Applied, Malformed};
use sim_record::{HostId, Outcome};
use std::collections::BTreeMap;

/// All observations of the `changes` scenario.
#[derive(Debug, Clone, Default)]
pub struct ChangeObservations {
    /// The change streams, in order for each subscriber.
    pub streams: Vec<FollowedStream>,
    /// Attempts to resume at an index.
    pub named: Vec<ResumeRequest>,
    /// Full reads after a gap.
    pub reread: Vec<Reread>,
    /// Transactions that read several keys.
    pub txn_reads: Vec<TxnRead>,
    /// Archives that were fetched.
    pub saved: Vec<Saved>,
    /// Archives that were sent to be restored.
    pub restored: Vec<Restored>,
    /// The final state of each server.
    pub ends: Vec<FinalState>,
    /// The entries that the servers applied.
    pub applied: Vec<Applied>,
    /// Malformed responses.
    pub malformed: Vec<Malformed>,
    /// When the last fault ended.
    pub recovery_from: Nanos,
    /// When the run ended.
    pub end: Nanos,
}

/// The events that one subscriber received on one connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FollowedStream {
    /// The subscriber's number.
    pub follower: u64,
    /// The agent that served the stream.
    pub asked: HostId,
    /// The key prefix.
    pub prefix: String,
    /// The starting position: the requested index, or the one that the server chose.
    pub from: Index,
    /// When the response's headers arrived.
    pub opened: Nanos,
    /// The events with their arrival times.
    pub events: Vec<(Nanos, FeedEvent)>,
    /// When the stream went idle, if the subscriber gave up because of that.
    pub silent: Option<Nanos>,
    /// When the subscriber stopped reading.
    pub until: Nanos,
}

/// An attempt to resume a stream at an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResumeRequest {
    /// The requested index.
    pub index: Index,
    /// The consistency mode.
    pub freshness: Freshness,
    /// When the request was sent.
    pub invoked: Nanos,
    /// When the response arrived.
    pub returned: Nanos,
    /// Whether the server accepted the index.
    pub answer: ResumeResult,
}

/// The server's response to a resume index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResumeResult {
    /// The stream continues after the index.
    Taken,
    /// The index is in the future.
    Refused,
}

/// An event of a change stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeedEvent {
    /// The changes of one command.
    Change {
        /// The event's id.
        id: Index,
        /// The index in its body.
        index: Index,
        /// The changed keys with their new entries; `None` if deleted.
        rows: BTreeMap<String, Option<KeyRow>>,
    },
    /// A keep-alive: all changes up to its index were sent.
    Alive {
        /// The index that the stream has reached.
        id: Index,
    },
    /// The next changes have been evicted from the history.
    Gap {
        /// The event's id.
        id: Index,
        /// The start of the retained history.
        oldest: Index,
        /// The index to resume at.
        resume: Index,
    },
}

impl FeedEvent {
    /// The index up to which the subscriber has, or will reread, every change.
    pub fn position(&self) -> Index {
        match self {
            FeedEvent::Change { id, .. } | FeedEvent::Alive { id } => *id,
            FeedEvent::Gap { resume, .. } => *resume,
        }
    }
}

/// A KV entry as responses show it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRow {
    /// The stored value.
    pub value: String,
    /// `Flags`, opaque to the server.
    pub flags: u64,
    /// `CreateIndex`.
    pub create: Index,
    /// `ModifyIndex`.
    pub modify: Index,
    /// `LockIndex`.
    pub locks: u64,
    /// The session that holds its lock.
    pub session: Option<SessionId>,
}

/// A subscriber's full read after a gap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reread {
    /// The key prefix.
    pub prefix: String,
    /// The index at which the subscriber resumes.
    pub resume: Index,
    /// The entries that it read.
    pub rows: BTreeMap<String, KeyRow>,
    /// When the response arrived.
    pub returned: Nanos,
}

/// Several keys as one transaction read them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnRead {
    /// When the request was sent.
    pub invoked: Nanos,
    /// When the response arrived.
    pub returned: Nanos,
    /// The keys, each with its value and version; `None`: no such key.
    pub rows: Vec<(String, Option<(String, Index)>)>,
}

/// The consistency mode of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// Includes every write acknowledged before.
    Current,
    /// Any server's local state.
    Stale,
}

/// A completely downloaded archive.
#[derive(Debug, Clone)]
pub struct Saved {
    /// When the request was sent.
    pub invoked: Nanos,
    /// When the download finished.
    pub returned: Nanos,
    /// The consistency mode.
    pub freshness: Freshness,
    /// The index in its metadata.
    pub index: Index,
    /// Digest of the state in it.
    pub state: u128,
    /// The keys and sessions in the archive.
    pub model: StateModel,
}

/// An archive that was sent to be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// Digest of the state in it; `None` if the archive was damaged on purpose.
    pub state: Option<u128>,
    /// When the request was sent.
    pub invoked: Nanos,
    /// When it completed or timed out.
    pub over: Nanos,
    /// Whether the restore took effect.
    pub outcome: Outcome,
}
