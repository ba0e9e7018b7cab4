//! Inputs and outputs of the gossip state machine.

use super::join_failure::JoinFailureKind;
use super::member::{IdentityConflict, MemberEvent, Tags};
use super::question::{Question, QuestionReply, QuestionResult, QuestionSpec};
use super::releases::UnsupportedMember;
use super::user_event::UserEvent;
use bytes::Bytes;
use muster_config::GossipTuning;
use muster_model::{Datacenter, NodeName};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The Lamport clocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Clocks {
    /// The clock of user events.
    pub events: u64,
    /// The clock of queries.
    pub questions: u64,
}

/// Whether a starting node was a member of the pool before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RejoinKind {
    /// First join, or after a graceful leave: earlier events are not delivered.
    New,
    /// A restart: events fired in the meantime are delivered, and none is delivered twice.
    Back,
}

/// Configuration of a [`super::Gossip`].
#[derive(Debug, Clone)]
pub struct GossipSetup {
    /// The local node's name, unique in the pool.
    pub name: NodeName,
    /// Advertised address, for UDP and TCP.
    pub addr: SocketAddr,
    /// The local node's initial tags.
    pub tags: Tags,
    /// Initial incarnation. Must exceed any that this node used before a restart.
    pub incarnation: u64,
    /// Lamport times of the last events and queries delivered before a restart. The clocks resume from them.
    pub clocks: Clocks,
    /// See [`RejoinKind`].
    pub homecoming: RejoinKind,
    /// Members of another datacenter (tag `dc`) are rejected. `None` admits all (WAN).
    pub datacenter: Option<Datacenter>,
    /// SWIM's and Lifeguard's parameters.
    pub tuning: GossipTuning,
    /// Failed members are reaped after this long (72 h).
    pub reconnect_timeout: Duration,
    /// Left members are reaped after this long (24 h).
    pub tombstone_timeout: Duration,
    /// How long a leaving member waits for its broadcast to propagate (3 s).
    pub leave_propagation: Duration,
    /// Seed of the random number generator.
    pub seed: u64,
}

/// Identifies a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StreamId {
    /// Outbound; numbered by the state machine.
    Dialed(u64),
    /// Inbound; numbered by the driver, which never reuses a number.
    Accepted(u64),
}

/// What can happen on a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamEvent {
    /// The connection is established.
    Opened,
    /// A frame arrived.
    Frame(Bytes),
    /// The remote host refused the connection.
    Refused {
        /// Why, for the operator.
        reason: String,
    },
    /// The stream ended, or connecting failed.
    Closed {
        /// Why, for the operator.
        reason: String,
    },
    /// The stream ended for a cause that the driver knows.
    Failed {
        /// The cause, for programs.
        kind: JoinFailureKind,
        /// The cause, for people.
        reason: String,
    },
}

/// Whether a force-leave also removes the member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prune {
    /// The member stays listed as left until its tombstone expires.
    Keep,
    /// The member is removed from the member lists.
    Forget,
}

