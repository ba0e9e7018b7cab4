//! L7: a refresh reports correctly whether the key existed.

use super::observed::{KeyRefresh, LockObservations};
use super::replay::{Life, Replay};
use muster_checker::Nanos;
use sim_record::judgements::judged;
use sim_record::{Outcome, Violation};

pub(super) fn violations(seen: &LockObservations, replay: &Replay) -> Vec<Violation> {
    let signs = seen.signs.iter();
    signs
        .filter_map(|sign| wrong_ttl_reported(sign, replay))
        .collect()
}

/// The result of a refresh must have been true at some time during the request. A commit precedes its apply by an
/// unobservable time, so only the response bounds the end of a lifetime.
fn wrong_ttl_reported(sign: &KeyRefresh, replay: &Replay) -> Option<Violation> {
    if sign.value.is_some() || sign.outcome == Outcome::Unknown {
        return None;
    }
    let span = |life: &Life| (life.at, life.ended.map_or(Nanos::MAX, |(at, _)| at));
    let lives: Vec<(Nanos, Nanos)> = replay
        .lives
        .iter()
        .filter(|life| life.key == sign.key)
        .map(span)
        .collect();
    let was = lives
        .iter()
        .any(|(from, to)| *from <= sign.over && *to >= sign.invoked);
    let was_all_the_time = lives
        .iter()
        .any(|(from, to)| *from <= sign.invoked && *to > sign.over);
    let possible = if sign.outcome == Outcome::Ok(()) {
        was
    } else {
        !was_all_the_time
    };

    judged("L7-key-refresh", 1);
    (!possible).then(|| {
        let message = format!(
            "{:?} was said to be there: {:?}, at {}; it was over {lives:?}",
            sign.key, sign.outcome, sign.invoked
        );
        Violation {
            id: "L7-key-refresh",
            message,
            at: sign.over,
        }
    })
}
