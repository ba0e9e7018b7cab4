//! Invariants of the catalog and of health checks, one per file.

mod backwards;
mod ghosts;
mod hidden;
pub mod history;
mod leaves;
mod names;
pub mod observed;
mod thresholds;
pub mod truth;
mod ttl;
mod union;

pub use union::AGREED_WITHIN;

use super::Availability;
use history::History;
use observed::CatalogObservations;
use sim_record::Violation;

/// Checks all catalog observations. Returns violations in order of time.
pub fn check(seen: &CatalogObservations, availability: &Availability) -> Vec<Violation> {
    let history = History::of(&seen.applied);
    let mut violations = Vec::new();
    violations.extend(leaves::violations(seen, &history, availability));
    violations.extend(hidden::violations(seen, &history, availability));
    violations.extend(union::violations(seen));
    violations.extend(ghosts::violations(seen, &history));
    violations.extend(ttl::violations(seen, availability));
    violations.extend(thresholds::violations(seen, availability));
    violations.extend(backwards::violations(seen));
    violations.extend(names::violations(seen, &history, availability));
    violations.extend(super::malformed(&seen.malformed, seen.reads.len()));
    violations.sort_by_key(|violation| violation.at);
    violations
}

#[cfg(test)]
mod tests;
