//! ACL enforcement: the permissions that each query, command and registration needs, and the rows that a token sees.
//!
//! The matches here are exhaustive, so a new query or command does not compile until it declares its permissions.

mod by_key;
mod by_node;
mod catalog;
mod definitions;
mod filter;
#[cfg(test)]
mod hiding_tests;
mod outage;
mod read;
mod resolver;
#[cfg(test)]
pub(crate) mod tests;
mod txn_reads;
mod txn_rows;
mod update;
mod write;

pub(crate) use by_key::{AnswerByKey, PrefixChanges};
pub use by_node::AnswerByNode;
pub(crate) use definitions::DefinitionScope;
pub use filter::{filter_rows, filter_txn};
pub use outage::rights_in_outage;
pub use read::KEY_LIST;
pub use read::{AccessContext, ResolvedAccess, Unprotected, answer_for};
pub use resolver::RightsCache;
pub use txn_reads::hide_txn_reads;
pub use txn_rows::{TxnResultLimits, TxnResultSize, answer_txn, list_txn};
pub use update::answer_from;
pub use write::{WriteDenial, authorize_renewal, authorize_write};
