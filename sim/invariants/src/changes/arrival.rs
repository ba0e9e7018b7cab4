//! W4: once the faults have stopped, every subscriber gets every change. Q4 says how fast an open stream does.

use super::observed::ChangeObservations;
use super::past::ChangeHistory;
use muster_checker::Nanos;
use sim_record::Violation;
use sim_record::judgements::judges;
use std::collections::BTreeMap;

const ID: &str = "W4-arrival";

/// Time for an election, finding the new leader, a reconnect, and a reread after a gap.
const WITHIN: Nanos = 15_000_000_000;

pub(super) fn violations(seen: &ChangeObservations, past: &ChangeHistory) -> Vec<Violation> {
    let mut stand: BTreeMap<u64, (&str, u64)> = BTreeMap::new();
    for followed in &seen.streams {
        let last = followed
            .events
            .last()
            .map_or(followed.from, |(_, event)| event.position());
        stand.insert(followed.follower, (&followed.prefix, last));
    }
    let mut found = Vec::new();
    for (follower, (prefix, position)) in stand {
        let due = past
            .last_before(prefix, seen.end.saturating_sub(WITHIN))
            .unwrap_or(0);
        if judges(ID, seen.end > seen.recovery_from + WITHIN) && position < due {
            let message = format!(
                "follower {follower} of {prefix:?} stands at {position} and never heard of {due}"
            );
            found.push(Violation {
                id: ID,
                message,
                at: seen.end,
            });
        }
    }
    found
}
