//! The requests and replies of [`INTEGRITY`](crate::method::INTEGRITY).

use super::outline::{LogOutline, LogPoint};
use crate::types::{Membership, Server};
use bytes::Bytes;
use muster_model::{Index, NodeId, VoterSets, codec};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const VERSION: u8 = 1;

/// Each variant names its reply, unless that is empty.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum IntegrityRequest {
    /// A [`LogReport`].
    Report,
    /// The bodies of this entry and of some that follow it in its term. None if the server lacks it.
    Entries(LogPoint),
    /// A `SnapshotOffer` that covers this index.
    Snapshot(Index),
    /// The bytes from `offset` on of the snapshot that ends at `last`.
    SnapshotChunk { last: LogPoint, offset: u64 },
    /// From the leader: the receiver has acknowledged the log up to this entry, and no longer has it.
    LostEntries(LogPoint),
    /// To the leader: the sender has a state that was never compared.
    Compare,
    /// A [`HashReply`].
    Hash { index: Index, may_reuse: bool },
    /// From the leader: the majority has this hash too.
    Agrees(StateHash),
    /// From the leader: the majority has another hash. With a `donor` it is the receiver's turn to repair.
    Differs {
        hash: StateHash,
        donor: Option<NodeId>,
    },
    /// The damage that a scrub finds, as texts.
    Scrub,
    /// Whether the receiver is quarantined.
    IsQuarantined,
}

/// What a server holds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct LogReport {
    pub id: NodeId,
    /// The highest term that it knows.
    pub term: u64,
    pub is_vote_lost: bool,
    /// Whether it may have acknowledged entries beyond its outline.
    pub is_end_lost: bool,
    pub outline: LogOutline,
    /// The last entry of its newest snapshot.
    pub snapshot: Option<LogPoint>,
    pub configuration: ReportedConfiguration,
}

/// The newest Raft configuration that a server can read.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct ReportedConfiguration {
    pub entry: Option<LogPoint>,
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    pub servers: BTreeMap<NodeId, Server>,
}

impl ReportedConfiguration {
    pub(super) fn new(entry: Option<LogPoint>, membership: &Membership) -> ReportedConfiguration {
        ReportedConfiguration {
            entry,
            voter_sets: membership.get_joint_config().clone(),
            servers: membership
                .nodes()
                .map(|(id, server)| (*id, server.clone()))
                .collect(),
        }
    }

    pub(super) fn voters(&self) -> VoterSets {
        VoterSets::new(self.voter_sets.clone())
    }
}

/// The hash of what a snapshot at `index` would hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StateHash {
    pub index: Index,
    pub value: u128,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct HashReply {
    /// `None` if the server has applied later entries, and no longer has that state.
    pub hash: Option<StateHash>,
    pub release: String,
    pub is_quarantined: bool,
    pub repair: RepairReadiness,
}

/// Whether a server would repair its state now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RepairReadiness {
    Ready,
    Running,
    BackingOff,
    Disabled,
}

/// Encodes a request to one server, or to whichever has the address.
pub(super) fn request(to: Option<NodeId>, request: &IntegrityRequest) -> Bytes {
    codec::encode(VERSION, &(to, request)).into()
}

pub(super) fn open_request(me: NodeId, body: &[u8]) -> Result<IntegrityRequest, String> {
    let (to, request): (Option<NodeId>, _) =
        codec::decode("integrity request", VERSION, body).map_err(|error| error.to_string())?;
    match to {
        Some(meant) if meant != me => Err(format!("this server is {me}, not {meant}")),
        Some(_) | None => Ok(request),
    }
}

pub(super) fn reply(reply: &impl Serialize) -> Bytes {
    codec::encode(VERSION, reply).into()
}

pub(super) fn open_reply<T: DeserializeOwned>(body: &[u8]) -> Result<T, codec::CodecError> {
    codec::decode("integrity reply", VERSION, body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::ReplicaStanding;
    use muster_model::codec::samples::every_value_comes_back;

    #[test]
    fn every_value_that_is_written_reads_back() {
        every_value_comes_back::<(Option<NodeId>, IntegrityRequest)>("integrity request");
        every_value_comes_back::<(LogReport, HashReply)>("integrity reply");
        every_value_comes_back::<ReplicaStanding>("standing");
    }
}
