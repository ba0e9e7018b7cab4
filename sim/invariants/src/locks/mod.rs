//! Invariants of sessions, locks and transactions, one per file.

mod atomic;
mod delay;
mod ended;
mod exclusion;
mod key_ttl;
pub mod observed;
mod replay;
mod replies;
mod verify;

pub use replay::{Cause, Ended, Life, LifeEnd, Replay};

use super::final_state;
use observed::LockObservations;
use sim_record::Violation;

/// Checks all observations of sessions and locks. Returns violations in order of time.
pub fn check(seen: &LockObservations) -> Vec<Violation> {
    let replay = Replay::of(&seen.applied);
    let mut violations = replies::violations(&replay);
    violations.extend(exclusion::violations(seen));
    violations.extend(verify::violations(seen, &replay));
    violations.extend(delay::violations(seen, &replay));
    violations.extend(ended::violations(seen, &replay));
    violations.extend(atomic::violations(seen));
    violations.extend(key_ttl::violations(seen, &replay));
    violations.extend(final_state::violations(&seen.ends, &seen.applied, seen.end));
    violations.extend(super::malformed(&seen.malformed, seen.sessions.len()));
    violations.sort_by_key(|violation| violation.at);
    violations
}

#[cfg(test)]
mod tests;
