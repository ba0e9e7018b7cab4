//! The laws of blocking queries. They compare responses with each other, so a write's unknown outcome does not matter.

use super::report::{DiscoveryLaw, LawFindings};
use super::uptime::AgentUptime;
use super::{cite, result_name, seconds};
use crate::live::discovery::evidence::{
    DiscoveryEvidence, SightedBy, SightedRow, Sighting, WatchedResult,
};
use muster_checker::{Index, Nanos};
use std::collections::BTreeMap;
use std::time::Duration;

/// The HTTP responses for each result, sorted by index.
fn by_result(evidence: &DiscoveryEvidence) -> BTreeMap<WatchedResult, Vec<&Sighting>> {
    let mut results: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for sighting in &evidence.sightings {
        if sighting.by != SightedBy::Dns {
            results.entry(sighting.result).or_default().push(sighting);
        }
    }

    for sightings in results.values_mut() {
        sightings.sort_by_key(|sighting| sighting.index);
    }
    results
}

/// A body that differs from the one at the index before it.
struct SightedChange<'a> {
    /// The lowest index that it was seen with.
    index: Index,
    rows: &'a [SightedRow],
    /// The first response to anybody with this index or a higher one.
    witness: &'a Sighting,
}

/// The changes of one result, in the order of their indexes.
fn changes<'a>(sightings: &[&'a Sighting]) -> Vec<SightedChange<'a>> {
    let mut changes = Vec::new();
    let mut earliest: Option<&Sighting> = None;
    for pair in sightings.windows(2).rev() {
        let [before, after] = [pair[0], pair[1]];
        let witness = earliest
            .filter(|earliest| earliest.returned < after.returned)
            .unwrap_or(after);
        earliest = Some(witness);

        if before.index < after.index && before.rows != after.rows {
            changes.push(SightedChange {
                index: after.index,
                rows: &after.rows,
                witness,
            });
        }
    }

    changes.reverse();
    changes
}

/// Once anybody has seen a change, each watcher gets it or a later state within `bound`. Keys first, then services.
pub(super) fn missed_changes(evidence: &DiscoveryEvidence, bound: Duration) -> [LawFindings; 2] {
    let uptimes = AgentUptime::serving(evidence, bound);
    let changes: BTreeMap<_, _> = by_result(evidence)
        .into_iter()
        .map(|(result, sightings)| (result, changes(&sightings)))
        .collect();

    let mut responses = vec![Vec::new(); evidence.watchers.len()];
    for sighting in &evidence.sightings {
        if let SightedBy::Watcher(number) = sighting.by {
            responses[number].push(sighting);
        }
    }

    let mut of_keys = LawFindings::new(DiscoveryLaw::KeyChanges);
    let mut of_service = LawFindings::new(DiscoveryLaw::ServiceChanges);
    for (watcher, responses) in evidence.watchers.iter().zip(&responses) {
        let findings = match watcher.result {
            WatchedResult::Key(_) | WatchedResult::Tree => &mut of_keys,
            WatchedResult::Service | WatchedResult::Tagged => &mut of_service,
        };
        let uptime = &uptimes[watcher.agent];
        let changes = changes.get(&watcher.result).map_or(&[][..], Vec::as_slice);

        // The position of its first response that has the change.
        let mut next = 0;
        // A watcher that hangs misses many changes, which are one violation.
        let mut reported = None;
        for (at, change) in changes.iter().enumerate() {
            while responses
                .get(next)
                .is_some_and(|it| it.index < change.index)
            {
                next += 1;
            }
            let known = change.witness.returned;
            let received = responses.get(next).map(|response| response.returned);
            let deadline = uptime.deadline(known, bound);

            let missed = deadline.filter(|deadline| received.is_none_or(|at| at > *deadline));
            let Some(deadline) = missed else {
                findings.checked += u64::from(received.is_some());
                if let Some(received) = received.filter(|at| uptime.covers(known, *at)) {
                    findings.measure(received.saturating_sub(known));
                }
                continue;
            };

            let held = responses[..next].iter().rfind(|it| it.returned <= deadline);
            let is_undone = held.is_some_and(|held| comes_back(held, &changes[at..], deadline));
            if is_undone || reported.replace(next) == Some(next) {
                continue;
            }

            findings.checked += 1;
            findings.violate(known, || {
                format!(
                    "{}. By {} the {}watcher of {} at {} had {}, and it {}",
                    cite(evidence, change.witness),
                    seconds(deadline),
                    if watcher.is_stale { "?stale " } else { "" },
                    result_name(watcher.result),
                    evidence.agents[watcher.agent].name,
                    held.map_or("no response".to_owned(), |it| format!("index {}", it.index)),
                    received.map_or("never caught up".to_owned(), |at| {
                        format!("caught up at {}", seconds(at))
                    }),
                )
            });
        }
    }
    [of_keys, of_service]
}

/// Whether the result had the body of `held` again by the deadline. A query need not return for that.
fn comes_back(held: &Sighting, later: &[SightedChange<'_>], deadline: Nanos) -> bool {
    later
        .iter()
        .take_while(|change| change.witness.returned <= deadline)
        .any(|change| change.rows == held.rows)
}

/// A response is the result as of its index: it has no later row, lacks no earlier write, and equals all others with
/// that index.
pub(super) fn indexes(evidence: &DiscoveryEvidence) -> LawFindings {
    let mut writes: BTreeMap<(u32, Index), &Sighting> = BTreeMap::new();
    for sighting in &evidence.sightings {
        for row in sighting.rows.iter().filter(|row| row.modify > 0) {
            writes.entry((row.number, row.modify)).or_insert(sighting);
        }
    }

    let mut findings = LawFindings::new(DiscoveryLaw::Indexes);
    for sightings in by_result(evidence).values() {
        for same in sightings.chunk_by(|a, b| a.index == b.index) {
            findings.checked += same.len() as u64;

            let first = same[0];
            let differing = same.iter().copied().find(|it| it.rows != first.rows);
            if let Some(other) = differing.or_else(|| overwritten(first, &writes)) {
                findings.violate(first.returned, || {
                    format!("{}, but {}", cite(evidence, first), cite(evidence, other))
                });
            } else if first.rows.iter().any(|row| row.modify > first.index) {
                findings.violate(first.returned, || {
                    format!("{}: a row is newer than the index", cite(evidence, first))
                });
            }
        }
    }
    findings
}

/// A response that shows a write which `sighting` lacks although its index includes it.
fn overwritten<'a>(
    sighting: &Sighting,
    writes: &BTreeMap<(u32, Index), &'a Sighting>,
) -> Option<&'a Sighting> {
    let mut older = sighting
        .rows
        .iter()
        .filter(|row| (1..sighting.index).contains(&row.modify));

    older.find_map(|row| {
        let since = (row.number, row.modify + 1)..=(row.number, sighting.index);
        writes.range(since).next().map(|(_, other)| *other)
    })
}
