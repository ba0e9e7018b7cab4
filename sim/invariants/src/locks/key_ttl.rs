//! L7: a key with a TTL lives for all of it, counted from its last acknowledged refresh, and is gone a second later
//! under a stable leader. A refresh reports correctly whether the key existed.

use super::expiry::undisturbed_from;
use super::observed::{KeyRefresh, LockObservations};
use super::replay::{Life, LifeEnd, Replay};
use crate::catalog::truth::{at_least, at_most};
use muster_checker::Nanos;
use sim_record::judgements::{judged, judges};
use sim_record::{Outcome, Violation};

const SECOND: Nanos = 1_000_000_000;
/// How late a key may expire: the guaranteed margin, and one commit.
const LATE: Nanos = SECOND + SECOND / 2;

pub(super) fn violations(seen: &LockObservations, replay: &Replay) -> Vec<Violation> {
    let mut found = Vec::new();
    for life in &replay.lives {
        let written = seen
            .signs
            .iter()
            .find(|sign| sign.key == life.key && sign.value.as_ref() == Some(&life.value));
        let Some(written) = written else { continue };
        let refreshed: Vec<&KeyRefresh> = refreshes(seen, life)
            .filter(|sign| sign.invoked >= written.invoked)
            .collect();
        // A write with an unknown outcome may recreate the key while a refresh is in flight, which then applies to the
        // new key.
        let next = replay
            .lives
            .iter()
            .find(|next| next.key == life.key && next.since > life.since)
            .map_or(Nanos::MAX, |next| next.at);
        let own: Vec<&KeyRefresh> = refreshed
            .iter()
            .copied()
            .filter(|sign| sign.over < next)
            .collect();
        found.extend(early(life, written, &own));
        found.extend(late(seen, life, written, &refreshed));
    }
    found.extend(
        seen.signs
            .iter()
            .filter_map(|sign| wrong_ttl_reported(sign, replay)),
    );
    found
}

/// All refreshes of the key, in any of its lifetimes.
fn refreshes<'a>(
    seen: &'a LockObservations,
    life: &'a Life,
) -> impl Iterator<Item = &'a KeyRefresh> {
    seen.signs
        .iter()
        .filter(|sign| sign.key == life.key && sign.value.is_none())
}

/// The TTL starts when the write is applied, and restarts some time after each refresh was sent.
fn early(life: &Life, written: &KeyRefresh, refreshed: &[&KeyRefresh]) -> Option<Violation> {
    let Some((at, LifeEnd::Expired)) = life.ended else {
        return None;
    };
    let acknowledged = refreshed
        .iter()
        .filter(|sign| sign.outcome == Outcome::Ok(()) && sign.invoked < at)
        .map(|sign| sign.invoked);
    let last = acknowledged.max().unwrap_or(0).max(life.at);
    let due = last + at_least(written.ttl.as_nanos() as Nanos);

    judged("L7-key-never-early", 1);
    (at < due).then(|| {
        let message = format!(
            "{:?} of {} lived on since {last} and went before {due}",
            life.key, life.value
        );
        Violation {
            id: "L7-key-never-early",
            message,
            at,
        }
    })
}

fn late(
    seen: &LockObservations,
    life: &Life,
    written: &KeyRefresh,
    refreshed: &[&KeyRefresh],
) -> Option<Violation> {
    let at = match life.ended {
        Some((at, LifeEnd::Expired)) => at,
        Some((_, LifeEnd::Otherwise)) => return None,
        None => seen.end,
    };
    let received = refreshed
        .iter()
        .map(|sign| sign.last_arrival)
        .max()
        .unwrap_or(0)
        .max(life.at);
    let undisturbed = undisturbed_from(seen, at);
    if !judges("L7-key-not-late", undisturbed < at) {
        return None;
    }

    let due = received
        .max(undisturbed)
        .saturating_add(at_most(written.ttl.as_nanos() as Nanos) + LATE);
    (at > due).then(|| {
        let message = format!(
            "{:?} of {} was heard of at {received} and is there after {due}",
            life.key, life.value
        );
        Violation {
            id: "L7-key-not-late",
            message,
            at: due,
        }
    })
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
