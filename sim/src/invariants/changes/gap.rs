//! W2: a gap is told only to whom something was missed by: the memory begins behind where he stands, and he goes on
//! where it reaches. Or he stands where nobody ever was, and begins anew where the others are.

use super::future::Reached;
use super::observed::{Heard, Told};
use crate::checker::Nanos;
use crate::record::Violation;

/// How long before he is told at most a follower's place was judged.
const JUDGED_WITHIN: Nanos = 10_000_000_000;

pub(super) fn violations(streams: &[Heard], reached: &Reached) -> Vec<Violation> {
    streams.iter().filter_map(|heard| dishonest(heard, reached)).collect()
}

fn dishonest(heard: &Heard, reached: &Reached) -> Option<Violation> {
    let mut stands = heard.from;
    for (number, (at, told)) in heard.told.iter().enumerate() {
        match told {
            Told::Change { id, .. } | Told::Alive { id } => stands = *id,
            Told::Gap { id, oldest, resume } => {
                let last = number + 1 == heard.told.len();
                let nowhere = resume < &stands && !reached.surely(stands, at.saturating_sub(JUDGED_WITHIN));
                let honest = last && id == resume && oldest <= resume && (stands < *oldest || nowhere);
                return (!honest).then(|| {
                    let (who, asked) = (heard.follower, heard.asked);
                    let says =
                        format!("follower {who}, who stood at {stands}, was told by {asked} of a gap up to {oldest}, to go on at {resume}");
                    Violation { id: "W2-gap", says, at: *at }
                });
            }
        }
    }
    None
}
