//! Inputs and outputs of the anti-entropy state machine.

use crate::local::{LocalView, TouchedRegistration};
use muster_model::NodeId;
use muster_query::WholeNode;
use muster_state::nodes::NodeSpec;
use muster_state::{CatalogCommand, WriteOrder};
use std::sync::Arc;
use std::time::Duration;

/// Identifies a write. Strictly increasing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub u64);

/// Identifies a fetch. Strictly increasing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FetchId(pub u64);

/// Configuration of the anti-entropy state machine.
#[derive(Debug, Clone)]
pub struct SyncSetup {
    /// The agent's node ID.
    pub id: NodeId,
    /// Restart counter, from 1, which orders writes across restarts. If it is too low (a restored data directory), the
    /// first reply corrects it.
    pub life: u64,
    /// The agent's node as the catalog should have it.
    pub node: NodeSpec,
    /// How long an output-only change may be deferred (`check_update_interval`). Zero writes it immediately.
    pub check_update_interval: Duration,
    /// Seed of the random number generator.
    pub seed: u64,
}

/// An input to the state machine.
#[derive(Debug, Clone)]
pub enum SyncInput {
    /// The local registrations changed.
    Local {
        /// The complete new set.
        view: LocalView,
        /// The registrations that changed.
        touched: Vec<TouchedRegistration>,
    },
    /// The desired node row changed.
    Node(NodeSpec),
    /// The result of a fetch. Ignored unless it is the current fetch.
    Fetched {
        /// The fetch that completed.
        fetch: FetchId,
        /// The node's rows; `None` if the catalog has no such node.
        found: Option<WholeNode>,
    },
    /// The catalog could not be read.
    FetchFailed(FetchId),
    /// A write completed. Ignored unless it is in flight.
    Written {
        /// The write that completed.
        write: WriteId,
        /// Whether the catalog accepted the write.
        outcome: WriteOutcome,
    },
    /// The number of live members changed.
    Members(usize),
    /// A server is reachable again, or there is a leader again.
    ServerFound,
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOutcome {
    /// Applied.
    Done,
    /// Rejected; an immediate retry is pointless.
    Refused(String),
    /// Denied by ACLs. That may change soon: operators often start agents before setting their tokens.
    Denied(String),
    /// Not applied: writes of this `life` are fenced off ([`muster_state::Reply::Superseded`]). The change is written
    /// again.
    Superseded {
        /// The restart counter that is fenced off.
        life: u64,
    },
    /// No response, or no server: it may have been applied, or may still be.
    Unknown,
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all outputs are writes, at most a handful at once"
)]
pub enum SyncOutput {
    /// Read all of the node's rows ([`muster_query::Query::WholeNode`], not stale), and report
    /// [`SyncInput::Fetched`] or [`SyncInput::FetchFailed`].
    Fetch(FetchId),
    /// Send a write, and report [`SyncInput::Written`]. At most [`super::MAX_UNDER_WAY`] and a barrier are in flight,
    /// and never two for the same row.
    Write {
        /// Identifies the write.
        write: WriteId,
        /// Position among the agent's writes.
        order: WriteOrder,
        /// The change to apply.
        command: CatalogCommand,
        /// The ACL token; if empty, the agent's.
        token: String,
    },
    /// Adopt the catalog's tags for a service with tag override ([`crate::local::Local::take_tags`]).
    TakeTags {
        /// The service's ID.
        service: Arc<str>,
        /// The catalog's tags.
        tags: Vec<String>,
    },
    /// Log a rejected write. Emitted once per reason; the next full sync retries the write.
    Refused {
        /// What was to be written.
        subject: WriteSubject,
        /// The servers' reason.
        reason: String,
        /// Whether ACLs denied it.
        is_denied: bool,
    },
}

/// The row that a write targets.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteSubject {
    /// The node itself.
    Node,
    /// A service.
    Service(Arc<str>),
    /// A check.
    Check(Arc<str>),
}

impl std::fmt::Display for WriteSubject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            WriteSubject::Node => f.write_str("the node"),
            WriteSubject::Service(id) => write!(f, "service {id:?}"),
            WriteSubject::Check(id) => write!(f, "check {id:?}"),
        }
    }
}
