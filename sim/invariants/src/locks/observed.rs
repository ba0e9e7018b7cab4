//! Client observations of locks and sessions, with the servers' logs to compare them to.

use crate::FinalState;
use muster_checker::Nanos;
use muster_model::{Index, Key, LockToken, SessionId};
use sim_record::Outcome;
use sim_record::observation::{Applied, Malformed};

/// All observations of the `locks` scenario.
#[derive(Debug, Clone, Default)]
pub struct LockObservations {
    /// Sessions that were created and acknowledged.
    pub sessions: Vec<Created>,
    /// Session renewals.
    pub renewals: Vec<Renewal>,
    /// Locks that were acquired and confirmed.
    pub taken: Vec<Taken>,
    /// Writes that carried a token.
    pub fenced: Vec<Fenced>,
    /// Completed `lock/verify` requests.
    pub verified: Vec<Verified>,
    /// Reads of keys that are only ever written together.
    pub tuples: Vec<Tuple>,
    /// Writes and refreshes of keys with a TTL.
    pub signs: Vec<KeyRefresh>,
    /// The entries that the servers applied.
    pub applied: Vec<Applied>,
    /// The final state of each server.
    pub ends: Vec<FinalState>,
    /// Malformed responses.
    pub malformed: Vec<Malformed>,
    /// When the run ended.
    pub end: Nanos,
}

/// A session that was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Created {
    /// The session that was created.
    pub session: SessionId,
    /// When the request was sent.
    pub invoked: Nanos,
}

/// An attempt to renew a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Renewal {
    /// The session that was renewed.
    pub session: SessionId,
    /// When the request was sent.
    pub invoked: Nanos,
    /// When it completed or timed out.
    pub over: Nanos,
    /// [`Outcome::Failed`] if the session is gone.
    pub outcome: Outcome,
}

/// An acquired lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Taken {
    /// The lock's token.
    pub token: LockToken,
    /// When its holder received the confirmation.
    pub returned: Nanos,
}

/// A write that carried a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fenced {
    /// The fencing token.
    pub token: LockToken,
    /// The value, unique in the run.
    pub value: String,
    /// When the request was sent.
    pub invoked: Nanos,
    /// [`Outcome::Failed`] if the lock was lost.
    pub outcome: Outcome,
}

/// A completed `lock/verify` request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verified {
    /// The fencing token.
    pub token: LockToken,
    /// When the request was sent.
    pub invoked: Nanos,
    /// When the response arrived.
    pub returned: Nanos,
    /// Whether the lock was reported as held.
    pub holds: bool,
}

/// Keys that are only ever written together, as one transaction read them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tuple {
    /// When the response arrived.
    pub at: Nanos,
    /// How many keys were asked for.
    pub asked: usize,
    /// The value and version of each key; `None` if absent. A prefix read omits absent keys.
    pub rows: Vec<Option<(String, Index)>>,
}

/// A write or refresh of a key with a TTL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRefresh {
    /// Only one client writes this key.
    pub key: Key,
    /// The value, unique in the run; `None` for a refresh.
    pub value: Option<String>,
    /// When the request was sent.
    pub invoked: Nanos,
    /// When it completed or timed out.
    pub over: Nanos,
    /// [`Outcome::Failed`] if the key is absent or has no TTL.
    pub outcome: Outcome,
}
