//! D1: a DNS response equals the catalog at one index: all instances of a service except the critical ones. A server
//! uses an index that it has reached, and no agent uses one that no server has reached. Around an outage, the queried
//! agent's own instances are exempt, since its local checks decide about them. Those of nodes that may seem dead
//! may be missing then, unless that empties the response.
//!
//! D2: a critical instance is not returned after its time limit; see [`super::leaves`].
//!
//! D3: that index was current within `max_stale`.

use super::history::History;
use super::observed::{CatalogObservations, ObservedLookup};
use super::truth::GroundTruth;
use crate::Availability;
use crate::availability::{APPLIED_WITHIN, UNNOTICED};
use muster_checker::Nanos;
use muster_model::{CheckStatus, Index};
use sim_record::judgements::{judged, judges};
use sim_record::{HostId, PlanSyntax, Violation};

const MAX_STALE: &str = "D3-max-stale";

pub(super) fn violations(
    seen: &CatalogObservations,
    history: &History,
    availability: &Availability,
) -> Vec<Violation> {
    judged("D1-names-agree", seen.lookups.len());

    let mut found: Vec<Violation> = seen
        .lookups
        .iter()
        .filter_map(|lookup| disagreement(seen, history, availability, lookup))
        .collect();
    for truth in GroundTruth::all(seen) {
        found.extend(named_although_critical(seen, history, availability, &truth));
    }
    found
}

fn disagreement(
    seen: &CatalogObservations,
    history: &History,
    availability: &Availability,
    lookup: &ObservedLookup,
) -> Option<Violation> {
    let differs = |id, from: Index| {
        (!agrees_from(from, history, availability, lookup)).then(|| Violation {
            id,
            message: format!(
                "{} at {} is {:?}, which it is at no index from {from} on",
                lookup.service, lookup.asked, lookup.lines
            ),
            at: lookup.returned,
        })
    };

    differs("D1-names-agree", least_index(seen, history, lookup)).or_else(|| {
        let oldest = oldest_index(seen, history, availability, lookup)?;
        judged(MAX_STALE, 1);
        differs(MAX_STALE, oldest)
    })
}

/// The index of the oldest catalog that `max_stale` allows.
fn oldest_index(
    seen: &CatalogObservations,
    history: &History,
    availability: &Availability,
    lookup: &ObservedLookup,
) -> Option<Index> {
    let contact = lookup.invoked.saturating_sub(seen.max_stale?);
    let allowance = if seen.servers.contains(&lookup.asked) {
        APPLIED_WITHIN
    } else {
        UNNOTICED
    };
    let oldest = availability
        .earliest_sent(lookup.asked, contact)
        .saturating_sub(allowance);

    let indexes = history.states().map(|(index, _)| index);
    indexes
        .filter(|index| history.first_applied(*index) <= Some(oldest))
        .last()
}

fn agrees_from(
    from: Index,
    history: &History,
    availability: &Availability,
    lookup: &ObservedLookup,
) -> bool {
    let known = |index: Index| {
        history
            .first_applied(index)
            .is_some_and(|at| at <= lookup.returned)
    };
    // The state at `from`, and every later one that the agent may have reached.
    let later = history
        .states()
        .filter(|(index, _)| *index > from && known(*index))
        .map(|(_, catalog)| catalog);
    let time = lookup.invoked..lookup.returned;
    let is_synced = availability.syncs_promptly(lookup.asked, &time);
    let own = format!("{}:", lookup.asked);
    let counts = |line: &&String| is_synced || !line.starts_with(&own);
    let compared = |lines: &[String]| Vec::from_iter(lines.iter().filter(counts).cloned());
    let actual = compared(&lookup.lines);

    let may_lack_dead = !is_synced && !lookup.lines.is_empty();
    let host_of = |line: &str| HostId::from_words(line.split(':').next()?).ok();

    let mut catalogs = std::iter::once(history.at(from)).chain(later);
    catalogs.any(|catalog| {
        let expected = compared(&catalog.named(&lookup.service));
        expected == actual
            || may_lack_dead
                && availability.lacks_only_dead(lookup.returned, [&expected, &actual], host_of)
    })
}

/// The index that a server's current process had applied at the query. Unknown for client agents.
fn least_index(seen: &CatalogObservations, history: &History, lookup: &ObservedLookup) -> Index {
    let lives = seen
        .boots
        .iter()
        .filter(|boot| boot.agent == lookup.asked && boot.at <= lookup.returned)
        .count();
    if lives == 1 && seen.servers.contains(&lookup.asked) {
        history.reached(lookup.asked, lookup.invoked)
    } else {
        0
    }
}

fn named_although_critical(
    seen: &CatalogObservations,
    history: &History,
    availability: &Availability,
    truth: &GroundTruth<'_>,
) -> Vec<Violation> {
    let Some(line) = history.states().find_map(|(_, catalog)| {
        catalog.name_of(&truth.instance.agent.to_string(), &truth.instance.id)
    }) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for bad in truth
        .unhealthy_spans()
        .into_iter()
        .filter(|bad| bad.least == CheckStatus::Critical && bad.seen_by < bad.to)
    {
        let held = |host, to: Nanos| availability.is_prompt(host, &(bad.from..to));
        let is_about_it = |lookup: &&ObservedLookup| {
            lookup.service == truth.instance.service
                && lookup.invoked >= bad.seen_by
                && lookup.returned <= bad.to
        };
        let is_due = |lookup: &&ObservedLookup| {
            let applies =
                held(truth.instance.agent, bad.seen_by) && held(lookup.asked, lookup.returned);
            judges("D2-critical-unnamed", applies)
        };

        let due = seen.lookups.iter().filter(is_about_it).filter(is_due);
        let named = due.filter(|lookup| lookup.lines.contains(&line));
        found.extend(named.map(|lookup| Violation {
            id: "D2-critical-unnamed",
            message: format!(
                "{line} of {} is named by {} although {}",
                truth.instance.service, lookup.asked, bad.why
            ),
            at: lookup.returned,
        }));
    }
    found
}
