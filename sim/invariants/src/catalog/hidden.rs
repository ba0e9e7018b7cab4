//! C2: a live, passing instance is never hidden, whether by a leader change, an outage of the servers or faults of
//! other nodes. If it stops passing in the catalog, its own behaviour or a fault of its agent explains that.

use super::history::History;
use super::observed::{CatalogObservations, CatalogWrite};
use super::truth::{GroundTruth, SPREAD};
use crate::Availability;
use muster_checker::Nanos;
use muster_state::CatalogCommand;
use sim_record::Violation;
use sim_record::judgements::{judged, judges};
use std::cmp::Reverse;

/// The longest `rpc_hold_timeout` that plans draw.
const MAX_HOLD: Nanos = 9_000_000_000;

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
                let excused = availability.may_seem_dead(truth.instance.agent, at)
                    || was_held(seen, &truth, availability, index, at);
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

/// Whether the write at `index` was true when its agent sent it, and has waited for a leader since. A write that has
/// overtaken a newer result of its check is not.
fn was_held(
    seen: &CatalogObservations,
    truth: &GroundTruth<'_>,
    availability: &Availability,
    index: u64,
    at: Nanos,
) -> bool {
    let agent = truth.instance.agent;
    let is_result = |write: &&CatalogWrite| match &write.command {
        Some(CatalogCommand::Register { node, checks, .. }) => {
            node.name.as_str() == agent.to_string()
                && checks
                    .iter()
                    .any(|check| *check.service_id == *truth.instance.id)
        }
        _ => false,
    };

    let earlier = seen
        .applied
        .iter()
        .filter(|write| write.index < index)
        .filter(is_result);
    let previous = earlier.min_by_key(|write| (Reverse(write.index), write.at));
    let since = previous.map_or(0, |write| write.at) + truth.reason_lag();

    let mut sent = (since.max(at.saturating_sub(MAX_HOLD))..at).step_by(SPREAD as usize / 10);
    sent.any(|sent| truth.reason(sent).is_some() && !availability.is_prompt(agent, &(sent..at)))
}

fn violation(
    truth: &GroundTruth<'_>,
    index: u64,
    at: u64,
    catalog_node: Option<&std::sync::Arc<crate::state_model::CatalogNode>>,
) -> Violation {
    let failing = |catalog_node: &std::sync::Arc<crate::state_model::CatalogNode>| {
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
