//! Materialized views: query results that an agent caches and a server keeps current. A *cached* view serves reads
//! that may be slightly stale. A *confirmed* view serves the others, after a [`ViewConfirmation`] by the server.
//!
//! An agent has one subscription for all its views. [`SubscribedViews`] is the agent's side, a
//! [`Machine`](muster_model::Machine) that handles contents, eviction and retries. [`Publisher`] is the server's side
//! and tracks what was sent. Both keep their rows in the agent's [`Lists`](crate::results::Lists), so that a server
//! evaluates, diffs and encodes a change once for all subscribers. The publisher computes nothing long: it hands out a
//! [`PendingDelta`], which owns its inputs.
//!
//! Each token has views of its own, and the server authorizes each. Those that may see the same rows share them: the
//! server sends the rows for one, and refers the others to it ([`RowsUpdate::SameAs`]).
//!
//! The agent long-polls for the next [`UpdateBatch`], and each [`SubscriptionRequest`] acknowledges the previous one.
//! That gives back-pressure, and coalesces changes into one batch. Nothing is retransmitted: a lost batch ends the
//! subscription, and the agent starts another from what it holds ([`HeldRows`]).
//!
//! **Indexes never go back.** An agent sends the highest index that it has [`seen`](SubscriptionRequest::seen), and a
//! server responds only once it has applied that. Only a confirmed leader with a lower index may report that the
//! cluster was rebuilt ([`HistoryMatch::Anew`]).

mod batch;
mod confirmed;
mod deferred;
mod delta;
mod demand;
mod edit;
mod interface;
mod publisher;
mod recent;
mod scope;
mod subscriber;
#[cfg(test)]
pub(crate) mod tests;
mod version;
mod wire;

pub use batch::{BatchBuilder, PublishedChange};
pub use confirmed::{ConfirmationRequest, ConfirmedList, ViewConfirmation, ViewCopy, ViewId};
pub use delta::{Delta, HeldRows};
pub use demand::ViewDemand;
pub use interface::{LastContact, SubscriberInput, SubscriberOutput, SubscriptionTuning};
pub use publisher::{NumberedView, Publisher};
pub use recent::{RecentViews, ViewUse};
pub use subscriber::SubscribedViews;
pub(crate) use version::AnswerVersion;
pub use version::PendingDelta;
pub use wire::{
    HiddenRows, HistoryMatch, RowsUpdate, SubscriptionChanges, SubscriptionReply,
    SubscriptionRequest, UpdateBatch, ViewStamp, ViewState, ViewUpdate, WantedView,
};

use std::time::Duration;

/// Version of a delta whose rows have no optional fields.
const VERSION: u8 = 1;

/// Maximum views per agent. Reads that would need another go to the servers.
pub const MAX_VIEWS: usize = 8_192;
/// The most rows that a confirmed view may have to visit. A longer list is read from the servers.
const MAX_CONFIRMED_ROWS: usize = 32_768;
/// The same for its size.
pub const MAX_CONFIRMED_BYTES: usize = 8 << 20;
/// The size of all confirmed views of one agent. Rows that tokens share count once.
pub const MAX_CONFIRMED_BYTES_PER_AGENT: usize = 32 << 20;
/// Longest query that becomes a view, in encoded bytes.
const MAX_NAME_LEN: usize = 4_096;
/// Maximum views named in one request.
const NAMES_IN_REQUEST: usize = 1_024;
/// Maximum digests per request (256 KiB). Further views follow in later requests.
pub const MAX_DIGESTS: usize = 32_768;
/// Maximum size of a request's names and digests, which is all but a few bytes of it.
pub const REQUEST_BYTES: usize = NAMES_IN_REQUEST * MAX_NAME_LEN + MAX_DIGESTS * size_of::<u64>();
/// Soft limit on a batch's delta bytes, which bounds the delay for other users of the connection.
pub const BATCH_BYTES: usize = 256 << 10;
/// How long a subscription survives without the agent fetching a batch.
pub const SUBSCRIPTION_LIFE: Duration = Duration::from_secs(30);
/// A server without updates sends an empty batch after this long.
pub const HEARTBEAT: Duration = Duration::from_secs(10);
/// Minimum time between batches of one subscription, so that bursts of changes coalesce.
pub const MIN_BATCH_INTERVAL: Duration = Duration::from_millis(10);

const _: () = assert!(
    SUBSCRIPTION_LIFE.as_nanos() > 2 * HEARTBEAT.as_nanos(),
    "a subscription outlives one lost heartbeat"
);
const _: () = assert!(
    MIN_BATCH_INTERVAL.as_nanos() < HEARTBEAT.as_nanos(),
    "batches may follow one another faster than heartbeats"
);
const _: () = assert!(
    NAMES_IN_REQUEST <= MAX_VIEWS,
    "a request names no more views than an agent may have"
);

/// An update does not fit what the server sent before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a delta does not fit: {0}")]
pub struct MalformedUpdate(pub(super) &'static str);
