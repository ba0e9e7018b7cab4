//! Views: answers that an agent holds and a server keeps current, so that reads which may be a moment old cost nothing
//! but memory.
//!
//! An agent has one subscription, whatever the number of its views. [`SubscribedViews`] is the agent's side, a
//! [`Machine`](crate::model::Machine): which views are wanted, what each holds, when one is dropped, when to try again.
//! [`Publisher`] is a server's account of one subscription: what was sent, hence what to send. [`AnswerCache`] holds
//! the newest answer of every view that anybody subscribes to, so that a change is evaluated, compared and encoded once
//! for all of them.
//!
//! The agent asks for the next [`UpdateBatch`] and the server answers when there is one; with the next
//! [`SubscriptionRequest`] the agent says that it took it. So there is back-pressure by itself, what changes meanwhile
//! adds up to one batch, and nothing needs to be kept to be sent again: if a batch is lost, so is the subscription, and
//! the agent begins another with what it holds ([`HeldRows`]).
//!
//! **Indexes never go back.** An agent tells the highest index it has [`seen`](SubscriptionRequest::seen); a server
//! answers when it has applied that much. Only a leader that proved itself and has less may say that the cluster began
//! anew ([`HistoryMatch::Anew`]).

mod answer_cache;
mod delta;
mod edit;
mod interface;
mod pace;
mod publisher;
mod recent;
mod scope;
mod subscriber;
#[cfg(test)]
mod tests;
mod wire;

pub use answer_cache::AnswerCache;
pub use delta::{Delta, HeldRows};
pub use interface::{LastContact, SubscriberInput, SubscriberOutput, SubscriptionTuning};
pub use publisher::{PublishedChange, Publisher};
pub use recent::{RecentViews, ViewUse};
pub use subscriber::SubscribedViews;
pub use wire::{HistoryMatch, SubscriptionChanges, SubscriptionReply, SubscriptionRequest, UpdateBatch, ViewState, ViewUpdate, WantedView};

use std::time::Duration;

/// The encoding of deltas.
const VERSION: u8 = 1;

/// Most views of one agent. The reads that would need one more are answered by the servers.
pub const MAX_VIEWS: usize = 8_192;
/// Longest query that becomes a view, in encoded bytes.
const MAX_NAME_LEN: usize = 4_096;
/// Most views named in one request.
const NAMES_IN_REQUEST: usize = 1_024;
/// Most digests in one request: 256 KiB. Views beyond are named in further requests.
pub const MAX_DIGESTS: usize = 32_768;
/// The longest request, but for its few other fields: all names and all digests that go into one.
pub const REQUEST_BYTES: usize = NAMES_IN_REQUEST * MAX_NAME_LEN + MAX_DIGESTS * size_of::<u64>();
/// Bytes of deltas from which on no further one goes into a batch: what computing and sending it costs the others who
/// share the connection.
pub const BATCH_BYTES: usize = 256 << 10;
/// How long an agent that takes no batch keeps its subscription.
pub const SUBSCRIPTION_LIFE: Duration = Duration::from_secs(30);
/// A server with nothing to tell says so after this long.
pub const HEARTBEAT: Duration = Duration::from_secs(10);
/// Batches of one subscription follow one another by at least this: a burst of changes makes one.
pub const MIN_BATCH_INTERVAL: Duration = Duration::from_millis(10);

const _: () = assert!(SUBSCRIPTION_LIFE.as_nanos() > 2 * HEARTBEAT.as_nanos(), "a subscription outlives one lost heartbeat");
const _: () = assert!(MIN_BATCH_INTERVAL.as_nanos() < HEARTBEAT.as_nanos(), "batches may follow one another faster than heartbeats");
const _: () = assert!(NAMES_IN_REQUEST <= MAX_VIEWS, "a request names no more views than an agent may have");

/// What a server sent does not fit what it sent before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a delta does not fit: {0}")]
pub struct MalformedUpdate(pub(super) &'static str);

crate::renamed_constant!(LEAST_PAUSE: Duration = MIN_BATCH_INTERVAL);
crate::renamed_constant!(MOST_DIGESTS: usize = MAX_DIGESTS);
crate::renamed_constant!(MOST_VIEWS: usize = MAX_VIEWS);
