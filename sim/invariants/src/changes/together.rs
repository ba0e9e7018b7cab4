//! K6: a transaction reads one consistent state, which includes everything applied before it was sent.
//!
//! The log is the only possible order, so this is strict serializability of reads against writes of any keys.

use super::observed::TxnRead;
use super::past::text;
use crate::state_model::{self, StateModel};
use muster_model::Index;
use sim_record::Violation;
use sim_record::judgements::judged;
use sim_record::observation::Applied;

pub(super) fn violations(txn_reads: &[TxnRead], applied: &[Applied]) -> Vec<Violation> {
    judged("K6-one-state", txn_reads.len());

    let first = state_model::first_applied(applied);
    // Entries are applied in log order, as far as virtual time can tell them apart.
    let floor = |look: &TxnRead| {
        first
            .iter()
            .rev()
            .find(|(_, at)| **at < look.invoked)
            .map_or(0, |(index, _)| *index)
    };
    let mut open: Vec<(Index, &TxnRead)> =
        txn_reads.iter().map(|look| (floor(look), look)).collect();
    state_model::replay_log(applied, |entry, model, _| {
        open.retain(|(floor, look)| {
            entry.index < *floor || entry.at > look.returned || !shows(look, model)
        });
    });
    let wrong = |(floor, look): &(Index, &TxnRead)| Violation {
        id: "K6-one-state",
        message: format!(
            "a transaction sent at {} shows {:?}, which is no state at {floor} or later",
            look.invoked, look.rows
        ),
        at: look.returned,
    };
    open.iter().map(wrong).collect()
}

fn shows(look: &TxnRead, model: &StateModel) -> bool {
    look.rows.iter().all(|(key, shown)| {
        let row = model
            .row(&key.as_str().into())
            .map(|row| (text(&row.value), row.modified));
        row == *shown
    })
}
