//! C2: a live, passing instance is never hidden, whether by a leader change, an outage of the servers or faults of
//! other nodes. If it stops passing in the catalog, its own behaviour or a fault of its agent explains that.

use super::history::History;
use super::observed::CatalogObservations;
use super::truth::GroundTruth;
use crate::invariants::Availability;
use crate::record::Violation;
use crate::record::judgements::{judged, judges};

pub(super) fn violations(
    seen: &CatalogObservations,
    history: &History,
    availability: &Availability,
) -> Vec<Violation> {
    let mut found = Vec::new();
    for truth in GroundTruth::all(seen) {
        let node = truth.instance.agent.to_string();
        let mut shown = false;
        for (index, catalog) in history.states() {
            let passes = catalog.passes(&node, &truth.instance.id) == Some(true);
            let at = history.first_applied(index).unwrap_or(0);
            judged("C2-living-stays", usize::from(shown && passes));
            if shown && !passes && truth.reason(at).is_none() {
                let excused = availability.may_seem_dead(truth.instance.agent, at);
                found.extend(
                    judges("C2-living-stays", !excused)
                        .then(|| violation(&truth, index, at, catalog.nodes.get(&node))),
                );
            }
            shown = passes;
        }
    }
    found
}

fn violation(
    truth: &GroundTruth<'_>,
    index: u64,
    at: u64,
    catalog_node: Option<&std::sync::Arc<super::reference::CatalogNode>>,
) -> Violation {
    let failing = |catalog_node: &std::sync::Arc<super::reference::CatalogNode>| {
        let failing = catalog_node
            .checks
            .values()
            .filter(|check| !check.status.is_passing());
        failing
            .map(|check| format!("{}={} ({})", check.id, check.status.as_str(), check.output))
            .collect::<Vec<_>>()
            .join(", ")
    };
    let now = catalog_node.map_or_else(|| "its node is gone".to_owned(), failing);
    let message = format!(
        "{} of {} was well and is hidden at index {index}: {now}",
        truth.instance.id, truth.instance.agent
    );
    Violation {
        id: "C2-living-stays",
        message,
        at,
    }
}
