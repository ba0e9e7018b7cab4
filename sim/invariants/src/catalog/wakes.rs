//! C6: a blocking query returns one consistent state, never misses a change, and never wakes spuriously: a row that its
//! result depends on has changed, and no change wakes it twice.

use super::history::History;
use super::observed::{CatalogObservations, ObservedRead};
use super::truth::at_least;
use crate::Availability;
use muster_checker::Nanos;
use muster_model::Index;
use sim_record::Violation;
use sim_record::judgements::{judged, judges};

/// Allowance for scheduling, forwarding and replication.
const SLACK: Nanos = 1_000_000_000;

pub(super) fn violations(
    seen: &CatalogObservations,
    history: &History,
    availability: &Availability,
) -> Vec<Violation> {
    judged("C6-one-state", seen.reads.len());

    let mut found = Vec::new();
    for read in &seen.reads {
        found.extend(mixed(read, history));
        if read.after == 0 {
            continue;
        }

        let is_timed = availability.is_prompt(read.asked, &(read.invoked..read.returned));
        if judges("C6-no-lost-wake-up", is_timed) {
            found.extend(missed(seen, read, history));
        }

        let mut faults = seen.injected.iter();
        let was_stopped = faults.any(|it| it.stops(read.invoked, read.returned));
        if judges("C6-woken-by-something", !was_stopped) {
            found.extend(woken(read, history));
        }
    }
    found
}

fn mixed(observed_read: &ObservedRead, history: &History) -> Option<Violation> {
    let was = history
        .at(observed_read.index)
        .answer(&observed_read.subject);
    (was != observed_read.lines).then(|| {
        let message = format!(
            "{:?} at {} shows {:?} under X-Consul-Index {}, where it was {was:?}",
            observed_read.subject, observed_read.asked, observed_read.lines, observed_read.index
        );
        Violation {
            id: "C6-one-state",
            message,
            at: observed_read.returned,
        }
    })
}

/// Detects a query that kept blocking although its result had changed a while ago.
fn missed(
    seen: &CatalogObservations,
    observed_read: &ObservedRead,
    history: &History,
) -> Option<Violation> {
    let applied = |index| {
        let anywhere = || history.first_applied(index).unwrap_or(Nanos::MAX);
        if seen.servers.contains(&observed_read.asked) {
            history.applied_at(observed_read.asked, index)
        } else {
            anywhere()
        }
    };
    let slept = |(from, to): &(Index, Option<Index>)| {
        let begin = applied(*from).max(observed_read.invoked);
        (
            *from,
            to.map_or(Nanos::MAX, applied)
                .min(observed_read.returned)
                .saturating_sub(begin),
        )
    };
    let stretches = history.differences(&observed_read.subject, observed_read.after);
    let (change, slept) = stretches
        .iter()
        .map(slept)
        .find(|(_, slept)| *slept > SLACK)?;

    let ObservedRead {
        subject,
        asked,
        after,
        ..
    } = observed_read;
    let ms = slept / 1_000_000;
    Some(Violation {
        id: "C6-no-lost-wake-up",
        message: format!(
            "{subject:?} at {asked} after {after} slept {ms} ms over the change at {change}"
        ),
        at: observed_read.returned,
    })
}

/// An early response has a newer index, explained by a relevant change. Since the index rises, no change wakes it
/// twice.
fn woken(observed_read: &ObservedRead, history: &History) -> Option<Violation> {
    if observed_read.returned >= observed_read.invoked + at_least(observed_read.wait) {
        return None;
    }
    let message = if observed_read.index <= observed_read.after {
        format!(
            "{:?} at {} after {} came back early with {}",
            observed_read.subject, observed_read.asked, observed_read.after, observed_read.index
        )
    } else {
        if history.is_grounded(
            &observed_read.subject,
            observed_read.after,
            observed_read.index,
        ) {
            return None;
        }
        format!(
            "{:?} at {} after {} was woken at {} by nothing that concerns it",
            observed_read.subject, observed_read.asked, observed_read.after, observed_read.index
        )
    };
    Some(Violation {
        id: "C6-woken-by-something",
        message,
        at: observed_read.returned,
    })
}
