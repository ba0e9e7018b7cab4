//! Datagram format: at most one probe message, followed by piggybacked broadcasts (rumors).

use super::envelope::{self, EnvelopeError};
use super::member::{Profile, Versions};
use super::position::CompactCoordinate;
use super::question::{Question, RelayedReply};
use super::user_event::UserEvent;
use muster_model::{NodeName, codec};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;

/// Maximum decompressed size of a datagram.
pub const MAX_CONTENT: usize = 64 * 1024;

/// Highest incarnation accepted. Incarnations grow by one per refutation, so a higher one is bogus.
pub const MAX_INCARNATION: u64 = 1 << 48;

/// Maximum rumors per packet: the count is one byte on the wire.
pub const MAX_RUMORS: usize = 250;

/// One datagram's content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packet {
    /// The probe message, if any.
    pub head: Option<ProbeMessage>,
    /// Piggybacked broadcasts.
    pub rumors: Vec<Rumor>,
}

/// Probing (SWIM section 4.1, nacks from Lifeguard section IV-A). Answers go to the datagram's source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProbeMessage {
    /// Direct probe, answered by an ack.
    Ping {
        /// Echoed in the ack.
        seq: u32,
        /// The intended recipient. Any other node ignores the ping.
        to: NodeName,
        /// The sender. The ack carries any claim against it.
        from: NodeName,
    },
    /// Acknowledges a direct or indirect ping.
    Ack {
        /// Sequence number of the ping.
        seq: u32,
    },
    /// The target of an indirect ping did not respond.
    Nack {
        /// Sequence number of the indirect ping request.
        seq: u32,
    },
    /// Requests an indirect ping (SWIM's ping-req).
    AskPing {
        /// Echoed in the ack or nack.
        seq: u32,
        /// The member to ping.
        to: NodeName,
        /// The target's address.
        addr: SocketAddr,
    },
    /// An ack with the sender's coordinate. Never relayed, so that it measures a single round trip.
    AckAt {
        /// Sequence number of the ping.
        seq: u32,
        /// The sender's network coordinate.
        position: CompactCoordinate,
    },
    /// A response to the recipient's query.
    Say(RelayedReply),
    /// Asks the recipient to relay a query response.
    Pass {
        /// The originator of the query.
        to: NodeName,
        /// The response to relay.
        saying: RelayedReply,
    },
    /// A query that the recipient does not pass on. Since version 5.
    Ask {
        /// The intended recipient.
        to: NodeName,
        /// Milliseconds since the query began if this is a retransmission, and otherwise 0.
        age: u32,
        /// The query itself.
        question: Arc<Question>,
    },
}

/// A broadcast message, usually about one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rumor {
    /// A member's announcement of itself.
    Alive(Alive),
    /// A claim about a member.
    Claim(Claim),
    /// A user event.
    Event(Arc<UserEvent>),
    /// A query.
    Question(Arc<Question>),
}

impl Rumor {
    /// The member that it is about, if any.
    pub fn about(&self) -> Option<&NodeName> {
        match self {
            Rumor::Alive(alive) => Some(&alive.profile.name),
            Rumor::Claim(claim) => Some(&claim.about),
            Rumor::Event(_) | Rumor::Question(_) => None,
        }
    }

    /// Lamport time. Membership messages have none and sort first.
    pub(super) fn lamport(&self) -> u64 {
        match self {
            Rumor::Alive(_) | Rumor::Claim(_) => 0,
            Rumor::Event(event) => event.at,
            Rumor::Question(question) => question.at,
        }
    }
}

/// SWIM's alive message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alive {
    /// Name, address, tags and versions.
    pub profile: Arc<Profile>,
    /// Higher is newer.
    pub incarnation: u64,
}

/// A claim about a member at an incarnation. The member refutes it with a higher one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// What is claimed.
    pub kind: ClaimKind,
    /// The member.
    pub about: NodeName,
    /// The incarnation that the claim applies to.
    pub incarnation: u64,
    /// The originator of the claim.
    pub by: NodeName,
}

/// Kinds of claim about a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClaimKind {
    /// It failed a probe.
    Suspect,
    /// Its suspicion timed out.
    Failed,
    /// Leave intent. A later failure counts as a leave.
    Leaving,
    /// It left gracefully, or failed after a leave intent.
    Left,
    /// An operator pruned it.
    Pruned,
}

