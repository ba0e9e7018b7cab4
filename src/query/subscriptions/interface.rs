//! Inputs and outputs of the subscriber state machine.

use super::MAX_VIEWS;
use super::confirmed::ViewCopy;
use super::wire::{SubscriptionReply, SubscriptionRequest};
use crate::{Answer, Query};
use muster_model::{Index, Instant};
use std::sync::Arc;
use std::time::Duration;

/// Limits on an agent's views.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubscriptionTuning {
    /// Minimum time between batches after the burst; zero disables the limit.
    pub fetch_interval: Duration,
    /// Number of batches allowed in a burst.
    pub fetch_burst: u32,
    /// Maximum number of views.
    pub most: usize,
}

impl Default for SubscriptionTuning {
    fn default() -> SubscriptionTuning {
        SubscriptionTuning {
            fetch_interval: Duration::ZERO,
            fetch_burst: 2,
            most: MAX_VIEWS,
        }
    }
}

/// An input to the subscriber.
#[derive(Debug, Clone, PartialEq)]
pub enum SubscriberInput {
    /// A reader uses this view, as returned by [`Query::view`].
    Want(Query),
    /// A client of this agent saw this index, so new views must not be older.
    Seen(Index),
    /// The response to the pending [`SubscriberOutput::Ask`].
    Reply(SubscriptionReply),
    /// The pending request failed.
    Failed,
    /// The server accepted a [`SubscriberOutput::Change`].
    Changed,
    /// The server rejected the change or did not respond.
    NotChanged,
    /// Switch to another server.
    Move,
    /// The host resumed from suspension and may have missed updates.
    Woke,
    /// No reader will use this view again.
    Release(Query),
}

/// An action for the driver.
#[derive(Debug, Clone, PartialEq)]
pub enum SubscriberOutput {
    /// Request the next batch. A new subscription may go to any server, and cancels requests in flight.
    Ask(SubscriptionRequest),
    /// Send changes to the set of views, alongside the pending long poll.
    Change(SubscriptionRequest),
    /// Cancel the requests in flight, which ends the subscription.
    HangUp,
    /// A view has a new result.
    Fill(Query, Arc<Answer>),
    /// The agent or the server has no capacity for this view: readers must query the servers directly.
    Refuse(Query),
    /// A view was evicted.
    Drop(Query),
    /// Log a protocol violation by the server.
    Fault(String),
    /// A confirmed view has a new version.
    Advance(Query, Arc<ViewCopy>),
    /// A confirmed view gets no timely updates until the next [`Advance`](SubscriberOutput::Advance).
    Suspend(Query),
}

/// The freshness reported with the last batch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LastContact {
    /// When the batch arrived.
    pub at: Instant,
    /// Whether the server knew a leader then.
    pub known_leader: bool,
    /// The server's time since its last leader contact.
    pub last_contact: Duration,
}
