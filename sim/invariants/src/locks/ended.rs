//! L13: an ended session cannot be renewed, and its ID is not reused.

use super::Replay;
use super::observed::LockObservations;
use sim_record::judgements::judged;
use sim_record::{Outcome, Violation};

pub(super) fn violations(seen: &LockObservations, replay: &Replay) -> Option<Violation> {
    judged("L13-ended-stays-ended", replay.ended.len());

    let renewed = seen
        .renewals
        .iter()
        .filter(|renewal| renewal.outcome == Outcome::Ok(()))
        .map(|it| (it.session, it.invoked, "renewed"));
    let created = seen
        .sessions
        .iter()
        .map(|created| (created.session, created.invoked, "created"));
    renewed.chain(created).find_map(|(session, at, how)| {
        let ended = replay
            .ended
            .iter()
            .find(|ended| ended.session == session && ended.at < at)?;
        let message = format!(
            "session {session} ended at index {}, and was {how} afterwards",
            ended.index
        );
        Some(Violation {
            id: "L13-ended-stays-ended",
            message,
            at,
        })
    })
}
