//! Judges the evidence of the discovery workload. It is sans-IO: the same evidence always gives the same verdict.
//!
//! A deadline runs only while the agents concerned serve, as their probes show (`uptime`). The probes use neither
//! watches nor health, so a bug in those cannot excuse itself.

mod health;
mod report;
#[cfg(test)]
mod tests;
mod uptime;
mod watches;

pub(crate) use report::DiscoveryReport;

use super::evidence::{DiscoveryEvidence, SightedBy, Sighting, WatchedResult};
use muster_checker::Nanos;
use std::time::Duration;

/// The time limits of the laws.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiscoveryBounds {
    /// From the first sight of a change until every watcher has it.
    pub notify: Duration,
    /// From an instance's failure until no response lists it.
    pub hide: Duration,
    /// How long failures are not judged after an election, or after their agent had no leader. A sync that was in
    /// flight then has failed, and the agent backs off.
    pub resync: Duration,
    /// From the recovery of an instance, or the return of its agent, until every response lists it.
    pub show: Duration,
}

pub(super) fn judge(evidence: &DiscoveryEvidence, bounds: DiscoveryBounds) -> DiscoveryReport {
    let mut laws = Vec::new();
    laws.extend(watches::missed_changes(evidence, bounds.notify));
    laws.push(watches::indexes(evidence));
    laws.extend(health::failed_instances(evidence, bounds));
    laws.extend(health::healthy_instances(evidence, bounds));
    laws.push(health::dns_responses(evidence, bounds.notify));

    DiscoveryReport {
        bounds,
        has_dns: evidence.agents.iter().any(|agent| agent.has_dns),
        laws,
    }
}

fn seconds(time: Nanos) -> String {
    format!("{:.3} s", time as f64 / 1e9)
}

fn result_name(result: WatchedResult) -> String {
    match result {
        WatchedResult::Key(number) => format!("key {number}"),
        WatchedResult::Tree => "the prefix".to_owned(),
        WatchedResult::Service => "the service".to_owned(),
        WatchedResult::Tagged => "the tagged service".to_owned(),
    }
}

/// A response as a violation cites it.
fn cite(evidence: &DiscoveryEvidence, sighting: &Sighting) -> String {
    let request = match sighting.by {
        SightedBy::Read => "a read",
        SightedBy::Watcher(_) => "a blocking query",
        SightedBy::Dns => "a DNS query",
    };
    let rows = sighting.rows.iter().map(|row| match sighting.result {
        WatchedResult::Service => format!("instance {}", row.number),
        WatchedResult::Tagged => format!("the tag {:?}", row.value),
        WatchedResult::Key(_) | WatchedResult::Tree => {
            format!(
                "key {} = {:?} from index {}",
                row.number, row.value, row.modify
            )
        }
    });
    let index = match sighting.by {
        SightedBy::Dns => String::new(),
        SightedBy::Read | SightedBy::Watcher(_) => format!("index {} with ", sighting.index),
    };

    format!(
        "{request} at {} ({} .. {}) returned {index}[{}]",
        evidence.agents[sighting.agent].name,
        seconds(sighting.sent),
        seconds(sighting.returned),
        Vec::from_iter(rows).join(", ")
    )
}
