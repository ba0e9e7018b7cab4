//! S1: a snapshot archive is the state at its index. It equals the servers' state byte for byte, matches the model in
//! keys and sessions, and includes everything applied before it was requested.

use super::observed::{Freshness, Saved};
use crate::state_model;
use sim_record::Violation;
use sim_record::judgements::judged;
use sim_record::observation::{Applied, Tables};
use std::collections::BTreeSet;

pub(super) fn violations(saved: &[Saved], applied: &[Applied]) -> Vec<Violation> {
    judged("S1-archive-is-its-index", saved.len());

    let mut differing: Vec<(&Saved, Option<String>)> = saved
        .iter()
        .map(|saved| (saved, Some("there is no such index".to_owned())))
        .collect();
    let mut changed = Vec::new();
    state_model::replay_log(applied, |entry, model, _| {
        let index = model.index_of(entry.index);
        if !model.touched().is_empty() || model.replaced().is_some() {
            changed.push((index, entry.at));
        }

        // The end of a lock-delay changes the state, and no index.
        let last_change = entry.tables.map(|tables| tables.last_change);
        for (saved, differs) in &mut differing {
            let is_its = saved.index == index || Some(saved.index) == last_change;
            if is_its && differs.is_some() {
                *differs = model.difference(&saved.model);
            }
        }
    });
    let had: BTreeSet<(u64, u128)> = applied
        .iter()
        .filter_map(|entry| entry.tables)
        .map(
            |Tables {
                 last_change,
                 digest,
             }| (last_change, digest),
        )
        .collect();
    let mut found = Vec::new();
    for (saved, differs) in differing {
        let differs = differs.or_else(|| {
            (!had.contains(&(saved.index, saved.state)))
                .then(|| "no server ever had these tables".to_owned())
        });
        let missed = changed
            .iter()
            .rev()
            .find(|(index, at)| *index > saved.index && *at < saved.invoked);
        let old = missed.filter(|_| saved.freshness == Freshness::Current);
        let old =
            old.map(|(index, _)| format!("index {index} had been applied before it was asked for"));
        found.extend(differs.or(old).map(|differs| violation(saved, &differs)));
    }
    found
}

fn violation(saved: &Saved, differs: &str) -> Violation {
    let message = format!(
        "an archive of index {} is not the state at it: {differs}",
        saved.index
    );
    Violation {
        id: "S1-archive-is-its-index",
        message,
        at: saved.returned,
    }
}
