//! When faults exempt the cluster from an invariant.
//!
//! An invariant about an instance applies while its agent, the network around it and a quorum of the servers are
//! healthy. Faults in a minority of the servers, including the leader, only add a few seconds for an election to time
//! limits, and never exempt from a safety invariant.

use super::observed::CatalogObservations;
use crate::checker::Nanos;
use crate::record::{HostId, InjectedFault};
use std::collections::BTreeSet;

const SECOND: Nanos = 1_000_000_000;

/// Exemption after a fault of an agent or the network. Dead members are redialled only periodically, so rejoining may
/// take half a minute, and anti-entropy follows a little later.
pub const RECOVERY: Nanos = 45 * SECOND;

/// Exemption after a fault in a minority of the servers: an election, and all agents finding the new leader.
pub const ELECTION: Nanos = 12 * SECOND;

/// The exemptions of a run. The time that servers need to regain a quorum is part of [`RECOVERY`].
pub struct Exemptions<'a> {
    seen: &'a CatalogObservations,
    /// Periods in which there may have been no quorum.
    quorum_outages: Vec<(Nanos, Nanos)>,
}

/// Whether an election exempts from the invariant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strictness {
    /// Elections exempt: the invariant is a time limit.
    Bound,
    /// Elections do not exempt: the invariant is a safety property.
    Never,
}

impl<'a> Exemptions<'a> {
    /// Derives the exemptions from the injected faults.
    pub fn of(seen: &'a CatalogObservations) -> Exemptions<'a> {
        Exemptions {
            seen,
            quorum_outages: quorum_outages(seen),
        }
    }

    /// Whether no exemption applies to `host` between `from` and `to`.
    pub fn none(&self, host: HostId, from: Nanos, to: Nanos, strictness: Strictness) -> bool {
        let meets = |begin: Nanos, end: Nanos| begin <= to && end.saturating_add(RECOVERY) >= from;
        let injected = |injected: &InjectedFault| {
            let end = injected.to.unwrap_or(Nanos::MAX);
            let its = concerns(injected, host) && meets(injected.from, end);
            its || (strictness == Strictness::Bound && self.elects(injected, from, to))
        };
        !self
            .quorum_outages
            .iter()
            .any(|(begin, end)| meets(*begin, *end))
            && !self.seen.injected.iter().any(injected)
    }

    /// Whether a fault may have caused an election in or shortly before `from..to`.
    fn elects(&self, injected: &InjectedFault, from: Nanos, to: Nanos) -> bool {
        let near = |at: Nanos| at <= to && at.saturating_add(ELECTION) >= from;
        let servers = injected
            .hosts
            .iter()
            .any(|host| self.seen.servers.contains(host));
        servers && injected.fault.harms() && (near(injected.from) || injected.to.is_some_and(near))
    }
}

/// Whether a fault affects this host, directly or through the whole network.
fn concerns(injected: &InjectedFault, host: HostId) -> bool {
    injected.fault.harms() && (injected.hosts.is_empty() || injected.hosts.contains(&host))
}

/// Periods in which the healthy servers did not form a quorum. A server counts as unhealthy for a while after its
/// fault.
fn quorum_outages(seen: &CatalogObservations) -> Vec<(Nanos, Nanos)> {
    let hits = |injected: &&InjectedFault| {
        injected.fault.harms()
            && injected
                .hosts
                .iter()
                .any(|host| seen.servers.contains(host))
    };
    let hits: Vec<(Nanos, Nanos, &InjectedFault)> = seen
        .injected
        .iter()
        .filter(hits)
        .map(|injected| {
            (
                injected.from,
                injected
                    .to
                    .map_or(Nanos::MAX, |to| to.saturating_add(ELECTION)),
                injected,
            )
        })
        .collect();
    let mut times = Vec::new();
    for (begin, _, _) in &hits {
        let at_once = hits
            .iter()
            .filter(|(from, to, _)| from <= begin && begin <= to);
        let injected: BTreeSet<HostId> = at_once
            .clone()
            .flat_map(|(_, _, injected)| &injected.hosts)
            .copied()
            .collect();
        let injected = injected.intersection(&seen.servers).count();
        if injected * 2 >= seen.servers.len() {
            let end = at_once.map(|(_, to, _)| *to).max().unwrap_or(*begin);
            times.push((*begin, end));
        }
    }
    times
}
