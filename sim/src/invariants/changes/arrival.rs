//! W4: once the faults have stopped, every change reaches every subscriber.

use super::observed::{ChangeObservations, FeedEvent};
use super::past::ChangeHistory;
use crate::checker::Nanos;
use crate::record::Violation;
use crate::record::judgements::judges;
use std::collections::BTreeMap;

/// Time for an election, finding the new leader, a reconnect, and a reread after a gap.
const WITHIN: Nanos = 15_000_000_000;

pub(super) fn violations(seen: &ChangeObservations, past: &ChangeHistory) -> Vec<Violation> {
    let mut stand: BTreeMap<u64, (&str, u64)> = BTreeMap::new();
    for followed in &seen.streams {
        let last = followed
            .events
            .last()
            .map_or(followed.from, |(_, event)| match event {
                FeedEvent::Change { id, .. } | FeedEvent::Alive { id } => *id,
                FeedEvent::Gap { resume, .. } => *resume,
            });
        stand.insert(followed.follower, (&followed.prefix, last));
    }
    let mut found = Vec::new();
    for (follower, (prefix, position)) in stand {
        let due = past
            .last_before(prefix, seen.end.saturating_sub(WITHIN))
            .unwrap_or(0);
        if judges("W4-arrival", seen.end > seen.recovery_from + WITHIN) && position < due {
            let message = format!(
                "follower {follower} of {prefix:?} stands at {position} and never heard of {due}"
            );
            found.push(Violation {
                id: "W4-arrival",
                message,
                at: seen.end,
            });
        }
    }
    found
}
