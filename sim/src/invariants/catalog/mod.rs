//! Invariants of the catalog and of health checks, one per file.

mod backwards;
pub mod exemptions;
mod ghosts;
mod hidden;
pub mod history;
mod leaves;
mod names;
pub mod observed;
pub mod reference;
pub mod truth;
mod ttl;
mod union;
mod wakes;

pub use union::AGREED_WITHIN;

use crate::record::Violation;
use exemptions::Exemptions;
use history::History;
use observed::CatalogObservations;

/// Checks all catalog observations. Returns violations in order of time.
pub fn check(seen: &CatalogObservations) -> Vec<Violation> {
    let history = History::of(&seen.applied);
    let exemptions = Exemptions::of(seen);
    let mut violations = Vec::new();
    violations.extend(leaves::violations(seen, &history, &exemptions));
    violations.extend(hidden::violations(seen, &history, &exemptions));
    violations.extend(union::violations(seen));
    violations.extend(ghosts::violations(seen, &history));
    violations.extend(ttl::violations(seen));
    violations.extend(wakes::violations(seen, &history, &exemptions));
    violations.extend(backwards::violations(seen));
    violations.extend(names::violations(seen, &history, &exemptions));
    violations.extend(super::malformed(&seen.malformed, seen.reads.len()));
    violations.sort_by_key(|violation| violation.at);
    violations
}

#[cfg(test)]
mod tests;
