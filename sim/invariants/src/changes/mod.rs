//! Invariants of change streams, archives and restores, one per file.

mod archive;
mod arrival;
mod future;
mod gap;
pub mod observed;
mod past;
mod reread;
mod restore;
mod silence;
mod stream;
mod together;

pub use past::ChangeHistory;

use super::final_state;
use future::Reached;
use observed::ChangeObservations;
use sim_record::Violation;

/// Checks all observations of changes and snapshots. Returns violations in order of time.
pub fn check(seen: &ChangeObservations) -> Vec<Violation> {
    let past = ChangeHistory::of(&seen.applied);
    let mut violations = stream::violations(&seen.streams, &past);
    let reached = Reached::by(&seen.applied);
    violations.extend(gap::violations(&seen.streams, &reached));
    violations.extend(future::violations(&seen.named, &reached));
    violations.extend(reread::violations(&seen.reread, &seen.applied));
    violations.extend(arrival::violations(seen, &past));
    violations.extend(silence::violations(seen));
    violations.extend(together::violations(&seen.txn_reads, &seen.applied));
    violations.extend(archive::violations(&seen.saved, &seen.applied));
    violations.extend(restore::violations(&seen.restored, &seen.applied));
    violations.extend(final_state::violations(&seen.ends, &seen.applied, seen.end));
    violations.extend(super::malformed(&seen.malformed, seen.streams.len()));
    violations.sort_by_key(|violation| violation.at);
    violations
}

#[cfg(test)]
mod tests;
