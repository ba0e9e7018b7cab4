//! C7: the index that a watcher receives never decreases. For stale reads this holds per server process, and for cached
//! reads per agent process.

use super::observed::{CatalogObservations, ObservedRead};
use muster_checker::Nanos;
use sim_plan::catalog::Staleness;
use sim_record::Violation;
use sim_record::judgements::judges;
use std::collections::BTreeMap;

pub(super) fn violations(seen: &CatalogObservations) -> Vec<Violation> {
    let mut last: BTreeMap<(u32, &sim_plan::catalog::Subject), &ObservedRead> = BTreeMap::new();
    let mut found = Vec::new();
    for observed_read in &seen.reads {
        if let Some(before) = last.insert(
            (observed_read.watcher, &observed_read.subject),
            observed_read,
        ) && before.asked == observed_read.asked
            && before.returned <= observed_read.invoked
            && judges("C7-index-rises", binds(seen, before, observed_read))
            && observed_read.index < before.index
        {
            let message = format!(
                "{:?} at {} went back from index {} to {}",
                observed_read.subject, observed_read.asked, before.index, observed_read.index
            );
            found.push(Violation {
                id: "C7-index-rises",
                message,
                at: observed_read.returned,
            });
        }
    }
    found
}

fn binds(seen: &CatalogObservations, before: &ObservedRead, now: &ObservedRead) -> bool {
    let process = |at: Nanos| {
        seen.boots
            .iter()
            .filter(|boot| boot.agent == now.asked && boot.at <= at)
            .count()
    };
    let same_process = process(before.invoked) == process(now.returned);
    match before.staleness.max(now.staleness) {
        Staleness::Fresh => true,
        Staleness::Stale => seen.servers.contains(&now.asked) && same_process,
        Staleness::Cached => same_process,
    }
}
