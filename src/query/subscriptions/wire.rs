//! The RPC messages of subscriptions.

use super::BATCH_BYTES;
use super::HeldRows;
use crate::Query;
use bytes::Bytes;
use muster_model::simulation::bound;
use muster_model::{Index, octets};
use muster_state::IndexMarks;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A batch of this size takes half a second at 1 Mbit/s.
const LARGE_BATCH_BYTES: usize = 64 << 10;

/// Requests the next batch and acknowledges the previous one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionRequest {
    /// The subscription ID; `None` starts a new one.
    pub subscription: Option<u64>,
    /// Nothing older than this may be sent: clients of the agent have seen it.
    pub seen: Index,
    /// Views to add and remove.
    pub changes: SubscriptionChanges,
}

/// Changes to an agent's set of views.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionChanges {
    /// New views.
    pub add: Vec<WantedView>,
    /// Numbers of views it has dropped.
    pub remove: Vec<u64>,
}

impl SubscriptionChanges {
    /// Whether there are no changes.
    pub fn is_empty(&self) -> bool {
        self.add.is_empty() && self.remove.is_empty()
    }
}

/// A view an agent wants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedView {
    /// Identifies the view in updates. Chosen by the agent, and not reused within a subscription.
    pub number: u64,
    /// The view's query.
    pub query: Query,
    /// Digests of the rows that the agent already holds.
    pub holding: Option<HeldRows>,
}

/// The response to a [`SubscriptionRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SubscriptionReply {
    /// Updates, or an empty heartbeat.
    Batch(UpdateBatch),
    /// Unknown or expired subscription: the agent starts another.
    Unknown,
    /// The server has not applied the agent's index and cannot tell whether it exists: the agent tries another.
    Behind,
    /// The server is at its subscription limit, or stops: the agent tries another.
    Full,
}

/// Updates to an agent's views.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UpdateBatch {
    /// The subscription ID.
    pub subscription: u64,
    /// The highest index that the batch reflects.
    pub index: Index,
    /// Whether the history is the one the agent has seen.
    pub history: HistoryMatch,
    /// Whether the server knows a leader.
    pub known_leader: bool,
    /// Time since the last leader contact; zero on the leader.
    pub last_contact: Duration,
    /// At most one for each view.
    pub news: Vec<ViewUpdate>,
}

impl UpdateBatch {
    /// What to send first if this batch is large. On a slow link it delays every other view's changes, and an agent
    /// cannot tell that from silence. An announced batch that is late makes it send their watchers to the servers.
    ///
    /// An announcement says nothing about the state. It names the views that make up most of the batch.
    pub fn announcement(&self) -> Option<UpdateBatch> {
        let bytes = self.delta_bytes();
        if bytes < bound("view-batch", LARGE_BATCH_BYTES, 16 << 10) {
            return None;
        }

        let is_large =
            |update: &&ViewUpdate| update.verdict.delta_bytes() * self.news.len() >= bytes;
        let news = self.news.iter().filter(is_large).map(|update| ViewUpdate {
            number: update.number,
            verdict: ViewState::Announced,
        });
        Some(UpdateBatch {
            news: news.collect(),
            ..*self
        })
    }

    pub(super) fn is_announcement(&self) -> bool {
        self.news
            .first()
            .is_some_and(|it| it.verdict == ViewState::Announced)
    }

    /// Whether it has reached the size at which a server leaves further updates for the next.
    pub(super) fn is_full(&self) -> bool {
        self.delta_bytes() >= bound("view-batch", BATCH_BYTES, 1)
    }

    /// The size of its deltas, which is nearly all of it.
    pub fn delta_bytes(&self) -> usize {
        self.news.iter().map(|it| it.verdict.delta_bytes()).sum()
    }
}

/// Whether a server's history is the one an agent has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryMatch {
    /// The same history.
    Same,
    /// The cluster was rebuilt, and its indexes restarted.
    Anew,
}

/// An update to one view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewUpdate {
    /// The number that the agent gave the view.
    pub number: u64,
    /// The change or rejection.
    pub verdict: ViewState,
}

/// The content of an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ViewState {
    /// Never sent. It keeps the numbers of the later variants.
    Changed(#[serde(with = "octets")] Bytes),
    /// Rejected: too many views, or not a valid view.
    Refused,
    /// Never sent, like `Changed`.
    Filtered(#[serde(with = "octets")] Bytes),
    /// The view's new indexes, and how its rows have changed.
    Stamped(ViewStamp, RowsUpdate),
    /// About no single view: this server learns of changes late or not at all, so blocking queries must not wait on its
    /// confirmed views. Every batch says so for as long as it holds.
    Lagging,
    /// The next batch has a large update of this view. See [`UpdateBatch::announcement`].
    Announced,
}

impl ViewState {
    pub(super) fn delta_bytes(&self) -> usize {
        match self {
            ViewState::Changed(delta)
            | ViewState::Filtered(delta)
            | ViewState::Stamped(_, RowsUpdate::Delta(delta)) => delta.len(),
            ViewState::Stamped(..)
            | ViewState::Refused
            | ViewState::Lagging
            | ViewState::Announced => 0,
        }
    }
}

/// What a view has besides its rows. It may differ between tokens that share them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewStamp {
    /// The result's indexes.
    pub marks: IndexMarks,
    /// What ACLs have filtered out.
    pub hidden: HiddenRows,
    /// The index of the last restore, which ends every blocking query.
    pub restored_at: Index,
}

/// The rows that ACLs hide from a view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HiddenRows {
    /// No row.
    None,
    /// Only instances that `?passing` would leave out anyway.
    OnlyFailing,
    /// Any others.
    Some,
}

/// The new rows of a view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowsUpdate {
    /// As before.
    Unchanged,
    /// An encoded [`Delta`](super::Delta). Its indexes are replaced by the stamp's.
    Delta(#[serde(with = "octets")] Bytes),
    /// Those that the view with this number has at this point of the batch.
    SameAs(u64),
}
