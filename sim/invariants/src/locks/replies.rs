//! L1: every grant of a lock and every check of a fencing token agrees with the log before it.

use super::Replay;
use sim_record::Violation;
use sim_record::judgements::judged;

pub(super) fn violations(replay: &Replay) -> Vec<Violation> {
    judged("L1-lock-by-the-log", replay.given.len());

    let wrong = |(at, message): &(u64, String)| Violation {
        id: "L1-lock-by-the-log",
        message: message.clone(),
        at: *at,
    };
    replay.disagreements.iter().map(wrong).collect()
}