/// Why a datagram or frame could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Invalid envelope.
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    /// Invalid content.
    #[error(transparent)]
    Content(#[from] codec::CodecError),
    /// The protocol version is no longer supported; its bytes could be misread.
    #[error("gossip version {found} is no longer understood: the oldest is {}", Versions::OURS.min)]
    Retired {
        /// The version received.
        found: u8,
    },
    /// An implausibly high number.
    #[error("incarnation {0} is beyond {MAX_INCARNATION}")]
    Incarnation(u64),
}

/// Decodes one datagram. Never panics and never allocates more than [`MAX_CONTENT`] and a multiple of the actual
/// content.
pub fn decode(datagram: &[u8]) -> Result<Packet, DecodeError> {
    let (_, wrapped) = envelope::take_label(datagram)?;
    let packet = envelope::unwrap(wrapped, MAX_CONTENT, |content| {
        read::<Packet>("gossip packet", content)
    })??;
    for rumor in &packet.rumors {
        check_incarnation(match rumor {
            Rumor::Alive(alive) => alive.incarnation,
            Rumor::Claim(claim) => claim.incarnation,
            Rumor::Event(_) | Rumor::Question(_) => 0,
        })?;
    }
    Ok(packet)
}

/// Decodes a packet or frame, rejecting unsupported versions.
pub(super) fn read<T: DeserializeOwned>(
    what: &'static str,
    content: &[u8],
) -> Result<T, DecodeError> {
    match content.first() {
        Some(&found) if found < Versions::OURS.min => Err(DecodeError::Retired { found }),
        Some(_) | None => Ok(codec::decode_compact(what, Versions::OURS.max, content)?),
    }
}

pub(super) fn check_incarnation(incarnation: u64) -> Result<(), DecodeError> {
    if incarnation > MAX_INCARNATION {
        Err(DecodeError::Incarnation(incarnation))
    } else {
        Ok(())
    }
}

/// Encodes a rumor once, for reuse in every retransmission.
pub(super) fn encode_rumor(rumor: &Rumor) -> Arc<[u8]> {
    let mut bytes = Vec::new();
    codec::encode_compact_into(&mut bytes, 0, rumor);
    Arc::from(&bytes[1..])
}

/// Builds a packet from a head and encoded rumors.
#[derive(Debug)]
pub(super) struct PacketBuilder {
    content: Vec<u8>,
    count_at: usize,
    headless: Headless,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Headless {
    Yes,
    No,
}

impl PacketBuilder {
    pub fn new(version: u8, head: Option<&ProbeMessage>) -> PacketBuilder {
        let mut content = Vec::with_capacity(256);
        codec::encode_compact_into(&mut content, version, &head);
        let count_at = content.len();
        content.push(0);
        let headless = if head.is_none() {
            Headless::Yes
        } else {
            Headless::No
        };
        PacketBuilder {
            content,
            count_at,
            headless,
        }
    }

    /// Bytes so far, envelope included.
    pub fn len(&self) -> usize {
        self.content.len() + 1
    }

    pub fn rumors(&self) -> usize {
        usize::from(self.content[self.count_at])
    }

    /// Whether the packet is still empty.
    pub fn is_bare(&self) -> bool {
        self.headless == Headless::Yes && self.rumors() == 0
    }

    /// Appends a rumor made by [`encode_rumor`].
    pub fn push(&mut self, rumor: &[u8]) {
        assert!(self.rumors() < MAX_RUMORS, "the count is one byte");
        self.content[self.count_at] += 1;
        self.content.extend_from_slice(rumor);
    }

    pub fn finish(self) -> Vec<u8> {
        envelope::wrap(&self.content)
    }
}

/// Encodes `packet` as a datagram.
///
/// # Panics
/// If it holds more than [`MAX_RUMORS`].
pub fn encode(packet: &Packet) -> Vec<u8> {
    let mut builder = PacketBuilder::new(Versions::OURS.min, packet.head.as_ref());
    for rumor in &packet.rumors {
        builder.push(&encode_rumor(rumor));
    }
    builder.finish()
}
