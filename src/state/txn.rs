//! Transactions: operations applied in order and atomically, as one log entry.

mod catalog;
mod kv;
mod result;
#[cfg(test)]
mod tests;

pub use result::{TreeView, TxnResult, TxnResultPart};

use super::checks::{Check, CheckSpec};
use super::kv::Entry;
use super::nodes::{Node, NodeSpec};
use super::services::Service;
use super::{AppliedAt, Condition, KvCommand, Reply, State};
use muster_model::{Index, Key, LockToken, NodeId, NodeName, ServiceSpec, SessionId, Touched};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// One operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum TxnOp {
    /// A read or an assertion.
    Read(TxnRead),
    /// Changes a key; a failed condition aborts the transaction. [`KvCommand::ReapTombstones`] is rejected.
    Kv(KvCommand),
    /// Changes the catalog.
    Catalog(CatalogOp),
    /// Ends a session.
    DestroySession {
        /// The session to end.
        id: SessionId,
    },
    /// An invalid write. It fails the transaction, but the client still gets the errors of the other operations.
    Refused {
        /// The error that the client gets.
        what: String,
    },
}

/// An operation on the catalog; a failed condition aborts the transaction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CatalogOp {
    /// Creates or updates a node.
    PutNode {
        /// The new content.
        node: NodeSpec,
        /// Precondition.
        condition: Condition,
    },
    /// Removes a node with all that belongs to it.
    DeleteNode {
        /// The node to remove.
        node: NodeRef,
        /// Precondition.
        condition: Condition,
    },
    /// Creates or updates an instance.
    PutService {
        /// The node, which must exist.
        node: NodeName,
        /// The new content.
        service: ServiceSpec,
        /// Precondition.
        condition: Condition,
    },
    /// Removes an instance with its checks.
    DeleteService {
        /// The instance's node.
        node: NodeName,
        /// The instance's ID.
        service: String,
        /// Precondition.
        condition: Condition,
    },
    /// Creates or updates a check.
    PutCheck {
        /// The node, which must exist.
        node: NodeName,
        /// The new content. Its instance must exist.
        check: CheckSpec,
        /// Precondition.
        condition: Condition,
    },
    /// Removes a check.
    DeleteCheck {
        /// The check's node.
        node: NodeName,
        /// The check's ID.
        check: String,
        /// Precondition.
        condition: Condition,
    },
}

/// A read-only operation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TxnRead {
    /// Reads a key, which must exist.
    Get {
        /// The key to read.
        key: Key,
    },
    /// Reads a key. A missing key is returned without a value.
    GetOrEmpty {
        /// The key to read.
        key: Key,
    },
    /// Reads all keys under a prefix.
    GetTree {
        /// The prefix to read.
        prefix: Key,
    },
    /// Asserts a key's modify index.
    CheckIndex {
        /// The key to check.
        key: Key,
        /// The expected modify index.
        index: Index,
    },
    /// Asserts that a key is locked by a session.
    CheckSession {
        /// The key to check.
        key: Key,
        /// The session ID as sent. Empty asserts that the key is unlocked.
        session: String,
    },
    /// Asserts that a key does not exist.
    CheckNotExists {
        /// The key to check.
        key: Key,
    },
    /// Asserts that a lock is still held.
    CheckToken {
        /// The lock's fencing token.
        token: LockToken,
    },
    /// Reads a node, which must exist.
    Node {
        /// The node to read.
        node: NodeRef,
    },
    /// Reads an instance, which must exist.
    Service {
        /// The instance's node.
        node: NodeName,
        /// The instance's ID.
        service: String,
    },
    /// Reads a check, which must exist.
    Check {
        /// The check's node.
        node: NodeName,
        /// The check's ID.
        check: String,
    },
    /// An invalid read; see [`TxnOp::Refused`].
    Refused {
        /// The error that the client gets.
        what: String,
    },
}

/// A node by its id, or else by its name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeRef {
    /// Takes precedence over the name.
    pub id: Option<NodeId>,
    /// Case-insensitive; may be empty if there is an ID.
    pub name: String,
}

/// The result of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnReply {
    /// Committed: the rows read and written, in order. Deletions and assertions yield no row.
    Done(Vec<TxnRow>),
    /// Rolled back: the operations that failed.
    Failed(Vec<TxnError>),
}

