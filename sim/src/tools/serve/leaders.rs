//! Finds two leaders in the output of programs that write no keys.

use muster_checker::Nanos;
use regex::Regex;
use sim_record::HostId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The lines of output that mark a copy's leadership.
#[derive(Debug, Clone)]
pub(crate) struct LeaderPatterns {
    pub begins: Regex,
    /// Without it, a copy leads until it ends.
    pub ends: Option<Regex>,
    /// A former leader needs a moment to notice, above all after a freeze.
    pub max_overlap: Duration,
}

#[derive(Debug, Default)]
pub(super) struct LeaderWatch {
    /// The copies that claim to lead, by agent, and since when.
    pub claims: BTreeMap<HostId, Nanos>,
    /// Since when several claimants run.
    overlap: Option<Nanos>,
    pub has_seen_claim: bool,
}

impl LeaderWatch {
    pub fn read(&mut self, now: Nanos, agent: HostId, line: &str, patterns: &LeaderPatterns) {
        // First, because "not the leader" also matches "leader".
        if patterns
            .ends
            .as_ref()
            .is_some_and(|ends| ends.is_match(line))
        {
            self.claims.remove(&agent);
        } else if patterns.begins.is_match(line) {
            self.claims.entry(agent).or_insert(now);
            self.has_seen_claim = true;
        }
    }

    /// The older and the newer of two leaders, once both have run for longer than `max_overlap`.
    pub fn find_two(
        &mut self,
        now: Nanos,
        frozen: &BTreeSet<HostId>,
        max_overlap: Duration,
    ) -> Option<[HostId; 2]> {
        let mut running = Vec::from_iter(
            self.claims
                .iter()
                .filter(|(agent, _)| !frozen.contains(agent)),
        );
        running.sort_by_key(|(_, since)| **since);

        let [(older, _), .., (newer, _)] = running[..] else {
            self.overlap = None;
            return None;
        };
        let overlap = Duration::from_nanos(now - *self.overlap.get_or_insert(now));
        (overlap > max_overlap).then_some([*older, *newer])
    }
}
