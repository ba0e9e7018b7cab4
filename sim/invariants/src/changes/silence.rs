//! W6: after the last fault no stream goes silent: an idle one sends keep-alives.

use super::observed::ChangeObservations;
use sim_record::Violation;
use sim_record::judgements::judged;

pub(super) fn violations(seen: &ChangeObservations) -> Vec<Violation> {
    let lasting = seen
        .streams
        .iter()
        .filter(|it| it.until > seen.recovery_from);
    judged("W6-alive", lasting.count());

    let fell_silent = seen.streams.iter().filter_map(|followed| {
        Some((
            followed,
            followed
                .silent
                .filter(|since| *since >= seen.recovery_from)?,
        ))
    });
    let blamed = fell_silent.map(|(followed, since)| {
        let message = format!(
            "{} sent follower {} of {:?} nothing after {since} ns",
            followed.asked, followed.follower, followed.prefix
        );
        Violation {
            id: "W6-alive",
            message,
            at: followed.until,
        }
    });
    blamed.collect()
}
