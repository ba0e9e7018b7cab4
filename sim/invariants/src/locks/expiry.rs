//! L4: a session never expires earlier than twice its TTL after its last renewal, and not much later while the servers
//! are healthy.

use super::Replay;
use super::observed::{Created, LockObservations};
use super::replay::{Cause, Ended};
use crate::availability::ELECTION;
use crate::catalog::truth::{at_least, at_most};
use muster_checker::Nanos;
use sim_record::judgements::{judged, judges};
use sim_record::{Outcome, Violation};

const SECOND: Nanos = 1_000_000_000;
/// How late a session may expire: the guaranteed margin, and one commit.
const LATE: Nanos = SECOND / 4 + SECOND / 2;

pub(super) fn violations(seen: &LockObservations, replay: &Replay) -> Vec<Violation> {
    let mut found = Vec::new();
    for created in &seen.sessions {
        let ended = replay
            .ended
            .iter()
            .find(|ended| ended.session == created.session);
        found.extend(ended.and_then(|ended| early(seen, created, ended)));
        found.extend(late(seen, created, ended));
    }
    found
}

/// The guaranteed lifetime of a session: twice its TTL.
fn life(created: &Created) -> Nanos {
    2 * created.ttl.as_nanos() as Nanos
}

/// Counts from when the last acknowledged renewal was sent, since it reached the leader after that.
fn early(seen: &LockObservations, created: &Created, ended: &Ended) -> Option<Violation> {
    if ended.cause != Cause::Expired {
        return None;
    }
    let renewed = |renewal: &&super::observed::Renewal| {
        renewal.session == created.session && renewal.outcome == Outcome::Ok(())
    };
    let last = seen
        .renewals
        .iter()
        .filter(renewed)
        .map(|renewal| renewal.invoked)
        .max()
        .unwrap_or(created.invoked);
    let due = last + at_least(life(created));

    judged("L4-never-early", 1);
    (ended.at < due).then(|| {
        let (after, promised) = (ended.at.saturating_sub(last) / 1_000_000, life(created) / 1_000_000);
        let message = format!("session {} expired {after} ms after its last renewal, but {promised} ms are guaranteed", created.session);
        Violation { id: "L4-never-early", message, at: ended.at }
    })
}

/// Counts from the latest of: a renewal that may have arrived, an election, a fault.
fn late(seen: &LockObservations, created: &Created, ended: Option<&Ended>) -> Option<Violation> {
    let signs = seen
        .renewals
        .iter()
        .filter(|renewal| renewal.session == created.session)
        .map(|renewal| renewal.over);
    let at = ended.map_or(seen.end, |ended| ended.at);
    let received = signs.max().unwrap_or(created.invoked + ELECTION);
    let undisturbed = undisturbed_from(seen, at);
    if !judges("L4-not-late", undisturbed < at) {
        return None;
    }

    let due = received
        .max(undisturbed)
        .saturating_add(at_most(life(created)) + LATE);
    (at > due).then(|| {
        let message = format!(
            "session {} with a TTL of {:?} has not expired, although nobody renews it",
            created.session, created.ttl
        );
        Violation {
            id: "L4-not-late",
            message,
            at: due,
        }
    })
}

/// The start of the period before `at` with one stable leader: it has had no election, and a quorum without delay.
pub(super) fn undisturbed_from(seen: &LockObservations, at: Nanos) -> Nanos {
    let elected = seen
        .roles
        .iter()
        .map(|role| role.at)
        .filter(|elected| *elected <= at)
        .max()
        .unwrap_or(0);
    let delays = seen.delayed_commits.iter().filter(|time| time.start <= at);
    delays.map(|time| time.end).fold(elected, Nanos::max)
}
