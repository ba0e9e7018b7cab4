//! L1: whether a lock was given, and whether a token still counted, was decided as the log before it says.

use super::Replay;
use crate::record::Violation;

pub(super) fn violations(replay: &Replay) -> Vec<Violation> {
    let wrong = |(at, message): &(u64, String)| Violation { id: "L1-lock-by-the-log", message: message.clone(), at: *at };
    replay.disagreements.iter().map(wrong).collect()
}