/// One row of a transaction's result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnRow {
    /// A KV entry. For a write, the value is omitted.
    Entry(Arc<Entry>),
    /// A node.
    Node(Arc<Node>),
    /// An instance.
    Service(Arc<Service>),
    /// A check.
    Check(Arc<Check>),
}

/// Why an operation failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnError {
    /// Zero-based position of the operation.
    pub op: u32,
    /// The error message for the client.
    pub what: String,
}

/// Applies all operations or none. The tables are persistent data structures, so the copy kept for rollback is cheap.
pub(super) fn apply(
    state: &mut State,
    at: AppliedAt,
    ops: &[TxnOp],
    touched: &mut Touched,
) -> Reply {
    let before = state.clone();
    match run(ops, |op, rows| step(state, at, op, touched, rows)) {
        Ok(result) if result.has_trees() => Reply::UnlistedTxn(result),
        Ok(result) => Reply::Txn(TxnReply::Done(result.into_rows())),
        Err(errors) => {
            *state = before;
            *touched = Touched::default();
            Reply::Txn(TxnReply::Failed(errors))
        }
    }
}

/// Runs a read-only transaction on a view.
pub fn read(state: &State, ops: &[TxnRead]) -> TxnReply {
    match read_unlisted(state, ops) {
        Ok(result) => TxnReply::Done(result.into_rows()),
        Err(errors) => TxnReply::Failed(errors),
    }
}

/// The same, without listing its trees.
pub fn read_unlisted(state: &State, ops: &[TxnRead]) -> Result<TxnResult, Vec<TxnError>> {
    run(ops, |op, rows| look(state, op, rows))
}

/// Runs every operation, even after a failure, so that the client gets all errors.
fn run<T>(
    ops: &[T],
    mut step: impl FnMut(&T, &mut TxnResult) -> Result<(), String>,
) -> Result<TxnResult, Vec<TxnError>> {
    let mut result = TxnResult::default();
    let mut errors = Vec::new();
    for (place, op) in (0..).zip(ops) {
        if let Err(what) = step(op, &mut result) {
            errors.push(TxnError { op: place, what });
        }
    }

    if errors.is_empty() {
        Ok(result)
    } else {
        Err(errors)
    }
}

fn step(
    state: &mut State,
    at: AppliedAt,
    op: &TxnOp,
    touched: &mut Touched,
    rows: &mut TxnResult,
) -> Result<(), String> {
    match op {
        TxnOp::Read(op) => look(state, op, rows),
        TxnOp::Kv(command) => kv::change(state, at, command, touched, rows),
        TxnOp::Catalog(op) => catalog::change(state, at, op, touched, rows),
        TxnOp::DestroySession { id } => {
            super::sessions::end(
                state,
                at,
                *id,
                &super::journal::SessionEnd::Destroyed,
                touched,
            );
            Ok(())
        }
        TxnOp::Refused { what } => Err(what.clone()),
    }
}

fn look(state: &State, op: &TxnRead, rows: &mut TxnResult) -> Result<(), String> {
    match op {
        TxnRead::Get { key } => rows.push(TxnRow::Entry(kv::entry(state.kv(), key)?)),
        TxnRead::GetOrEmpty { key } => rows.push(TxnRow::Entry(
            kv::entry(state.kv(), key).unwrap_or_else(|_| kv::nothing(key)),
        )),
        TxnRead::GetTree { prefix } => rows.push_tree(state.kv(), prefix),
        TxnRead::CheckIndex { key, index } => kv::check_index(state.kv(), key, *index)?,
        TxnRead::CheckSession { key, session } => kv::check_session(state.kv(), key, session)?,
        TxnRead::CheckNotExists { key } => kv::check_absent(state.kv(), key)?,
        TxnRead::CheckToken { token } => state
            .kv()
            .check_token(token)
            .map_err(|lost| lost.to_string())?,
        TxnRead::Node { node } => rows.push(TxnRow::Node(catalog::node(state, node)?)),
        TxnRead::Service { node, service } => {
            rows.push(TxnRow::Service(catalog::service(state, node, service)?))
        }
        TxnRead::Check { node, check } => {
            rows.push(TxnRow::Check(catalog::check(state, node, check)?))
        }
        TxnRead::Refused { what } => return Err(what.clone()),
    }
    Ok(())
}
