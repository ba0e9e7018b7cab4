//! The expected content of change streams: every change in log order, and the restores.

use super::observed::KeyRow;
use crate::state_model::{self, Row};
use muster_checker::Nanos;
use muster_model::Index;
use sim_record::observation::Applied;
use std::collections::BTreeMap;

/// The changes of one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeStep {
    /// When it was first applied.
    pub at: Nanos,
    /// The changed keys with their new entries.
    pub rows: BTreeMap<String, Option<KeyRow>>,
}

/// All changes of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangeHistory {
    steps: BTreeMap<Index, ChangeStep>,
    /// The indexes of restores.
    replaced: Vec<Index>,
}

impl ChangeHistory {
    /// Replays the applied entries.
    pub fn of(applied: &[Applied]) -> ChangeHistory {
        let mut past = ChangeHistory::default();
        state_model::replay_log(applied, |entry, model, _| {
            past.replaced.extend(model.replaced());
            if !model.touched().is_empty() {
                let rows = model
                    .touched()
                    .iter()
                    .map(|key| (text(key), model.row(key).map(shown)));
                past.steps.insert(
                    model.index_of(entry.index),
                    ChangeStep {
                        at: entry.at,
                        rows: rows.collect(),
                    },
                );
            }
        });
        past
    }

    /// The first change below `prefix` after `index`: its index and its keys with that prefix.
    pub fn next(
        &self,
        prefix: &str,
        index: Index,
    ) -> Option<(Index, BTreeMap<String, Option<KeyRow>>)> {
        let below = |step: &ChangeStep| -> BTreeMap<String, Option<KeyRow>> {
            step.rows
                .iter()
                .filter(|(key, _)| key.starts_with(prefix))
                .map(|(key, row)| (key.clone(), row.clone()))
                .collect()
        };
        let steps = self
            .steps
            .range(index.saturating_add(1)..)
            .map(|(index, step)| (*index, below(step)));
        steps.into_iter().find(|(_, rows)| !rows.is_empty())
    }

    /// The last change of a key that begins with `prefix`, among those first applied before `at`.
    pub fn last_before(&self, prefix: &str, at: Nanos) -> Option<Index> {
        let is =
            |step: &ChangeStep| step.at < at && step.rows.keys().any(|key| key.starts_with(prefix));
        self.steps
            .iter()
            .rev()
            .find(|(_, step)| is(step))
            .map(|(index, _)| *index)
    }

    /// The first restore in `from + 1..=to`.
    pub fn replaced_within(&self, from: Index, to: Index) -> Option<Index> {
        self.replaced
            .iter()
            .copied()
            .find(|index| from < *index && *index <= to)
    }

    /// The indexes of restores, in order.
    pub fn replacements(&self) -> &[Index] {
        &self.replaced
    }
}

/// Lossy, but workloads write only UTF-8.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Converts a row of the model to the form of responses.
pub fn shown(row: &Row) -> KeyRow {
    KeyRow {
        value: text(&row.value),
        flags: row.flags,
        create: row.created,
        modify: row.modified,
        locks: row.locks,
        session: row.holder,
    }
}
