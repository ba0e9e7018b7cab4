//! Lists the rows of a transaction that a token may read. They are measured first, and collected only if they fit.

use super::definitions::masked_txn_row;
use super::filter::Visibility;
use super::txn_reads::hide_txn_reads;
use super::write::{authorize_txn_read, txn_errors};
use crate::size::encoded_bytes;
use crate::{Answer, Rows};
use muster_acl::Rights;
use muster_route::response_budget::ResultTooLarge;
use muster_state::kv::Entry;
use muster_state::txn::{self, TreeView, TxnResult, TxnResultPart, TxnRow};
use muster_state::{IndexMarks, State, TxnRead, TxnReply};
use std::sync::Arc;

/// The most that the encoding of an entry adds to its key and value.
const ENTRY_BYTES: usize = 128;

/// The bounds of a transaction's result.
#[derive(Debug, Clone, Copy)]
pub struct TxnResultLimits {
    /// For the pointers to its rows.
    pub max_held_bytes: usize,
    /// For its encoding, if it is sent whole.
    pub max_encoded_bytes: usize,
}

impl TxnResultLimits {
    pub(super) const NONE: TxnResultLimits = TxnResultLimits {
        max_held_bytes: usize::MAX,
        max_encoded_bytes: usize::MAX,
    };
}

/// The size of the visible rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TxnResultSize {
    rows: usize,
    /// An upper bound of their encoding.
    pub encoded_bytes: usize,
    has_hidden: bool,
}

impl TxnResultSize {
    /// Visits rows only until a limit is exceeded.
    pub fn of(
        result: &TxnResult,
        rights: &Rights,
        limits: TxnResultLimits,
    ) -> Result<TxnResultSize, ResultTooLarge> {
        let visible = Visibility::of(rights);
        let mut size = TxnResultSize::default();

        for part in result.parts() {
            match part {
                TxnResultPart::Row(row) if visible.txn_row(row) => {
                    let masked = masked_txn_row(row, rights);
                    let row = masked.as_ref().unwrap_or(row);
                    size.add(encoded_bytes(row, limits.max_encoded_bytes), limits)?;
                }
                TxnResultPart::Row(_) => size.has_hidden = true,
                TxnResultPart::Tree(tree) => {
                    let mut has_hidden = false;
                    for entry in visible_entries(tree, rights, &mut has_hidden) {
                        size.add(ENTRY_BYTES + entry.key.len() + entry.value.len(), limits)?;
                    }
                    size.has_hidden |= has_hidden;
                }
            }
        }
        Ok(size)
    }

    /// The memory that the pointers to them take.
    pub fn held_bytes(&self) -> usize {
        self.rows * size_of::<TxnRow>()
    }

    fn add(&mut self, bytes: usize, limits: TxnResultLimits) -> Result<(), ResultTooLarge> {
        self.rows += 1;
        self.encoded_bytes = self.encoded_bytes.saturating_add(bytes);

        let max_bytes = if self.held_bytes() > limits.max_held_bytes {
            limits.max_held_bytes
        } else if self.encoded_bytes > limits.max_encoded_bytes {
            limits.max_encoded_bytes
        } else {
            return Ok(());
        };
        Err(ResultTooLarge { max_bytes })
    }
}

/// The visible rows of `result`, and whether any were hidden.
pub fn list_txn(
    result: &TxnResult,
    rights: &Rights,
    limits: TxnResultLimits,
) -> Result<(TxnReply, bool), ResultTooLarge> {
    let size = TxnResultSize::of(result, rights, limits)?;

    let visible = Visibility::of(rights);
    let mut rows = Vec::with_capacity(size.rows);
    for part in result.parts() {
        match part {
            TxnResultPart::Row(row) if visible.txn_row(row) => {
                rows.push(masked_txn_row(row, rights).unwrap_or_else(|| row.clone()));
            }
            TxnResultPart::Row(_) => {}
            TxnResultPart::Tree(tree) => {
                let mut has_hidden = false;
                let entries = visible_entries(tree, rights, &mut has_hidden);
                rows.extend(entries.cloned().map(TxnRow::Entry));
            }
        }
    }
    Ok((TxnReply::Done(rows), size.has_hidden))
}

