//! What an agent's views are told and what they decide.

use super::MAX_VIEWS;
use super::wire::{SubscriptionReply, SubscriptionRequest};
use crate::logic::query::{Answer, Query};
use crate::model::{Index, Instant};
use std::sync::Arc;
use std::time::Duration;

/// Bounds of an agent's views.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubscriptionTuning {
    /// The least time between two batches once the burst is over; zero is no bound.
    pub fetch_interval: Duration,
    /// Batches taken without a pause between them.
    pub fetch_burst: u32,
    /// Most views.
    pub most: usize,
}

impl Default for SubscriptionTuning {
    fn default() -> SubscriptionTuning {
        SubscriptionTuning { fetch_interval: Duration::ZERO, fetch_burst: 2, most: MAX_VIEWS }
    }
}

/// What can happen to an agent's views.
#[derive(Debug, Clone, PartialEq)]
pub enum SubscriberInput {
    /// A reader uses this view: one of those that [`Query::view`] names.
    Want(Query),
    /// A client of this agent saw this index: views that come to be from now on are not older.
    Seen(Index),
    /// The server's answer to the [`SubscriberOutput::Ask`] under way.
    Reply(SubscriptionReply),
    /// There was none.
    Failed,
    /// The server took an [`SubscriberOutput::Change`].
    Changed,
    /// The server did not take it, or gave no answer.
    NotChanged,
    /// Another server is to be asked from now on.
    Move,
    /// This machine was suspended: what a server would have told meanwhile, nobody heard.
    Woke,
}

/// What an agent's views decide.
#[derive(Debug, Clone, PartialEq)]
pub enum SubscriberOutput {
    /// Ask a server for the next batch. Without a subscription that is any server, and whatever else is under way is
    /// given up.
    Ask(SubscriptionRequest),
    /// Tell the server of this subscription what changed, beside the question that waits there.
    Change(SubscriptionRequest),
    /// Give up what is under way: the subscription ends.
    HangUp,
    /// A view has a new answer.
    Fill(Query, Arc<Answer>),
    /// There is no room for this view, here or at the server: readers ask the servers themselves.
    Refuse(Query),
    /// A view is no longer held.
    Drop(Query),
    /// The server broke the rules; for the log.
    Fault(String),
}

/// What the servers vouched for last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LastContact {
    /// When the last batch came.
    pub at: Instant,
    /// Whether the server knew a leader then.
    pub known_leader: bool,
    /// How long before it had heard from it.
    pub last_contact: Duration,
}
