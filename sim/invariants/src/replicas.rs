//! The laws of the replicated state that need no workload. The harness checks them on every cluster of every run.
//!
//! Q7: a server's replies, and the states that were sampled, are the reference model's.
//! R20: restoring a snapshot of a state gives an equal state, in every table.

use super::state_model::{self, StateModel};
use muster_state::Reply;
use sim_record::judgements::judged;
use sim_record::observation::Applied;
use sim_record::{Record, Violation};

pub(super) const BY_THE_MODEL: &str = "Q7-state-by-the-model";
const ROUND_TRIP: &str = "R20-snapshot-round-trip";

pub(super) fn violations(record: &Record) -> Vec<Violation> {
    let entries = state_model::entries(&record.applied);
    let lossy_snapshot = entries.into_values().find_map(lossy_snapshot);

    let mut first = None;
    state_model::replay_log(&record.applied, |entry, model, expected| {
        if first.is_some() {
            return;
        }
        judged(BY_THE_MODEL, 1);

        let is_superseded = matches!(entry.reply, Reply::Superseded { .. });
        let wrong_reply = expected
            .filter(|expected| !is_superseded && !expected.is(&entry.reply))
            .map(|expected| format!("the reply is {:?}, the model's {expected:?}", entry.reply));
        let wrong_state = || {
            let state = entry.after.as_ref()?;
            let in_data = model.difference(&StateModel::of(state));
            in_data.or_else(|| model.difference_in_own_tables(state, model.index_of(entry.index)))
        };

        first = wrong_reply.or_else(wrong_state).map(|why| Violation {
            id: BY_THE_MODEL,
            message: format!("at entry {} of {}: {why}", entry.index, entry.server),
            at: entry.at,
        });
    });

    first.into_iter().chain(lossy_snapshot).collect()
}

fn lossy_snapshot(entry: &Applied) -> Option<Violation> {
    let state = entry.after.as_ref()?;
    judged(ROUND_TRIP, 1);

    let why = state.check_round_trip().err()?;
    Some(Violation {
        id: ROUND_TRIP,
        message: format!(
            "in a snapshot of entry {} of {}: {why}",
            entry.index, entry.server
        ),
        at: entry.at,
    })
}
