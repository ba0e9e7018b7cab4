//! What the clients of locks can check by themselves. The laws of [`crate::api`] check each of their requests.

mod exclusion;
pub mod observed;

use super::final_state;
use observed::LockObservations;
use sim_record::{Record, Violation};

/// Checks all observations of locks. Returns violations in order of time.
pub fn check(seen: &LockObservations, record: &Record) -> Vec<Violation> {
    let mut violations = exclusion::violations(seen);
    violations.extend(final_state::violations(
        &seen.ends,
        &record.applied,
        seen.end,
    ));
    violations.extend(super::malformed(&seen.malformed, seen.fenced.len()));
    violations.sort_by_key(|violation| violation.at);
    violations
}
