//! W4: a change reaches an open stream promptly, and every subscriber once the faults have stopped.

use super::observed::{ChangeObservations, FollowedStream};
use super::past::ChangeHistory;
use crate::Availability;
use muster_checker::Nanos;
use muster_model::Index;
use sim_record::Violation;
use sim_record::judgements::judges;
use std::collections::BTreeMap;
use std::iter::once;

const ID: &str = "W4-arrival";

/// While time limits apply.
const PROMPTLY: Nanos = 1_000_000_000;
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

/// Detects a stream that lacks a change, although it has been open and undisturbed for long enough.
pub(super) fn late(
    followed: &FollowedStream,
    past: &ChangeHistory,
    availability: &Availability,
) -> Option<Violation> {
    let (agent, prefix) = (followed.asked, &followed.prefix);
    let replayed = paged_replay(followed, past);

    let is_late = |&(position, at): &(Index, Nanos)| {
        let since = at.saturating_sub(PROMPTLY);
        if followed.is_slow || since < followed.opened {
            return false;
        }

        // A subscriber sends nothing, and so does not notice that its connection is dead.
        let may_be_dead = availability.had(&(followed.opened..at), |what| what.affects(agent));
        let is_timed = !may_be_dead && availability.is_prompt(agent, &(since..at));
        let is_replaying = replayed.iter().any(|it| (since..at).contains(it));
        judges(ID, is_timed && !is_replaying) && past.last_before(prefix, since) > Some(position)
    };

    // Each position lasts until the next event.
    let events = || followed.events.iter();
    let positions = once(followed.from).chain(events().map(|(_, event)| event.position()));
    let ends = events().map(|(at, _)| *at).chain([followed.until]);

    let (position, at) = positions.zip(ends).find(is_late)?;
    Some(Violation {
        id: ID,
        message: format!(
            "a second after a change, the stream of {prefix:?} at {agent} stands at {position}"
        ),
        at,
    })
}

/// When a stream with small pages got the changes from before it was opened.
///
/// Each page costs a round trip to the leader, so the time limit applies to each, and not to the whole backlog.
fn paged_replay(followed: &FollowedStream, past: &ChangeHistory) -> Vec<Nanos> {
    if !followed.has_small_pages {
        return Vec::new();
    }

    let backlog = past.last_before(&followed.prefix, followed.opened);
    let events = followed.events.iter();
    let replayed = events.take_while(|(_, event)| Some(event.position()) <= backlog);
    replayed.map(|(at, _)| *at).collect()
}
