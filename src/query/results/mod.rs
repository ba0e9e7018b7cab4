//! The two stores of results, which serve reads, views, DNS and outages alike.
//!
//! - [`Lists`] holds rows by query and permissions, with what makes their next evaluation cheap. On a client agent it
//!   holds the rows that servers have sent.
//! - [`Forms`] holds what derives from one version of rows, such as an encoded body or a delta. A form dies with its
//!   rows.
//!
//! Both charge the [memory ledger](muster_model::memory), and drop entries by one rule (`eviction`). Neither computes
//! anything long: [`Lists`] hands out an [`Evaluation`], which owns its inputs, so the driver runs it on any thread and
//! holds no lock meanwhile.

mod authorized;
mod entry;
mod evaluation;
mod eviction;
mod forms;
mod last_known;
mod list_key;
mod lists;
mod received;
#[cfg(test)]
mod tests;

pub use authorized::{AuthorizedList, ListCost, NotServed, ReadPurpose};
pub use entry::{FoundList, ListHold, StatePosition, ViewResult};
pub use evaluation::{Evaluated, Evaluation, ListOutcome, ListRefusal};
pub use eviction::{EvictedResults, KEPT_FOR};
pub use forms::{DocumentForm, Form, FormCell, FormSource, Forms};
pub use last_known::{LastKnown, LastKnownAnswers, LastKnownKey};
pub use lists::{ListLookup, Lists};
pub use received::ListStore;

pub(crate) use authorized::COPIED_BYTES_PER_ROW;
pub(crate) use list_key::ListKey;
pub(crate) use received::{CopySize, owner_of_view};
