//! The least that a batch of the gate's mix must do. Without floors, mild runs and wide exemptions pass best.
//!
//! Each leaves room for the luck of the seeds. Raise one when the simulator gets sharper, and never lower it.

use std::collections::BTreeMap;

/// Injected faults per 100 runs.
const FAULTS: &[(&str, u64)] = &[
    ("crash", 60),
    ("isolate", 25),
    ("unlink", 20),
    ("freeze", 12),
    ("stop", 14),
    ("stall-disk", 10),
    ("blackout", 8),
    ("trap", 50),
    ("heal-quorum", 8),
    ("runbook", 45),
    ("wipe", 8),
    ("rot", 8),
    ("bad-sector", 3),
    ("revert-disk", 2),
    ("alter-state", 1),
];

/// Arrivals at branches of recovery per 100 runs.
const RECOVERIES: &[(&str, u64)] = &[
    ("abandoned-server", 18),
    ("lagging-follower-read", 50),
    ("log-truncated", 15),
    ("snapshot-installed", 14),
    ("resumed-replication", 10),
    ("torn-log-end", 18),
    ("joint-configuration", 70),
    ("inherited-change", 1),
    ("superseded-write", 5),
    ("missed-gossip-key", 8),
];

/// The percentage of its observations that an invariant checks, averaged over the runs in which it has any.
const SHARES: &[(&str, u64)] = &[
    ("R14-leader-stays", 18),
    ("Q1-answer-by-the-model", 85),
    ("Q4-wakes-on-change", 20),
    ("Q5-write-by-the-log", 85),
    ("Q9-own-registrations", 25),
    ("Q11-timers", 85),
    ("B2-wait-ends", 15),
    ("W4-arrival", 10),
    ("C1-critical-leaves", 15),
    ("C5-ttl-on-time", 75),
    ("D2-critical-unnamed", 14),
    ("F15-backup-recovers", 70),
    ("A2-writes-are-audited", 65),
];

/// What lies below its floor, one sentence each.
pub(super) fn shortfalls(
    runs: u64,
    faults: &BTreeMap<&str, u64>,
    reached: &BTreeMap<&str, u64>,
    shares: &BTreeMap<&str, u64>,
) -> Vec<String> {
    let mut found = Vec::new();

    for (floors, counts) in [(FAULTS, faults), (RECOVERIES, reached)] {
        for (name, floor) in floors {
            let rate = 100 * counts.get(name).unwrap_or(&0) / runs.max(1);
            if rate < *floor {
                found.push(format!(
                    "{name} occurred {rate} times per 100 runs, and must {floor} times"
                ));
            }
        }
    }

    for (id, floor) in SHARES {
        let share = shares.get(id).copied().unwrap_or(0);
        if share < *floor {
            found.push(format!(
                "{id} checked {share} % of its observations, and must check {floor} %"
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::{FAULTS, RECOVERIES, SHARES, shortfalls};

    #[test]
    fn a_batch_at_its_floors_passes_and_one_below_does_not() {
        let below = |runs, less: u64| {
            let faults = FAULTS.iter().copied().collect();
            let reached = RECOVERIES.iter().copied().collect();
            let shares = SHARES.iter().map(|(id, share)| (*id, share - less));
            shortfalls(runs, &faults, &reached, &shares.collect()).len()
        };

        assert_eq!(below(100, 0), 0);
        assert_eq!(below(101, 0), FAULTS.len() + RECOVERIES.len());
        assert_eq!(below(100, 1), SHARES.len());
    }
}
