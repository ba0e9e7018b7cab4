//! Stream messages: the TCP fallback ping, and the push/pull sync, which exchanges digests first and then only the
//! differences.

use super::envelope;
use super::member::{Profile, Versions};
use super::order::EventMark;
use super::packet::{DecodeError, check_incarnation, read};
use super::user_event::UserEvent;
use muster_model::{NodeName, codec};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;

/// Maximum decompressed frame size. [`SyncFrame::Rows`] is split to fit; the digests of a full table fit in one.
pub const MAX_FRAME: usize = 1024 * 1024;

/// One message on a stream.
///
/// A sync is `Open`, optionally `Told`, then either `Same`, `Refused`, or `Buckets`, `Digests`, `Rows`, `Rows`. The
/// dialer starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncFrame {
    /// Fallback ping, in case UDP is blocked.
    Ping {
        /// The intended recipient.
        to: NodeName,
    },
    /// Response to a ping.
    Ack,
    /// Starts a sync.
    Open(SyncOpening),
    /// The tables are equal.
    Same,
    /// The dialer is rejected.
    Refused {
        /// Why, for the operator.
        reason: String,
    },
    /// The listener's bucket fingerprints.
    Buckets {
        /// The listener's name.
        from: NodeName,
        /// One fingerprint per bucket.
        sums: Vec<u64>,
    },
    /// The dialer's digests for the buckets that differ.
    Digests {
        /// The differing buckets, ascending.
        buckets: Vec<BucketDigests>,
    },
    /// Members pushed to the peer, and members requested from it.
    Rows {
        /// Members that are newer at the sender.
        rows: Vec<MemberRow>,
        /// Name fingerprints of members that are newer at the receiver.
        wanted: Vec<u64>,
        /// How many more frames of rows follow.
        more: u32,
    },
    /// Events that the dialer lacks, sent before the response to a [`SyncOpening`].
    Told(MissingEvents),
    /// Asks for an [`Introduction`](SyncFrame::Introduction), across clusters too. This and the following frames
    /// always have a label.
    Identify,
    /// Also the response to an opening without a label from a dialer that reads labels, which then repeats it with one.
    Introduction {
        /// The listener.
        profile: Arc<Profile>,
        /// Whether it is or knows a live server of its cluster.
        has_server: bool,
    },
    /// A ping that tells a node from its clone.
    PingOriginal {
        /// The intended recipient.
        to: NodeName,
        /// The address that it must advertise.
        addr: SocketAddr,
        /// For how many milliseconds it must have been running.
        min_uptime: u64,
    },
    /// Never sent. It keeps the number of the next variant.
    NameTaken {
        /// Why, for the operator.
        reason: String,
    },
    /// The dialer is rejected. It replaces `Refused` for a dialer of version 6 or later.
    Rejected {
        /// The kind of the refusal.
        code: u8,
        /// Why, for the operator.
        reason: String,
    },
}

/// Summary of the user events that a member has seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventSummary {
    /// Lamport time of the event clock.
    pub events: u64,
    /// Lamport time of the query clock.
    pub questions: u64,
    /// Events at or before this time are ignored.
    pub floor: u64,
    /// Recent events, as Lamport time and ID prefix.
    pub held: Vec<EventMark>,
}

/// User events that a peer lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingEvents {
    /// The sender's event clock.
    pub clock: u64,
    /// The sender's query clock.
    pub questions: u64,
    /// The missing recent events, in Lamport order.
    pub events: Vec<Arc<UserEvent>>,
}

/// The first frame of a sync.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncOpening {
    /// The dialer's name.
    pub from: NodeName,
    /// The dialer's protocol versions.
    pub versions: Versions,
    /// The dialer's own row, if it is joining or rejoining.
    pub own: Option<MemberRow>,
    /// Fingerprint of the dialer's whole table.
    pub root: u64,
    /// The events that the dialer has seen.
    pub lore: EventSummary,
}

/// One bucket's members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketDigests {
    /// Bucket index.
    pub bucket: u8,
    /// Sorted by name fingerprint.
    pub digests: Vec<Digest>,
}

/// Compact summary of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// Fingerprint of the name.
    pub name: u64,
    /// Latest known incarnation.
    pub incarnation: u64,
    /// The member's state, without timestamps.
    pub mark: LastingCondition,
    /// Fingerprint of the profile.
    pub profile: u32,
}

/// A member's state without suspicion, which is transient.
///
/// Within one incarnation the states form a lattice (leaving or not, dead or not; left is both), so members converge
/// whatever the order in which claims arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LastingCondition {
    /// Alive or suspected.
    Here,
    /// Announced its intent to leave.
    Leaving,
    /// Declared dead without a leave intent.
    Failed,
    /// Gone after a leave intent.
    Left,
}

impl LastingCondition {
    /// Whether the member has neither failed nor left.
    pub(super) fn is_live(self) -> bool {
        matches!(self, LastingCondition::Here | LastingCondition::Leaving)
    }
}

/// A member's full state, as exchanged in a sync.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRow {
    /// Name, address, tags and versions.
    pub profile: Arc<Profile>,
    /// The incarnation that the row describes.
    pub incarnation: u64,
    /// The state at that incarnation.
    pub mark: LastingCondition,
    /// Seconds since it failed or left, so that all members reap it at about the same time.
    pub age: u32,
}

/// Reads one frame. Never panics; bounded by [`MAX_FRAME`].
pub fn decode(bytes: &[u8]) -> Result<SyncFrame, DecodeError> {
    let (_, wrapped) = envelope::take_label(bytes)?;
    let frame = envelope::unwrap(wrapped, MAX_FRAME, |content| {
        read::<SyncFrame>("gossip frame", content)
    })??;
    let rows = match &frame {
        SyncFrame::Open(open) => open.own.as_slice(),
        SyncFrame::Rows { rows, .. } => rows,
        SyncFrame::Digests { buckets } => {
            let all = buckets.iter().flat_map(|bucket| &bucket.digests);
            all.map(|digest| digest.incarnation)
                .try_for_each(check_incarnation)?;
            &[]
        }
        SyncFrame::Ping { .. }
        | SyncFrame::Ack
        | SyncFrame::Same
        | SyncFrame::Refused { .. }
        | SyncFrame::NameTaken { .. }
        | SyncFrame::Rejected { .. }
        | SyncFrame::Buckets { .. }
        | SyncFrame::Identify
        | SyncFrame::Introduction { .. }
        | SyncFrame::PingOriginal { .. }
        | SyncFrame::Told(_) => &[],
    };
    rows.iter()
        .map(|row| row.incarnation)
        .try_for_each(check_incarnation)?;
    Ok(frame)
}

/// Encodes `frame` for a peer that reads labels.
pub fn encode_labelled(cluster: Option<u64>, frame: &SyncFrame) -> Vec<u8> {
    envelope::add_label(cluster, &encode(frame))
}

/// The cluster that an encoded frame's label names.
pub fn cluster_of(bytes: &[u8]) -> Option<u64> {
    let (label, _) = envelope::take_label(bytes).ok()?;
    label?.cluster
}

/// Encodes `frame` for the wire.
pub fn encode(frame: &SyncFrame) -> Vec<u8> {
    let mut content = Vec::new();
    codec::encode_compact_into(&mut content, Versions::OURS.min, frame);
    assert!(
        content.len() <= MAX_FRAME,
        "frames are split before they grow this long"
    );
    envelope::wrap(&content)
}
