//! W3: a reread after a gap returns a state that includes everything up to the resume index.

use super::observed::{KeyRow, Reread};
use super::past::{shown, text};
use crate::state_model::{self, StateModel};
use sim_record::Violation;
use sim_record::judgements::judged;
use sim_record::observation::Applied;
use std::collections::BTreeMap;

pub(super) fn violations(reread: &[Reread], applied: &[Applied]) -> Vec<Violation> {
    judged("W3-read-anew", reread.len());

    let mut open: Vec<&Reread> = reread.iter().collect();
    state_model::replay_log(applied, |entry, model, _| {
        let index = model.index_of(entry.index);
        // A state that was restored since also qualifies.
        open.retain(|reread| {
            index < reread.resume
                || entry.at > reread.returned
                || below(model, &reread.prefix) != reread.rows
        });
    });
    let wrong = |reread: &&Reread| Violation {
        id: "W3-read-anew",
        message: format!(
            "{:?} under {:?} is no state at {} or later",
            reread.rows, reread.prefix, reread.resume
        ),
        at: reread.returned,
    };
    open.iter().map(wrong).collect()
}

fn below(model: &StateModel, prefix: &str) -> BTreeMap<String, KeyRow> {
    model
        .below(prefix)
        .map(|(key, row)| (text(key), shown(row)))
        .collect()
}
