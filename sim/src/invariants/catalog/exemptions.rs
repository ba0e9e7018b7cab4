//! What a fault excuses.
//!
//! A promise about an instance is held when its agent and the network around it were left alone, and a majority of the
//! servers was too. What happens to a minority of servers, the leader included, excuses nothing but a few seconds of
//! election where time is promised, and nothing at all where something must not happen.

use super::observed::CatalogObservations;
use crate::checker::Nanos;
use crate::record::HostId;
use crate::record::fault::InjectedFault;
use std::collections::BTreeSet;

const SECOND: Nanos = 1_000_000_000;

/// After a fault of an agent or of the network: members that were buried are dialled once in a while, so finding one
/// another again may take half a minute, and what an agent could not tell the servers it tells them a little later.
pub const RECOVERY: Nanos = 45 * SECOND;

/// After something happened to a minority of the servers: an election, and everyone finding the new leader.
pub const ELECTION: Nanos = 12 * SECOND;

/// How long servers may take to find their majority again is part of [`RECOVERY`].
pub struct Exemptions<'a> {
    seen: &'a CatalogObservations,
    /// Times in which no majority of the servers may have been able to work together.
    quorum_outages: Vec<(Nanos, Nanos)>,
}

/// Whose troubles count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strictness {
    /// Elections are excused: a bound is held.
    Bound,
    /// Elections are not excused: something must not happen at all.
    Never,
}

impl<'a> Exemptions<'a> {
    /// Those of a run.
    pub fn of(seen: &'a CatalogObservations) -> Exemptions<'a> {
        Exemptions { seen, quorum_outages: quorum_outages(seen) }
    }

    /// Whether a promise about `host`, as the servers see it, holds from `from` to `to`.
    pub fn none(&self, host: HostId, from: Nanos, to: Nanos, strictness: Strictness) -> bool {
        let meets = |begin: Nanos, end: Nanos| begin <= to && end.saturating_add(RECOVERY) >= from;
        let injected = |injected: &InjectedFault| {
            let end = injected.to.unwrap_or(Nanos::MAX);
            let its = concerns(injected, host) && meets(injected.from, end);
            its || (strictness == Strictness::Bound && self.elects(injected, from, to))
        };
        !self.quorum_outages.iter().any(|(begin, end)| meets(*begin, *end)) && !self.seen.injected.iter().any(injected)
    }

    /// Whether a fault may have led to an election shortly before or within.
    fn elects(&self, injected: &InjectedFault, from: Nanos, to: Nanos) -> bool {
        let near = |at: Nanos| at <= to && at.saturating_add(ELECTION) >= from;
        let servers = injected.hosts.iter().any(|host| self.seen.servers.contains(host));
        servers && injected.fault.harms() && (near(injected.from) || injected.to.is_some_and(near))
    }
}

/// Whether a fault is about this host: it struck it, or everybody.
fn concerns(injected: &InjectedFault, host: HostId) -> bool {
    injected.fault.harms() && (injected.hosts.is_empty() || injected.hosts.contains(&host))
}

/// Times in which so many servers were struck at once, each counted for a while after its fault, that the others were
/// no majority.
fn quorum_outages(seen: &CatalogObservations) -> Vec<(Nanos, Nanos)> {
    let hits = |injected: &&InjectedFault| injected.fault.harms() && injected.hosts.iter().any(|host| seen.servers.contains(host));
    let hits: Vec<(Nanos, Nanos, &InjectedFault)> = seen
        .injected
        .iter()
        .filter(hits)
        .map(|injected| (injected.from, injected.to.map_or(Nanos::MAX, |to| to.saturating_add(ELECTION)), injected))
        .collect();
    let mut times = Vec::new();
    for (begin, _, _) in &hits {
        let at_once = hits.iter().filter(|(from, to, _)| from <= begin && begin <= to);
        let injected: BTreeSet<HostId> = at_once.clone().flat_map(|(_, _, injected)| &injected.hosts).copied().collect();
        let injected = injected.intersection(&seen.servers).count();
        if injected * 2 >= seen.servers.len() {
            let end = at_once.map(|(_, to, _)| *to).max().unwrap_or(*begin);
            times.push((*begin, end));
        }
    }
    times
}
