//! Client observations of locks.

use crate::FinalState;
use muster_checker::Nanos;
use muster_model::LockToken;
use sim_record::Outcome;
use sim_record::observation::Malformed;

/// All observations of the `locks` scenario.
#[derive(Debug, Clone, Default)]
pub struct LockObservations {
    /// Locks that were acquired and confirmed.
    pub taken: Vec<Taken>,
    /// Writes that carried a token.
    pub fenced: Vec<Fenced>,
    /// The final state of each server.
    pub ends: Vec<FinalState>,
    /// Malformed responses.
    pub malformed: Vec<Malformed>,
    /// When the run ended.
    pub end: Nanos,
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
