//! Recent status changes of each check. A separate table, because older releases decode [`Check`], and because every
//! health response and client cache would otherwise carry them.

use super::{Check, CheckTable};
use crate::node_key::NodeKey;
use crate::order::{Ordered, RowKey, RowOrder};
use crate::snapshot::batches;
use muster_model::{CatalogStatus, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Changes kept per check. All servers must agree on this and the next limit, so changing them needs a format level.
const KEPT_CHANGES: usize = 10;
/// Bytes kept of each output.
const KEPT_OUTPUT: usize = 256;

/// A check's registration or a change of its status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusChange {
    /// When the catalog applied it, by the leader's clock.
    pub at: Timestamp,
    /// The new status.
    pub status: CatalogStatus,
    /// The check's output at the time, truncated.
    pub output: Arc<str>,
}

/// Snapshot form: lowercase node name, check ID, changes.
pub(crate) type StoredHistory = (Arc<str>, Arc<str>, Vec<StatusChange>);

/// The histories of all checks that have one.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CheckHistories(Ordered<HistoryRow>);

#[derive(Debug, PartialEq)]
struct HistoryRow {
    home: Arc<NodeKey>,
    id: Arc<str>,
    changes: Box<[StatusChange]>,
}

impl RowOrder for HistoryRow {
    type Row = Arc<HistoryRow>;
    fn key(row: &Arc<HistoryRow>) -> RowKey<'_> {
        (&row.home.folded, &row.id, "")
    }
}

fn key_of(check: &Check) -> RowKey<'_> {
    (check.folded_node(), check.id(), "")
}

impl CheckHistories {
    /// The changes of a check, newest first. Empty if it has not changed since an upgrade or a restore.
    pub fn of(&self, check: &Check) -> &[StatusChange] {
        self.0.get(key_of(check)).map_or(&[], |row| &row.changes)
    }

    /// When each check last changed its status, with its lowercase node name and its ID. Registrations do not count.
    pub fn last_changes(&self) -> impl Iterator<Item = (Timestamp, &str, &str)> {
        self.0
            .iter()
            .filter(|row| row.changes.len() > 1)
            .map(|row| (row.changes[0].at, &*row.home.folded, &*row.id))
    }

    /// Records that `new` replaces `old`.
    pub(crate) fn record(&mut self, at: Timestamp, old: Option<&Check>, new: &Check) {
        // History from another instance must not leak to readers of this one.
        let old = old.filter(|old| old.service_id() == new.service_id());
        if old.is_some_and(|old| old.status() == new.status()) {
            return;
        }
        let end = new.output.floor_char_boundary(KEPT_OUTPUT);
        let output = if end == new.output.len() {
            new.output.clone()
        } else {
            new.output[..end].into()
        };
        let earlier = old
            .map_or(&[][..], |old| self.of(old))
            .iter()
            .take(KEPT_CHANGES - 1)
            .cloned();
        let changes = [StatusChange {
            at,
            status: new.status().clone(),
            output,
        }]
        .into_iter()
        .chain(earlier)
        .collect();
        self.put(&new.home, new, changes);
    }

    /// Moves a check's history after its node was renamed.
    pub(crate) fn move_to(&mut self, home: &Arc<NodeKey>, check: &Check) {
        if let Some(row) = self.0.remove(key_of(check)) {
            self.put(home, check, row.changes.clone());
        }
    }

    pub(crate) fn forget(&mut self, check: &Check) {
        self.0.remove(key_of(check));
    }

    fn put(&mut self, home: &Arc<NodeKey>, check: &Check, changes: Box<[StatusChange]>) {
        self.0.put(Arc::new(HistoryRow {
            home: home.clone(),
            id: check.id.clone(),
            changes,
        }));
    }

    pub(crate) fn sections(&self) -> impl Iterator<Item = Vec<StoredHistory>> {
        let rows = self.0.iter().map(|row| {
            (
                row.home.folded.clone(),
                row.id.clone(),
                row.changes.to_vec(),
            )
        });
        let size = |change: &StatusChange| {
            size_of::<StatusChange>() + change.status.as_str().len() + change.output.len()
        };
        batches(rows, move |(node, id, changes)| {
            node.len() + id.len() + changes.iter().map(size).sum::<usize>()
        })
    }

    /// Loads snapshot rows. Returns whether they are in order and match their checks.
    pub(crate) fn add(&mut self, checks: &CheckTable, rows: Vec<StoredHistory>) -> bool {
        let mut find = checks.rows.cursor();
        rows.into_iter().all(|(node, id, mut changes)| {
            let Some(check) = find((&node, &id, "")).filter(|check| fits(check, &changes)) else {
                return false;
            };
            // Restore the sharing that existed before the snapshot.
            changes
                .iter_mut()
                .filter(|change| change.output == check.output)
                .for_each(|change| change.output = check.output.clone());
            self.0.append(Arc::new(HistoryRow {
                home: check.home.clone(),
                id: check.id.clone(),
                changes: changes.into(),
            }))
        })
    }

    pub(crate) fn check_invariants(&self, checks: &CheckTable) {
        for row in self.0.iter() {
            let check = checks.at(&row.home.folded, &row.id);
            assert!(
                check.is_some_and(|check| fits(check, &row.changes)),
                "the history of check {} leads to its status",
                row.id
            );
        }
    }
}

fn fits(check: &Check, changes: &[StatusChange]) -> bool {
    let is_bounded = changes.len() <= KEPT_CHANGES
        && changes
            .iter()
            .all(|change| change.output.len() <= KEPT_OUTPUT);
    is_bounded
        && changes
            .first()
            .is_some_and(|newest| newest.status == *check.status())
}

#[cfg(test)]
mod tests {
    use crate::arbitrary::a_command;
    use crate::{Command, Stamped, State};
    use muster_model::{FormatLevel, Timestamp};

    proptest::proptest! {
        #[test]
        fn histories_begin_with_their_level_and_are_in_snapshots_but_not_archives(commands in proptest::collection::vec(a_command(), 0..60)) {
            let [old, new] = [FormatLevel::new(1), FormatLevel::ACL].map(|level| {
                let mut state = State::default();
                for (index, command) in (1..).zip([Command::RaiseFormat(level)].into_iter().chain(commands.clone())) {
                    state.apply(index, &Stamped { optional: Default::default(), checksum: None, at: Timestamp::from_unix_nanos(index), command });
                    state.check_invariants();
                }
                state
            });
            assert_eq!((old.histories.0.len(), new.histories.0.len()), (0, new.checks.len()));
            assert_eq!(State::decode(&new.encode()).unwrap().histories, new.histories);
            assert!(old.archived().eq(new.archived()));
        }
    }
}
