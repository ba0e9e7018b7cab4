//! Invariants of blocking queries on keys.

mod deadline;
mod one_state;
pub(super) mod restore;
mod spurious;
mod wake_up;

use super::Reference;
use crate::checker::Nanos;
use crate::record::observation::Watched;
use crate::record::{Record, Violation};

/// Allowance for scheduling, forwarding and replication in a healthy cluster.
const SLACK: Nanos = 1_000_000_000;

pub(super) fn violations(record: &Record, reference: &Reference) -> Vec<Violation> {
    let mut found = Vec::new();
    for watch in &record.watches {
        found.extend(one_state::violation(watch, reference));
        found.extend(spurious::violation(watch).filter(|_| {
            !record
                .injected
                .iter()
                .flatten()
                .any(|injected| injected.stops(watch.invoked, watch.returned))
        }));
        if watch.invoked >= record.settled_from() {
            found.extend(deadline::violation(watch));
            found.extend(wake_up::violation(watch, reference));
        }
    }
    found
}

/// The node's clock, which measures the wait, is off by at most one part in this many.
const DRIFT: Nanos = 10;

/// The longest that a read may block: its wait and up to a sixteenth more, on a slow clock.
fn longest(watch: &Watched) -> Nanos {
    let wait = watch.wait + watch.wait / 16;
    wait + wait / DRIFT
}

fn ms(nanos: Nanos) -> u64 {
    nanos / 1_000_000
}
