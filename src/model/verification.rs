//! The result of `muster operator raft verify`.

use super::{Index, NodeId};
use serde::{Deserialize, Serialize};

/// What each server of the Raft configuration found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// The log index at which the states were compared.
    pub index: Index,
    /// One entry for each server.
    pub servers: Vec<VerifiedServer>,
}

/// One server's part of a [`Verification`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedServer {
    /// Its node ID.
    pub id: NodeId,
    /// Its node name.
    pub name: String,
    /// Whether it votes.
    pub is_voter: bool,
    /// The hash of its state, if it could compute one at that index.
    pub hash: Option<u128>,
    /// How its state compares with the others'.
    pub state: StateAgreement,
    /// What the scrub of its log and snapshots found. The repair has begun.
    pub damage: Vec<String>,
    /// Why its files or its state could not be checked.
    pub error: Option<String>,
}

/// How a server's state compares with the others'.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateAgreement {
    /// A majority of the voters has this state.
    Agrees,
    /// A majority of the voters runs the same release and has another state.
    Differs,
    /// Another server's state differs, and no majority of one release decides.
    Disputed,
    /// This server or too many others gave no hash.
    Unknown,
}
