//! W1: a subscriber receives every change after its position exactly once, in log order, with the keys of a command in
//! one event, and never across a restore.
//!
//! Each connection names its starting position, so checking connections separately covers reconnects too.

use super::observed::{FeedEvent, FollowedStream};
use super::past::ChangeHistory;
use sim_record::Violation;
use sim_record::judgements::judged;

pub(super) fn violations(streams: &[FollowedStream], past: &ChangeHistory) -> Vec<Violation> {
    streams
        .iter()
        .filter_map(|followed| broken(followed, past))
        .collect()
}

fn broken(followed: &FollowedStream, past: &ChangeHistory) -> Option<Violation> {
    judged("W1-stream-by-the-log", followed.events.len());

    let mut position = followed.from;
    for (at, event) in &followed.events {
        let wrong = match event {
            FeedEvent::Change { id, .. } | FeedEvent::Alive { id } if *id < position => {
                Some(format!("index {id} after {position}"))
            }
            FeedEvent::Change { id, index, rows } => {
                let next = past.next(&followed.prefix, position);
                let is = index == id
                    && next
                        .as_ref()
                        .is_some_and(|(index, expected)| index == id && expected == rows);
                (!is).then(|| format!("event {id} of index {index}: {rows:?}, where {next:?} was next after {position}"))
            }
            FeedEvent::Alive { id } => {
                let missed = past
                    .next(&followed.prefix, position)
                    .filter(|(index, _)| index <= id);
                missed.map(|(missed, rows)| format!("a keep-alive at {id} after {position}, but not the change at {missed}: {rows:?}"))
            }
            // Gaps are checked by W2.
            FeedEvent::Gap { .. } => return None,
        };
        let (FeedEvent::Change { id, .. } | FeedEvent::Alive { id } | FeedEvent::Gap { id, .. }) =
            event;
        let skipped = past
            .replaced_within(position, *id)
            .map(|index| format!("{id} after {position}, though another state came at {index}"));
        if let Some(wrong) = wrong.or(skipped) {
            let message = format!(
                "follower {} of {:?} received from {} {wrong}",
                followed.follower, followed.prefix, followed.asked
            );
            return Some(Violation {
                id: "W1-stream-by-the-log",
                message,
                at: *at,
            });
        }
        position = *id;
    }
    None
}
