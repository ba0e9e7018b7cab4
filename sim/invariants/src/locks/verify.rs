//! L3: `lock/verify` is linearizable: its result was true at some moment during the request.

use super::Replay;
use super::observed::LockObservations;
use sim_record::Violation;
use sim_record::judgements::judged;

pub(super) fn violations(seen: &LockObservations, replay: &Replay) -> Vec<Violation> {
    judged("L3-verify", seen.verified.len());

    let mut found = Vec::new();
    for asked in &seen.verified {
        let span = replay.span(&asked.token);
        // A commit precedes its apply by an unobservable time, so only the response bounds the later end.
        let possible = match (asked.holds, span) {
            (true, None) => false,
            (true, Some((from, to))) => from <= asked.returned && to >= asked.invoked,
            (false, None) => true,
            (false, Some((from, to))) => from > asked.invoked || to <= asked.returned,
        };
        if !possible {
            let message = format!(
                "{} was said to hold: {}, but it held over {span:?}, asked at {}",
                asked.token, asked.holds, asked.invoked
            );
            found.push(Violation {
                id: "L3-verify",
                message,
                at: asked.returned,
            });
        }
    }
    found
}
