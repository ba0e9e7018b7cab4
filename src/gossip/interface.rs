//! What goes into the machine and what comes out.

use super::member::{IdentityConflict, MemberEvent, Tags};
use super::question::{Question, QuestionReply, QuestionResult, QuestionSpec};
use super::user_event::UserEvent;
use crate::config::GossipTuning;
use crate::model::{Datacenter, NodeName};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Logical times.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Clocks {
    /// The clock of user events.
    pub events: u64,
    /// The clock of questions.
    pub questions: u64,
}

/// Whether a node that starts is known to the pool it looks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RejoinKind {
    /// It comes to a pool for the first time, or has left it in order: what was fired before is nothing to it.
    New,
    /// It was a member in an earlier life: what was fired since is told to it, and nothing it was told of before.
    Back,
}

/// What a machine is made of.
#[derive(Debug, Clone)]
pub struct GossipSetup {
    /// Our name, unique in the pool.
    pub name: NodeName,
    /// Where others reach us, UDP and TCP.
    pub addr: SocketAddr,
    /// Our tags.
    pub tags: Tags,
    /// Where our incarnation starts: above whatever an earlier life of this node has used.
    pub incarnation: u64,
    /// Up to which logical times an earlier life of this node was told of events and questions: ours go on from there.
    pub clocks: Clocks,
    /// See [`RejoinKind`].
    pub homecoming: RejoinKind,
    /// Members of another datacenter (tag `dc`) are refused. `None` lets everybody in (WAN).
    pub datacenter: Option<Datacenter>,
    /// SWIM's and Lifeguard's parameters.
    pub tuning: GossipTuning,
    /// Failed members are forgotten after this long (72 h).
    pub reconnect_timeout: Duration,
    /// Left members are forgotten after this long (24 h).
    pub tombstone_timeout: Duration,
    /// How long a leaving member waits after its news went out (3 s).
    pub leave_propagation: Duration,
    /// Seed of all the machine's chance.
    pub seed: u64,
}

/// A stream, named by whoever began it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StreamId {
    /// Numbered by the machine.
    Dialed(u64),
    /// Numbered by the driver, never twice the same.
    Accepted(u64),
}

/// What can happen on a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamEvent {
    /// The connection stands.
    Opened,
    /// A frame arrived.
    Frame(Bytes),
    /// It never came to be: the machine at that address says that nobody listens there.
    Refused {
        /// Why, for the operator.
        reason: String,
    },
    /// It ended, or never came to be.
    Closed {
        /// Why, for the operator.
        reason: String,
    },
}

/// Whether a forced leave also forgets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prune {
    /// It stays listed as left until its tombstone expires.
    Keep,
    /// It vanishes from the member lists.
    Forget,
}

/// What can happen to the machine.
#[derive(Debug, Clone)]
pub enum GossipInput {
    /// A datagram arrived.
    Datagram {
        /// The sender's address.
        from: SocketAddr,
        /// Its bytes.
        bytes: Bytes,
    },
    /// Something happened on a stream.
    Stream {
        /// The stream's number.
        id: StreamId,
        /// What happened to it.
        event: StreamEvent,
    },
    /// Contact these addresses; answered by [`GossipOutput::Joined`].
    Join {
        /// Repeated in the answer.
        ticket: u64,
        /// The addresses to contact.
        addrs: Vec<SocketAddr>,
    },
    /// These were members in an earlier life: dial them until they are known.
    Remember {
        /// Where they were.
        addrs: Vec<SocketAddr>,
    },
    /// Leave in order; answered by [`GossipOutput::Departed`].
    Leave,
    /// A failed member is not coming back.
    ForceLeave {
        /// The failed member's name.
        name: NodeName,
        /// See [`Prune`].
        prune: Prune,
    },
    /// These servers hold their datacenters' names in the WAN pool, also while they are no members.
    KnownClusters(super::ClustersByServer),
    /// We have new tags.
    SetTags {
        /// All of them.
        tags: Tags,
    },
    /// Fire an event. Its logical time is set here. At most [`super::MAX_SAID`] bytes.
    Fire {
        /// The event to send to all members.
        event: UserEvent,
    },
    /// Ask everybody; answered by [`GossipOutput::Said`] and [`GossipOutput::Finished`]. At most [`super::MAX_SAID`]
    /// bytes.
    Ask {
        /// Repeated in the answers.
        ticket: u64,
        /// What names it: random, never twice the same.
        id: u128,
        /// The question, and who is to answer it.
        ask: QuestionSpec,
    },
    /// What this agent says to a question ([`GossipOutput::Asked`]). An answer has at most [`super::MAX_SAID`] bytes.
    Say {
        /// The question that is answered.
        question: Arc<Question>,
        /// The answer, or that the question arrived.
        word: QuestionReply,
    },
}

/// What the machine decides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GossipOutput {
    /// Send a datagram.
    Send {
        /// The receiver's address.
        to: SocketAddr,
        /// Its bytes.
        bytes: Bytes,
    },
    /// Connect, and say so or say why not, within [`GossipTuning::tcp_timeout`].
    Dial {
        /// Names the stream from now on.
        id: StreamId,
        /// The address to connect to.
        to: SocketAddr,
    },
    /// Write a frame.
    StreamSend {
        /// The stream that the frame is written to.
        id: StreamId,
        /// Its bytes.
        frame: Bytes,
    },
    /// Flush and close. The machine has forgotten the stream.
    StreamClose {
        /// The stream to close.
        id: StreamId,
    },
    /// A member changed.
    Event(MemberEvent),
    /// Somebody was not let in, or claims what is ours.
    Conflict(IdentityConflict),
    /// A join is done.
    Joined {
        /// The ticket that came with the request to join.
        ticket: u64,
        /// How many were contacted.
        contacted: usize,
        /// Who was not, and why.
        failures: Vec<(SocketAddr, String)>,
    },
    /// We have left, and everyone had time to hear it.
    Departed,
    /// An event, each at most once, our own too, after those its origin had been told of when it fired it. Whether it
    /// concerns us is for the agent to find out.
    Fired(Arc<UserEvent>),
    /// A question, each at most once, our own too: to be answered by [`GossipInput::Say`].
    Asked(Arc<Question>),
    /// A member's word to a question of ours.
    Said {
        /// The ticket that came with the question.
        ticket: u64,
        /// The member that answered.
        by: NodeName,
        /// Its answer, or that it got the question.
        word: QuestionReply,
    },
    /// Enough members have said their last word to a question of ours, or its time is over.
    Finished {
        /// The ticket that came with the question.
        ticket: u64,
        /// How many were asked, and who kept silent.
        tally: QuestionResult,
    },
}
