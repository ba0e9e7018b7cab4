//! Views for reads that a cache alone may not answer: default, `consistent` and `stale` reads without `cached`.
//!
//! The agent sends such a read to its server as usual, and names the view that it holds. The server proves its state
//! current as for any read. Instead of the rows it returns a [`ViewConfirmation`]: how many updates of that view the
//! agent needs to have the same rows. The agent answers once it has applied that many.
//!
//! ```text
//! read `web`, I hold view 4 of subscription 7   ─▶ read index, ACLs; view 4 has had 11 updates, and is behind
//!                                               ◀─ 12 updates, index 58
//!                                               ◀─ batch {view 4: what changed}
//! ```
//!
//! Counting updates of one subscription, and not comparing indexes, keeps that right where rows change without an
//! index, or where indexes start again in a rebuilt cluster.

use super::MAX_CONFIRMED_ROWS;
use super::wire::{HiddenRows, ViewStamp};
use crate::{Answer, Execution, HealthFilter, Query, RowFilter, ServiceView, health, prepared};
use muster_model::{Key, Requester};
use muster_state::{IndexMarks, State};
use serde::{Deserialize, Serialize};

/// The list that a confirmed view holds.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfirmedList {
    /// All instances of a service with their health. The agent filters them.
    Health(String),
    /// All instances of a service. The agent filters them.
    Instances(String),
    /// The names of services.
    Names(RowFilter),
    /// The nodes.
    Nodes(RowFilter),
    /// The checks with a status.
    ChecksIn(String, RowFilter),
    /// The checks of a service.
    ChecksOf(String, RowFilter),
    /// The entries under a prefix.
    Entries(Key),
    /// The keys under a prefix, up to a separator.
    Keys(Key, Key),
    /// One entry.
    Entry(Key),
    /// The instances that a prepared query selects, in no particular order.
    Prepared(String),
}

impl ConfirmedList {
    /// `None` if no view serves `query`. This is the only list of such queries.
    fn of(query: &Query) -> Option<ConfirmedList> {
        let list = match query {
            Query::HealthService { service, .. } => ConfirmedList::Health(service.clone()),
            Query::CatalogService { service, .. } => ConfirmedList::Instances(service.clone()),
            // The server filters the other lists, and a confirmation must not wait for a slow filter.
            _ if query.may_be_slow() => return None,
            Query::CatalogServices { choice } => ConfirmedList::Names(choice.clone()),
            Query::CatalogNodes { choice } => ConfirmedList::Nodes(choice.clone()),
            Query::HealthState { state, choice } => {
                ConfirmedList::ChecksIn(state.clone(), choice.clone())
            }
            Query::HealthChecks { service, choice } => {
                ConfirmedList::ChecksOf(service.clone(), choice.clone())
            }
            Query::KvList { prefix } => ConfirmedList::Entries(prefix.clone()),
            Query::KvKeys { prefix, separator } => {
                ConfirmedList::Keys(prefix.clone(), separator.clone())
            }
            Query::KvGet { key } => ConfirmedList::Entry(key.clone()),
            Query::ExecutePrepared { name, .. } => ConfirmedList::Prepared(name.clone()),
            _ => return None,
        };
        Some(list)
    }

    pub(crate) fn into_query(self) -> Query {
        let all = RowFilter::default();

        match self {
            ConfirmedList::Health(service) => Query::HealthService {
                service,
                choice: all,
            },
            ConfirmedList::Instances(service) => Query::CatalogService {
                service,
                choice: all,
            },
            ConfirmedList::Names(choice) => Query::CatalogServices { choice },
            ConfirmedList::Nodes(choice) => Query::CatalogNodes { choice },
            ConfirmedList::ChecksIn(state, choice) => Query::HealthState { state, choice },
            ConfirmedList::ChecksOf(service, choice) => Query::HealthChecks { service, choice },
            ConfirmedList::Entries(prefix) => Query::KvList { prefix },
            ConfirmedList::Keys(prefix, separator) => Query::KvKeys { prefix, separator },
            ConfirmedList::Entry(key) => Query::KvGet { key },
            ConfirmedList::Prepared(name) => {
                let execution = Execution {
                    is_unordered: true,
                    ..Execution::default()
                };
                Query::ExecutePrepared { name, execution }
            }
        }
    }