/// Answers a read-only transaction.
pub fn answer_txn(
    reads: &[TxnRead],
    state: &State,
    rights: &Rights,
    limits: TxnResultLimits,
) -> Result<Answer, ResultTooLarge> {
    let marks = IndexMarks::at(state.last_change());
    if let Some(errors) = txn_errors(reads, |read| authorize_txn_read(read, rights)) {
        return Ok(Answer::new(marks, Rows::Txn(TxnReply::Failed(errors))));
    }

    let mut reads = reads.to_vec();
    let has_denied = hide_txn_reads(&mut reads, state, rights);
    let (reply, has_hidden) = match txn::read_unlisted(state, &reads) {
        Ok(result) => list_txn(&result, rights, limits)?,
        Err(errors) => (TxnReply::Failed(errors), false),
    };

    Ok(Answer {
        filtered: (has_denied || has_hidden) && !rights.is_anonymous(),
        ..Answer::new(marks, Rows::Txn(reply))
    })
}

/// Sets `has_hidden` if it skips an entry. Of a tree that is hidden as a whole it visits one.
fn visible_entries<'a>(
    tree: &'a TreeView,
    rights: &'a Rights,
    has_hidden: &mut bool,
) -> impl Iterator<Item = &'a Arc<Entry>> {
    let reads_all = rights.reads_tree(&tree.prefix);
    let reads_some = rights.reads_part_of_tree(&tree.prefix);
    let visible = Visibility::of(rights);

    let entries = tree.kv.below(&tree.prefix);
    let visited = entries.take(if reads_some { usize::MAX } else { 1 });
    visited.filter(move |entry| {
        let is_visible = reads_all || visible.key(&entry.key);
        *has_hidden |= !is_visible;
        is_visible
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_acl::{ANONYMOUS_TOKEN, Grant, GrantedPolicy};
    use muster_config::DefaultPolicy;
    use muster_model::{Key, Timestamp};
    use muster_state::{Command, Condition, KvCommand, Reply, Stamped, TxnOp};

    fn set(key: &str) -> TxnOp {
        TxnOp::Kv(KvCommand::Put {
            key: Key::from(key),
            value: vec![0; 1_000].into(),
            flags: 0,
            condition: Condition::Always,
        })
    }

    /// Reads the tree `a/` before and after each of three writes.
    fn result() -> TxnResult {
        let prefix = Key::from("a/");
        let read = TxnOp::Read(TxnRead::GetTree { prefix });
        let ops = ["a/1", "a/2", "a/3"].map(|key| [set(key), read.clone()]);
        let stamped = Stamped::new(Timestamp::from_unix_nanos(1), Command::Txn(ops.concat()));

        match State::default().apply_unlisted(1, &stamped) {
            (Reply::UnlistedTxn(result), _) => result,
            (other, _) => panic!("apply has listed a tree: {other:?}"),
        }
    }

    fn rights_of(rules: &str) -> Rights {
        let policy = GrantedPolicy {
            name: "policy".to_owned(),
            role: None,
            rules: rules.into(),
        };
        let grant = Grant {
            policies: vec![policy],
            ..Grant::empty(ANONYMOUS_TOKEN)
        };
        Rights::of(Arc::new(grant), DefaultPolicy::Deny)
    }

    fn keys_for(rights: &Rights) -> (String, bool) {
        let Ok((TxnReply::Done(rows), has_hidden)) =
            list_txn(&result(), rights, TxnResultLimits::NONE)
        else {
            panic!("it has rows")
        };
        let last_byte = |row: &TxnRow| match row {
            TxnRow::Entry(entry) => char::from(entry.key[2]),
            other => panic!("{other:?}"),
        };
        (rows.iter().map(last_byte).collect(), has_hidden)
    }

    #[test]
    fn a_tree_is_listed_as_it_was_at_its_operation_and_only_as_far_as_it_is_visible() {
        let all = keys_for(&Rights::UNRESTRICTED);
        assert_eq!(all, ("112123123".to_owned(), false));

        let one = keys_for(&rights_of(r#"key "a/2" { policy = "read" }"#));
        assert_eq!(one, ("222".to_owned(), true));

        let none = keys_for(&rights_of(r#"key_prefix "b" { policy = "read" }"#));
        assert_eq!(none, (String::new(), true));
    }

    #[test]
    fn only_visible_rows_count_towards_the_limits() {
        let fits = |rights: &Rights, max_held_bytes, max_encoded_bytes| {
            let limits = TxnResultLimits {
                max_held_bytes,
                max_encoded_bytes,
            };
            list_txn(&result(), rights, limits).is_ok()
        };
        let pointers = 9 * size_of::<TxnRow>();

        assert!(fits(&Rights::UNRESTRICTED, pointers, 8_000));
        assert!(!fits(&Rights::UNRESTRICTED, pointers - 1, 8_000));
        assert!(!fits(&Rights::UNRESTRICTED, pointers, 6_000));
        assert!(fits(&rights_of(""), 0, 0));
    }
}
