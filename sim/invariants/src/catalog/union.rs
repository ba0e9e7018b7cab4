//! C3: after the last fault, the catalog converges to the union of the agents' registrations, and the agents keep every
//! acknowledged one.

use super::observed::CatalogObservations;
use muster_checker::Nanos;
use sim_record::Violation;
use sim_record::judgements::judged;

/// Covers the retries and the periodic full sync of anti-entropy, and half a minute to redial a dead member.
pub const AGREED_WITHIN: Nanos = 130_000_000_000;

pub(super) fn violations(seen: &CatalogObservations) -> Vec<Violation> {
    let Some(union) = &seen.union else {
        return Vec::new();
    };
    judged("C3-catalog-is-union", 1);
    judged("C4-registration-kept", seen.instances.len());

    let mut found: Vec<Violation> = union
        .forgotten
        .iter()
        .map(|message| Violation {
            id: "C4-registration-kept",
            message: message.clone(),
            at: seen.end,
        })
        .collect();
    if union
        .agreed
        .is_none_or(|at| at > union.from + AGREED_WITHIN)
    {
        let took = union.agreed.map_or_else(
            || "never".to_owned(),
            |at| format!("after {} ms", (at - union.from) / 1_000_000),
        );
        let message = format!(
            "the catalog and the agents agree {took} of recovery: {:?}",
            union.differences
        );
        found.push(Violation {
            id: "C3-catalog-is-union",
            message,
            at: union.from,
        });
    }
    found
}
