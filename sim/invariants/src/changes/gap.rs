//! W2: a gap is reported only to a subscriber that missed something: the change history starts after its position, and
//! it resumes within that history. Or its position never existed, and it restarts at the current index.

use super::future::Reached;
use super::observed::{FeedEvent, FollowedStream};
use muster_checker::Nanos;
use sim_record::Violation;
use sim_record::judgements::judged;

/// The longest delay between checking a subscriber's position and reporting the gap.
const CHECKED_WITHIN: Nanos = 10_000_000_000;

pub(super) fn violations(streams: &[FollowedStream], reached: &Reached) -> Vec<Violation> {
    streams
        .iter()
        .filter_map(|followed| dishonest(followed, reached))
        .collect()
}

fn dishonest(followed: &FollowedStream, reached: &Reached) -> Option<Violation> {
    let mut position = followed.from;
    for (number, (at, event)) in followed.events.iter().enumerate() {
        match event {
            FeedEvent::Change { id, .. } | FeedEvent::Alive { id } => position = *id,
            FeedEvent::Gap { id, oldest, resume } => {
                judged("W2-gap", 1);

                let last = number + 1 == followed.events.len();
                let nowhere = resume < &position
                    && !reached.surely(position, at.saturating_sub(CHECKED_WITHIN));
                let honest =
                    last && id == resume && oldest <= resume && (position < *oldest || nowhere);
                return (!honest).then(|| {
                    let (host, asked) = (followed.follower, followed.asked);
                    let message =
                        format!("follower {host} at index {position} got a gap from {asked} up to {oldest}, to resume at {resume}");
                    Violation { id: "W2-gap", message, at: *at }
                });
            }
        }
    }
    None
}
