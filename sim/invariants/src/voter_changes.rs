//! R10: the quorums before and after a membership change overlap, and a leader changes no membership before it has an
//! entry of its own term.

use super::state_model;
use sim_record::{Record, Violation};

pub(super) fn violations(record: &Record) -> Option<Violation> {
    let log = state_model::entries(&record.applied);
    record.voters.values().zip(record.voters.iter().skip(1)).find_map(|(before, (index, after))| {
        let entry = log.get(index)?;
        let message = if !before.iter().any(|set| after.contains(set)) {
            format!("the voters at index {index} have no set in common with those before")
        } else if log.get(&(index - 1))?.term != entry.term {
            format!("the leader of term {} changed the voters with its first entry, at index {index}", entry.term)
        } else {
            return None;
        };
        Some(Violation { id: "R10-voters-overlap", message, at: entry.at })
    })
}