    /// Whether a change ends a blocking query even if it leaves the rows as they were.
    pub(super) fn wakes_by_index(&self) -> bool {
        match self {
            ConfirmedList::Names(choice) => choice.takes_all(),
            ConfirmedList::Entries(_) | ConfirmedList::Keys(..) | ConfirmedList::Entry(_) => true,
            ConfirmedList::Health(_)
            | ConfirmedList::Instances(_)
            | ConfirmedList::Nodes(_)
            | ConfirmedList::ChecksIn(..)
            | ConfirmedList::ChecksOf(..)
            | ConfirmedList::Prepared(_) => false,
        }
    }

    /// Whether evaluating it would visit more rows than a confirmed view may have.
    pub(crate) fn is_too_long(&self, state: &State) -> bool {
        let services = state.services();

        let rows = match self {
            ConfirmedList::Health(service)
            | ConfirmedList::Instances(service)
            | ConfirmedList::ChecksOf(service, _) => services.count_named(service),
            ConfirmedList::Prepared(name) => {
                let service = prepared::service_of(state, name, "");
                service.map_or(0, |service| services.count_named(&service))
            }
            ConfirmedList::Names(choice) if choice.takes_all() => 0,
            ConfirmedList::Names(_) => services.len(),
            ConfirmedList::Nodes(_) => state.nodes().len(),
            ConfirmedList::ChecksIn(word, _) => {
                health::count_up_to(state, word, MAX_CONFIRMED_ROWS + 1)
            }
            ConfirmedList::Entries(prefix) | ConfirmedList::Keys(prefix, _) => {
                state.kv().count_below(prefix)
            }
            ConfirmedList::Entry(_) => 1,
        };
        rows > MAX_CONFIRMED_ROWS
    }
}

impl Query {
    /// The confirmed view that serves this query for `requester`, if any can.
    pub fn confirmed_view(&self, requester: &Requester) -> Option<Query> {
        let view = Box::new(ServiceView::Confirmed(ConfirmedList::of(self)?));
        let token = requester.secret()?.clone();
        Some(Query::ViewOf { token, view })
    }

    /// Whether this query is itself such a view.
    pub fn is_confirmed_view(&self) -> bool {
        self.confirmed_list().is_some()
    }

    pub(crate) fn confirmed_list(&self) -> Option<&ConfirmedList> {
        match self {
            Query::ViewOf { view, .. } => match &**view {
                ServiceView::Confirmed(list) => Some(list),
                ServiceView::Health(_) | ServiceView::Instances(_) | ServiceView::Names(_) => None,
            },
            _ => None,
        }
    }
}

/// Names a view of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ViewId {
    /// The subscription's ID.
    pub subscription: u64,
    /// The view's number in it.
    pub number: u64,
}

/// Asks a server to confirm a view instead of sending its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConfirmationRequest {
    /// The view that the agent holds.
    pub view: ViewId,
    /// Whether a blocking query is going to wait on it. Until one does, the view is updated only when it is read.
    pub is_watched: bool,
}

/// What a view needs to be as new as the server's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ViewConfirmation {
    /// The number of updates, from the start of the subscription.
    pub updates: u64,
    /// The result's indexes. They may rise without an update.
    pub marks: IndexMarks,
}

/// One version of a confirmed view on the agent.
#[derive(Debug, Clone, PartialEq)]
pub struct ViewCopy {
    /// The view.
    pub id: ViewId,
    /// How many updates have led to this version.
    pub updates: u64,
    /// The rows, with the indexes of the last update.
    pub answer: Answer,
    /// What the last update said about them.
    pub stamp: ViewStamp,
}

impl ViewCopy {
    /// Whether this version may answer the read that has received `confirmation`.
    pub fn has_reached(&self, confirmation: ViewConfirmation) -> bool {
        self.updates >= confirmation.updates
    }

    /// The unfiltered rows, with the indexes and the ACL header that the server would give `query`.
    pub fn answer_to(&self, query: &Query, confirmation: ViewConfirmation) -> Answer {
        let takes_only_passing = matches!(query, Query::HealthService { choice, .. } if choice.health == HealthFilter::Passing);
        let filtered = match self.stamp.hidden {
            HiddenRows::None => false,
            HiddenRows::OnlyFailing => !takes_only_passing,
            HiddenRows::Some => true,
        };

        let marks = IndexMarks {
            index: self.stamp.marks.index.max(confirmation.marks.index),
            changed: self.stamp.marks.changed.max(confirmation.marks.changed),
        };
        Answer {
            marks,
            rows: self.answer.rows.clone(),
            filtered,
        }
    }
}
