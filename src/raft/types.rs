//! openraft's type configuration.

use super::async_runtime::RaftRuntime;
use super::joint_change::JointChange;
use muster_model::{FormatLevel, NodeId, NodeName};
use muster_state::{Reply, Stamped};
use openraft::alias;
use openraft::raft::responder::Responder;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::marker::PhantomData;
use std::net::SocketAddr;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// A server's entry in the Raft configuration, besides its ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// Its node name, for operators.
    pub name: NodeName,
    /// Its advertised RPC address.
    pub addr: SocketAddr,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.addr)
    }
}

/// openraft's types for an agent: Raft IDs are node IDs, each term has one leader (Raft, section 5.2), an entry is a
/// [`Stamped`] command, and its result is a [`Reply`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Types<R>(PhantomData<R>);

impl<R: muster_runtime::Runtime> openraft::RaftTypeConfig for Types<R> {
    type D = Stamped;
    type R = Reply;
    type NodeId = NodeId;
    type Node = Server;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = JointChange;
    type Payload = openraft::EntryPayload<Stamped, Membership>;
    type Entry = openraft::impls::Entry<
        <Self::LeaderId as openraft::vote::RaftLeaderId>::Committed,
        Self::Payload,
    >;
    type AsyncRuntime = RaftRuntime<R>;
    type Responder<T>
        = ProposalResponder<T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// Delivers a proposal's outcome, and holds its in-flight permit. A dropped receiver is ignored.
pub struct ProposalResponder<T> {
    outcome: oneshot::Sender<T>,
    _place: OwnedSemaphorePermit,
    _reservation: Option<std::sync::Arc<dyn Send + Sync>>,
}

impl<T> ProposalResponder<T> {
    pub(super) fn new(
        outcome: oneshot::Sender<T>,
        place: OwnedSemaphorePermit,
        reservation: Option<std::sync::Arc<dyn Send + Sync>>,
    ) -> ProposalResponder<T> {
        ProposalResponder {
            outcome,
            _place: place,
            _reservation: reservation,
        }
    }
}

impl<R: muster_runtime::Runtime, T: Send + 'static> Responder<Types<R>, T>
    for ProposalResponder<T>
{
    fn on_complete(self, outcome: T) {
        let _ = self.outcome.send(outcome);
    }
}

/// A log entry: a command, a membership, or a new leader's no-op.
pub type LogEntry<R> = alias::EntryOf<Types<R>>;
/// What a log entry holds.
pub type Payload<R> = alias::PayloadOf<Types<R>>;
/// The format level needed to read an entry.
pub(super) fn needs<R: muster_runtime::Runtime>(payload: &Payload<R>) -> FormatLevel {
    match payload {
        Payload::<R>::Blank | Payload::<R>::Membership(_) => FormatLevel::FIRST,
        Payload::<R>::Normal(stamped) if stamped.checksum.is_some() => {
            stamped.command.needs().max(FormatLevel::OPTIONAL_FIELDS)
        }
        Payload::<R>::Normal(stamped) => stamped.command.needs(),
    }
}

/// An entry's term and index.
pub type LogId<R> = alias::LogIdOf<Types<R>>;
/// Whom a server voted for, or which leader it follows.
pub type Vote<R> = alias::VoteOf<Types<R>>;
/// The voters and non-voters of one configuration entry.
pub type Membership = openraft::Membership<NodeId, Server>;
/// A configuration and the entry that set it.
pub type StoredMembership<R> = alias::StoredMembershipOf<Types<R>>;
/// A snapshot's last entry and membership.
pub type SnapshotMeta<R> = alias::SnapshotMetaOf<Types<R>>;
