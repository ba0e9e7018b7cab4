//! The byte layout of Raft's values: log IDs, votes, configurations and entries.
//!
//! In memory these are openraft's types, which may change with any of its releases. In RPCs, in the
//! log and in snapshots they are the structs below, which may not: they are released formats, and
//! `tests/released/` has samples of each.

use crate::types::{LogEntry, LogId, Membership, Payload, Server, SnapshotMeta, StoredMembership};
use muster_model::NodeId;
use muster_runtime::Runtime;
use muster_state::Stamped;
use openraft::errors::{EmptyMembership, MembershipError};
use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// A value of openraft that is encoded as one of our structs.
pub(crate) trait HasLayout: Sized {
    type Layout: Serialize + DeserializeOwned;

    fn to_layout(&self) -> Self::Layout;

    fn from_layout(layout: Self::Layout) -> Self;
}

/// For `#[serde(with = "layout")]`.
pub(crate) fn serialize<T: HasLayout, S: Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    value.to_layout().serialize(serializer)
}

/// For `#[serde(with = "layout")]`.
pub(crate) fn deserialize<'de, T: HasLayout, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    T::Layout::deserialize(deserializer).map(T::from_layout)
}

impl<T: HasLayout> HasLayout for Option<T> {
    type Layout = Option<T::Layout>;

    fn to_layout(&self) -> Self::Layout {
        self.as_ref().map(T::to_layout)
    }

    fn from_layout(layout: Self::Layout) -> Self {
        layout.map(T::from_layout)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LogIdLayout {
    term: u64,
    index: u64,
}

impl HasLayout for openraft::LogId<CommittedLeaderId<u64>> {
    type Layout = LogIdLayout;

    fn to_layout(&self) -> LogIdLayout {
        LogIdLayout {
            term: self.committed_leader_id().term,
            index: self.index(),
        }
    }

    fn from_layout(layout: LogIdLayout) -> Self {
        Self::new_term_index(layout.term, layout.index)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteLayout {
    term: u64,
    candidate: Candidate,
    /// Whether a quorum has granted it, which makes the candidate a leader.
    committed: bool,
}

/// Encoded as an `Option` that is always `Some`.
struct Candidate(NodeId);

impl Serialize for Candidate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_some(&self.0)
    }
}

impl<'de> Deserialize<'de> for Candidate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Option::deserialize(deserializer)? {
            Some(id) => Ok(Candidate(id)),
            None => Err(D::Error::custom("a vote names no candidate")),
        }
    }
}

impl HasLayout for openraft::impls::Vote<LeaderId<u64, NodeId>> {
    type Layout = VoteLayout;

    fn to_layout(&self) -> VoteLayout {
        VoteLayout {
            term: self.leader_id.term,
            candidate: Candidate(self.leader_id.voted_for),
            committed: self.committed,
        }
    }

    fn from_layout(layout: VoteLayout) -> Self {
        if layout.committed {
            Self::new_committed(layout.term, layout.candidate.0)
        } else {
            Self::new(layout.term, layout.candidate.0)
        }
    }
}

/// A decoded configuration has an empty set of voters, or a voter without an address.
pub(crate) type InvalidMembership = MembershipError<NodeId>;

#[derive(Serialize, Deserialize)]
pub(crate) struct MembershipLayout {
    /// One set, or two during joint consensus.
    voter_sets: Vec<BTreeSet<NodeId>>,
    /// Voters and non-voters.
    servers: BTreeMap<NodeId, Server>,
}

impl MembershipLayout {
    fn of(membership: &Membership) -> MembershipLayout {
        MembershipLayout {
            voter_sets: membership.get_joint_config().clone(),
            servers: membership
                .nodes()
                .map(|(id, server)| (*id, server.clone()))
                .collect(),
        }
    }

    fn into_membership(self) -> Result<Membership, InvalidMembership> {
        if self.voter_sets.iter().any(BTreeSet::is_empty) {
            return Err(EmptyMembership {}.into());
        }

        Ok(Membership::new(self.voter_sets, self.servers)?)
    }
}

/// What a log entry holds. A command is borrowed for encoding, because it may be large.
#[derive(Serialize, Deserialize)]
pub(crate) enum PayloadLayout<'a> {
    /// A new leader's no-op.
    Blank,
    Command(Cow<'a, Stamped>),
    Membership(MembershipLayout),
    /// A command with its proposer's checksum.
    CheckedCommand(Cow<'a, Stamped>, u32),
}

/// How an encoded [`PayloadLayout::CheckedCommand`] begins.
pub(crate) const CHECKED_COMMAND_TAG: [u8; 4] = 3u32.to_le_bytes();

impl<'a> PayloadLayout<'a> {
    pub(crate) fn of<R: Runtime>(payload: &'a Payload<R>) -> PayloadLayout<'a> {
        match payload {
            Payload::<R>::Blank => PayloadLayout::Blank,
            Payload::<R>::Normal(stamped) => match stamped.checksum {
                Some(sum) => PayloadLayout::CheckedCommand(Cow::Borrowed(stamped), sum),
                None => PayloadLayout::Command(Cow::Borrowed(stamped)),
            },
            Payload::<R>::Membership(membership) => {
                PayloadLayout::Membership(MembershipLayout::of(membership))
            }
        }
    }

    pub(crate) fn into_payload<R: Runtime>(self) -> Result<Payload<R>, InvalidMembership> {
        Ok(match self {
            PayloadLayout::Blank => Payload::<R>::Blank,
            PayloadLayout::Command(stamped) => Payload::<R>::Normal(stamped.into_owned()),
            PayloadLayout::CheckedCommand(stamped, sum) => Payload::<R>::Normal(Stamped {
                checksum: Some(sum),
                ..stamped.into_owned()
            }),
            PayloadLayout::Membership(layout) => {
                Payload::<R>::Membership(layout.into_membership()?)
            }
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct EntryLayout<'a> {
    id: LogIdLayout,
    payload: PayloadLayout<'a>,
}

impl<'a> EntryLayout<'a> {
    pub(super) fn of<R: Runtime>(entry: &'a LogEntry<R>) -> EntryLayout<'a> {
        EntryLayout {
            id: entry.log_id.to_layout(),
            payload: PayloadLayout::of::<R>(&entry.payload),
        }
    }

    pub(super) fn into_entry<R: Runtime>(self) -> Result<LogEntry<R>, InvalidMembership> {
        Ok(LogEntry::<R> {
            log_id: LogId::<R>::from_layout(self.id),
            payload: self.payload.into_payload::<R>()?,
        })
    }
}

/// The header of a snapshot file.
#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotHeaderLayout {
    /// The last entry that the snapshot covers.
    last: Option<LogIdLayout>,
    /// The entry that set `membership`.
    membership_entry: Option<LogIdLayout>,
    membership: MembershipLayout,
}

impl SnapshotHeaderLayout {
    pub(crate) fn of<R: Runtime>(meta: &SnapshotMeta<R>) -> SnapshotHeaderLayout {
        SnapshotHeaderLayout {
            last: meta.last_log_id.to_layout(),
            membership_entry: meta.last_membership.log_id().to_layout(),
            membership: MembershipLayout::of(meta.last_membership.membership()),
        }
    }

    pub(crate) fn into_meta<R: Runtime>(self) -> Result<SnapshotMeta<R>, InvalidMembership> {
        let membership = self.membership.into_membership()?;
        let membership_entry = HasLayout::from_layout(self.membership_entry);

        Ok(SnapshotMeta::<R> {
            last_log_id: HasLayout::from_layout(self.last),
            last_membership: StoredMembership::<R>::new(membership_entry, membership),
        })
    }
}
