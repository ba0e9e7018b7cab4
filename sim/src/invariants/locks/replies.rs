//! L1: every grant of a lock and every check of a fencing token agrees with the log before it.

use super::Replay;
use crate::record::Violation;

pub(super) fn violations(replay: &Replay) -> Vec<Violation> {
    let wrong = |(at, message): &(u64, String)| Violation {
        id: "L1-lock-by-the-log",
        message: message.clone(),
        at: *at,
    };
    replay.disagreements.iter().map(wrong).collect()
}