/// An input to the state machine.
#[derive(Debug, Clone)]
pub enum GossipInput {
    /// A datagram arrived.
    Datagram {
        /// The sender's address.
        from: SocketAddr,
        /// The datagram's payload.
        bytes: Bytes,
    },
    /// Something happened on a stream.
    Stream {
        /// The stream concerned.
        id: StreamId,
        /// What happened to it.
        event: StreamEvent,
    },
    /// Join through these addresses; answered by [`GossipOutput::Joined`].
    Join {
        /// Echoed in the response.
        ticket: u64,
        /// The addresses to contact.
        addrs: Vec<SocketAddr>,
    },
    /// Members known before a restart: dial them until they are found.
    Remember {
        /// Their last known addresses.
        addrs: Vec<SocketAddr>,
    },
    /// Leave gracefully; answered by [`GossipOutput::Departed`].
    Leave,
    /// Mark a failed member as left.
    ForceLeave {
        /// The failed member's name.
        name: NodeName,
        /// See [`Prune`].
        prune: Prune,
    },
    /// Servers that reserve their datacenters' names in the WAN pool, even while they are not members.
    KnownClusters(super::ClustersByServer),
    /// Whether the host has the advertised address. Without it this node lets the pool declare it failed.
    HasAddress(bool),
    /// Replace the local tags.
    SetTags {
        /// The complete new set.
        tags: Tags,
    },
    /// Fire a user event of at most [`super::MAX_SAID`] bytes. The state machine assigns its Lamport time.
    Fire {
        /// The event to send to all members.
        event: UserEvent,
    },
    /// Start a query; answered by [`GossipOutput::Said`] and [`GossipOutput::Finished`]. At most [`super::MAX_SAID`]
    /// bytes.
    Ask {
        /// Echoed in the responses.
        ticket: u64,
        /// Random, unique query ID.
        id: u128,
        /// The query and its filters.
        ask: QuestionSpec,
    },
    /// Respond to a query ([`GossipOutput::Asked`]) with at most [`super::MAX_SAID`] bytes.
    Say {
        /// The query being answered.
        question: Arc<Question>,
        /// The response or acknowledgement.
        word: QuestionReply,
    },
    /// This agent belongs to the cluster with this ID. Servers of other clusters are dropped.
    SetCluster(u64),
    /// Leave the pool, forget its members, and belong to this cluster, or to the next one that is joined.
    SwitchCluster(Option<u64>),
    /// Like [`GossipInput::Ask`], but sent to each of `members` and to nobody else.
    AskDirectly {
        /// Echoed in the responses.
        ticket: u64,
        /// Random, unique query ID.
        id: u128,
        /// The query and its filters.
        ask: QuestionSpec,
        /// Those that are not live members are skipped.
        members: Vec<NodeName>,
    },
}

/// An action for the driver, or a notification for the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GossipOutput {
    /// Send a datagram.
    Send {
        /// The receiver's address.
        to: SocketAddr,
        /// The encoded datagram.
        bytes: Bytes,
    },
    /// Connect, and report success or failure within [`GossipTuning::tcp_timeout`].
    Dial {
        /// Identifies the new stream.
        id: StreamId,
        /// The address to connect to.
        to: SocketAddr,
    },
    /// Write a frame.
    StreamSend {
        /// The stream that the frame is written to.
        id: StreamId,
        /// The encoded frame.
        frame: Bytes,
    },
    /// Flush and close. The state machine no longer tracks the stream.
    StreamClose {
        /// The stream to close.
        id: StreamId,
    },
    /// A member changed.
    Event(MemberEvent),
    /// A node was rejected for an identity conflict, or claims the local node's identity.
    Conflict(IdentityConflict),
    /// An agent was turned away for its release.
    TurnedAway(UnsupportedMember),
    /// A join is done.
    Joined {
        /// The ticket of the join request.
        ticket: u64,
        /// Number of addresses contacted successfully.
        contacted: usize,
        /// The addresses that failed, with reasons.
        failures: Vec<(SocketAddr, String)>,
        /// The kinds of the failures of addresses that were dialled.
        kinds: BTreeMap<SocketAddr, JoinFailureKind>,
        /// Whether one failed because another member has this node's name.
        has_name_conflict: bool,
    },
    /// The leave is complete and has had time to propagate.
    Departed,
    /// Delivers a user event, local ones included: at most once, in causal order. The agent applies its filters.
    Fired(Arc<UserEvent>),
    /// Delivers a query, local ones included, at most once. Respond with [`GossipInput::Say`].
    Asked(Arc<Question>),
    /// A member's response to a local query.
    Said {
        /// The query's ticket.
        ticket: u64,
        /// The member that answered.
        by: NodeName,
        /// The response or acknowledgement.
        word: QuestionReply,
    },
    /// A local query has enough final responses, or has timed out.
    Finished {
        /// The query's ticket.
        ticket: u64,
        /// How many members were queried, and which did not respond.
        tally: QuestionResult,
    },
}
