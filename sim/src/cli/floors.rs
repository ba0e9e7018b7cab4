//! The least that the gate's batches must do. Without floors, mild runs and wide exemptions pass best.
//!
//! Each leaves room for the luck of the seeds. Raise one when the simulator gets sharper, and never lower it.

use sim_invariants::api;
use std::collections::BTreeMap;

/// The floors of one tier.
pub(super) struct Floors {
    /// Injected faults per 100 runs.
    faults: &'static [(&'static str, u64)],
    /// Arrivals at branches of recovery per 100 runs.
    recoveries: &'static [(&'static str, u64)],
    /// The percentage of its observations that an invariant checks, averaged over the runs in which it has any.
    shares: &'static [(&'static str, u64)],
    /// How often each kind of request has met each condition of the world, per 100 runs.
    pairs: u64,
}

/// The share of every invariant that has no floor of its own.
const MIN_SHARE: u64 = 70;

/// For the gate's mix of whole agents.
pub(super) const AGENTS: Floors = Floors {
    faults: &[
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
    ],
    recoveries: &[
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
    ],
    shares: &[
        ("R14-leader-stays", 22),
        ("R21-fallback-has-cause", 20),
        ("Q1-answer-by-the-model", 85),
        ("Q4-wakes-on-change", 20),
        ("Q5-write-by-the-log", 85),
        ("Q9-own-registrations", 25),
        ("Q11-timers", 85),
        ("B2-wait-ends", 15),
        ("W4-arrival", 60),
        ("C1-critical-leaves", 15),
        ("C5-ttl-on-time", 75),
        ("D2-critical-unnamed", 14),
        ("F15-backup-recovers", 70),
        ("A2-writes-are-audited", 65),
        ("B8-restore-wakes", 10),
        ("F10-synced-before-rename", 65),
        ("I4-revoked-within-a-second", 15),
        ("T2-revoked-tokens-end", 50),
        ("T4-living-tokens-work", 45),
        ("U6-bystander-is-served", 35),
    ],
    pairs: 1,
};

/// For the core tier.
pub(super) const CORE: Floors = Floors {
    faults: &[
        ("crash", 350),
        ("isolate", 60),
        ("unlink", 60),
        ("peers-file", 80),
        ("force-revert", 60),
        ("remove-peer", 40),
        ("transfer-leader", 40),
        ("write-errors", 5),
        ("rot", 12),
        ("alter-state", 10),
    ],
    recoveries: &[
        ("log-truncated", 70),
        ("snapshot-installed", 50),
        ("resumed-replication", 30),
        ("joint-configuration", 500),
        ("inherited-change", 20),
    ],
    shares: &[
        ("R14-leader-stays", 12),
        ("H2-quorum-outranks-file", 1),
        ("M2-no-errors", 60),
    ],
    // It has no clients.
    pairs: 0,
};

impl Floors {
    /// What lies below its floor, one sentence each. `shares` has only the invariants that had observations.
    pub(super) fn shortfalls(
        &self,
        runs: u64,
        faults: &BTreeMap<&str, u64>,
        reached: &BTreeMap<&str, u64>,
        counts: &BTreeMap<&str, u64>,
        shares: &BTreeMap<&str, u64>,
    ) -> Vec<String> {
        let mut found = Vec::new();

        let pairs = Vec::from_iter(api::pairs().iter().map(|name| (name.as_str(), self.pairs)));
        for (floors, counts) in [
            (self.faults, faults),
            (self.recoveries, reached),
            (&pairs, counts),
        ] {
            for (name, floor) in floors {
                let rate = 100 * counts.get(name).unwrap_or(&0) / runs.max(1);
                if rate < *floor {
                    found.push(format!(
                        "{name} occurred {rate} times per 100 runs, and must {floor} times"
                    ));
                }
            }
        }

        let mut floors = BTreeMap::from_iter(shares.keys().map(|id| (*id, MIN_SHARE)));
        floors.extend(self.shares.iter().copied());

        for (id, floor) in floors {
            let share = shares.get(id).copied().unwrap_or(0);
            if share < floor {
                found.push(format!(
                    "{id} checked {share} % of its observations, and must check {floor} %"
                ));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::{AGENTS, CORE, Floors, MIN_SHARE, api};

    /// How many floors a batch misses whose counts are those of 100 runs, and whose shares are `less` below them.
    fn missed(floors: &Floors, runs: u64, less: u64) -> usize {
        let faults = floors.faults.iter().copied().collect();
        let reached = floors.recoveries.iter().copied().collect();
        let shares = floors.shares.iter().chain([&("unlisted", MIN_SHARE)]);
        let shares = shares.map(|(id, share)| (*id, share - less)).collect();

        let pairs = api::pairs()
            .iter()
            .map(|name| (name.as_str(), floors.pairs));

        floors
            .shortfalls(runs, &faults, &reached, &pairs.collect(), &shares)
            .len()
    }

    #[test]
    fn a_batch_at_its_floors_passes_and_one_below_does_not() {
        for floors in [AGENTS, CORE] {
            let pairs = if floors.pairs > 0 {
                api::pairs().len()
            } else {
                0
            };
            let rates = floors.faults.len() + floors.recoveries.len() + pairs;

            assert_eq!(missed(&floors, 100, 0), 0);
            assert_eq!(missed(&floors, 101, 0), rates);
            assert_eq!(missed(&floors, 100, 1), floors.shares.len() + 1);
        }
    }
}
