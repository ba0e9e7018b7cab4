//! Invariants of blocking queries on keys.

mod deadline;
pub(super) mod restore;
mod spurious;

use super::Availability;
use muster_checker::Nanos;
use sim_record::judgements::judges;
use sim_record::observation::Watched;
use sim_record::{Record, Violation};

/// Allowance for scheduling, forwarding and replication in a healthy cluster.
const SLACK: Nanos = 1_000_000_000;

pub(super) fn violations(record: &Record, availability: &Availability) -> Vec<Violation> {
    let mut found = Vec::new();
    for watch in &record.watches {
        // A shutdown ends the blocking queries of its agent, also those that others have forwarded.
        let mut faults = record.injected.iter().flatten();
        let was_stopped = faults.any(|it| it.stops(watch.invoked, watch.returned));
        if judges("B3-index-rises", !was_stopped) {
            found.extend(spurious::violation(watch));
        }

        let time = watch.invoked..watch.returned;
        let is_timed = super::has_time_limits(record, availability, watch.asked, &time);
        if judges("B2-wait-ends", is_timed) {
            found.extend(deadline::violation(watch));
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
