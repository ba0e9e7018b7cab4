//! A transaction's result before its trees are listed.
//!
//! An operation of a few bytes can read every key, and a transaction can repeat it. So `apply` only keeps a view of the
//! keys as they were at that operation. The one server that has a client to answer lists them afterwards.

use super::TxnRow;
use crate::kv::Kv;
use muster_model::Key;
use std::fmt;

/// What a transaction has read and written, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TxnResult {
    parts: Vec<TxnResultPart>,
}

/// What one operation adds to the result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TxnResultPart {
    /// One row.
    Row(TxnRow),
    /// The keys under a prefix, not listed yet.
    Tree(Box<TreeView>),
}

/// The keys below a prefix, at one point of a transaction.
#[derive(Clone)]
pub struct TreeView {
    /// The keys as they were when the transaction read them.
    pub kv: Kv,
    /// The prefix to list.
    pub prefix: Key,
}

impl TxnResult {
    /// The results, in the order of the operations.
    pub fn parts(&self) -> &[TxnResultPart] {
        &self.parts
    }

    /// Whether listing it may take more than its operations did.
    pub fn has_trees(&self) -> bool {
        let mut parts = self.parts.iter();
        parts.any(|part| matches!(part, TxnResultPart::Tree(_)))
    }

    /// All rows, without a bound and without ACLs.
    pub fn into_rows(self) -> Vec<TxnRow> {
        let mut rows = Vec::with_capacity(self.parts.len());
        for part in self.parts {
            match part {
                TxnResultPart::Row(row) => rows.push(row),
                TxnResultPart::Tree(tree) => {
                    rows.extend(tree.kv.below(&tree.prefix).cloned().map(TxnRow::Entry));
                }
            }
        }
        rows
    }

    pub(super) fn push(&mut self, row: TxnRow) {
        self.parts.push(TxnResultPart::Row(row));
    }

    pub(super) fn push_tree(&mut self, kv: &Kv, prefix: &Key) {
        let tree = TreeView {
            kv: kv.clone(),
            prefix: prefix.clone(),
        };
        self.parts.push(TxnResultPart::Tree(Box::new(tree)));
    }
}

impl From<Vec<TxnRow>> for TxnResult {
    fn from(rows: Vec<TxnRow>) -> TxnResult {
        let parts = rows.into_iter().map(TxnResultPart::Row).collect();
        TxnResult { parts }
    }
}

impl PartialEq for TreeView {
    fn eq(&self, other: &TreeView) -> bool {
        let rows = self.kv.below(&self.prefix);
        self.prefix == other.prefix && rows.eq(other.kv.below(&other.prefix))
    }
}

impl Eq for TreeView {}

impl fmt::Debug for TreeView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the keys below {:?}", self.prefix)
    }
}
