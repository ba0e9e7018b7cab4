//! The laws of health: which instances `?passing` and DNS must list, and which they must not.
//!
//! A response shows the state at some moment between its request and its arrival. So it is judged only if the
//! instance's status is certain for all of that time, and for the bound before it.

use super::report::{DiscoveryLaw, LawFindings};
use super::uptime::AgentUptime;
use super::{DiscoveryBounds, cite, seconds};
use crate::live::discovery::evidence::{
    DiscoveryEvidence, ReportingInstance, SightedBy, Sighting, WatchedResult,
};
use crate::live::nanos_of;
use muster_checker::Nanos;
use std::time::Duration;

/// A period in which an instance's status is certain.
#[derive(Debug, Clone, Copy)]
struct StatusPeriod {
    from: Nanos,
    until: Nanos,
    /// How long its agent needs to know the status: the TTL if the instance has fallen silent, and otherwise 0.
    detection: Nanos,
}

/// From an acknowledged failure, or from the last heartbeat before a silence, until the next heartbeat is sent.
fn failures(instance: &ReportingInstance) -> Vec<StatusPeriod> {
    let mut periods = Vec::new();
    let mut open: Option<StatusPeriod> = None;
    for update in &instance.updates {
        let period = |detection| StatusPeriod {
            from: update.returned,
            until: Nanos::MAX,
            detection,
        };

        if update.is_passing {
            let ended = open.replace(period(nanos_of(instance.ttl)));
            periods.extend(ended.map(|ended| StatusPeriod {
                until: update.sent,
                ..ended
            }));
        } else if update.is_acknowledged && open.is_none_or(|open| open.detection > 0) {
            open = Some(period(0));
        }
    }

    periods.extend(open);
    periods.retain(|period| period.from + period.detection < period.until);
    periods
}

/// From an acknowledged heartbeat until its TTL may have expired, or a failure is sent.
fn healthy_periods(instance: &ReportingInstance) -> Vec<StatusPeriod> {
    let mut periods: Vec<StatusPeriod> = Vec::new();
    for update in &instance.updates {
        let expiry = update.sent + nanos_of(instance.ttl);
        match periods.last_mut() {
            Some(last) if !update.is_passing => last.until = last.until.min(update.sent),
            _ if !update.is_passing || !update.is_acknowledged => {}
            Some(last) if update.returned < last.until => last.until = expiry,
            _ => periods.push(StatusPeriod {
                from: update.returned,
                until: expiry,
                detection: 0,
            }),
        }
    }
    periods
}

/// The responses about the service that can be judged, over HTTP and over DNS. DNS may be stale, so it counts only from
/// an agent that has served for `bound`.
fn listings(evidence: &DiscoveryEvidence, bound: Duration) -> [Vec<&Sighting>; 2] {
    let uptimes = AgentUptime::serving(evidence, bound);
    let (mut dns, http): (Vec<_>, Vec<_>) = evidence
        .sightings
        .iter()
        .filter(|sighting| sighting.result == WatchedResult::Service)
        .partition(|sighting| sighting.by == SightedBy::Dns);

    dns.retain(|it| uptimes[it.agent].covers(it.sent.saturating_sub(nanos_of(bound)), it.returned));
    [http, dns]
}

/// Those that were sent and answered within the period.
fn within<'a>(
    listings: &'a [&'a Sighting],
    period: StatusPeriod,
) -> impl Iterator<Item = &'a Sighting> {
    let first = listings.partition_point(|it| it.returned < period.from);
    listings[first..]
        .iter()
        .copied()
        .take_while(move |it| it.returned < period.until)
        .filter(move |it| it.sent >= period.from)
}

fn lists(sighting: &Sighting, instance: usize) -> bool {
    sighting
        .rows
        .iter()
        .any(|row| row.number as usize == instance)
}

/// No response lists an instance that has failed longer ago than the bound, while its agent has served.
pub(super) fn failed_instances(
    evidence: &DiscoveryEvidence,
    bounds: DiscoveryBounds,
) -> [LawFindings; 2] {
    let uptimes = AgentUptime::serving(evidence, bounds.hide);
    let steady = AgentUptime::steady(evidence);
    let listings = listings(evidence, bounds.hide);
    let mut all = [DiscoveryLaw::HiddenOverHttp, DiscoveryLaw::HiddenInDns].map(LawFindings::new);

    for (number, instance) in evidence.instances.iter().enumerate() {
        let uptime = &uptimes[instance.agent];
        let has_resynced = |it: &Sighting| {
            steady[instance.agent]
                .covers(it.sent.saturating_sub(nanos_of(bounds.resync)), it.returned)
        };

        for period in failures(instance) {
            // An agent that was paused or restarted may begin the TTL again, so it must have served for that too.
            let allowed = period.detection + nanos_of(bounds.hide);
            let is_due = |it: &&Sighting| {
                it.sent >= period.from + allowed
                    && uptime.covers(it.sent - allowed, it.returned)
                    && has_resynced(it)
            };

            for (findings, listings) in all.iter_mut().zip(&listings) {
                if !within(listings, period).any(|it| is_due(&it)) {
                    continue;
                }
                findings.checked += 1;

                let listed = || within(listings, period).filter(|it| lists(it, number));
                for sighting in listed()
                    .filter(|it| uptime.covers(period.from, it.returned) && has_resynced(it))
                {
                    findings.measure(sighting.sent.saturating_sub(period.from + period.detection));
                }

                let Some(late) = listed().find(is_due) else {
                    continue;
                };
                findings.violate(late.returned, || {
                    format!(
                        "instance {number} of {} {} at {}, but {}",
                        evidence.agents[instance.agent].name,
                        if period.detection == 0 {
                            "failed"
                        } else {
                            "let its TTL expire"
                        },
                        seconds(period.from + period.detection),
                        cite(evidence, late)
                    )
                });
            }
        }
    }
    all
}

/// Every response lists an instance that has been healthy for the bound, while its agent has been present.
pub(super) fn healthy_instances(
    evidence: &DiscoveryEvidence,
    bounds: DiscoveryBounds,
) -> [LawFindings; 2] {
    let uptimes = AgentUptime::present(evidence);
    let listings = listings(evidence, bounds.hide);
    let allowed = nanos_of(bounds.show);
    let mut all = [DiscoveryLaw::ListedOverHttp, DiscoveryLaw::ListedInDns].map(LawFindings::new);

    for (number, instance) in evidence.instances.iter().enumerate() {
        let uptime = &uptimes[instance.agent];
        for period in healthy_periods(instance) {
            let is_due = |it: &&Sighting| {
                it.sent >= period.from + allowed && uptime.covers(it.sent - allowed, it.returned)
            };

            for (findings, listings) in all.iter_mut().zip(&listings) {
                // Consecutive responses without the instance are one violation.
                let mut was_listed = true;
                for sighting in within(listings, period).filter(is_due) {
                    findings.checked += 1;

                    let is_listed = lists(sighting, number);
                    if was_listed && !is_listed {
                        findings.violate(sighting.returned, || {
                            format!(
                                "instance {number} of {} was healthy since {}, but {}",
                                evidence.agents[instance.agent].name,
                                seconds(period.from),
                                cite(evidence, sighting)
                            )
                        });
                    }
                    was_listed = is_listed;
                }
            }
        }
    }
    all
}

/// An agent that serves HTTP answers a DNS query within `bound`. Otherwise a dead listener would pass the other laws.
pub(super) fn dns_responses(evidence: &DiscoveryEvidence, bound: Duration) -> LawFindings {
    let uptimes = AgentUptime::serving(evidence, bound);
    let mut findings = LawFindings::new(DiscoveryLaw::DnsResponds);

    let agents = evidence.agents.iter().enumerate();
    for (number, agent) in agents.filter(|(_, agent)| agent.has_dns) {
        let responses = evidence
            .sightings
            .iter()
            .filter(|it| it.agent == number && it.by == SightedBy::Dns)
            .map(|it| it.returned);
        findings.checked += responses.clone().count() as u64;

        let mut last = 0;
        for next in responses.chain([Nanos::MAX]) {
            if let Some(deadline) = uptimes[number]
                .deadline(last, bound)
                .filter(|at| *at < next)
            {
                findings.violate(deadline, || {
                    format!(
                        "{} served HTTP, but answered no DNS query from {} to {}",
                        agent.name,
                        seconds(last),
                        seconds(deadline)
                    )
                });
            }
            last = next;
        }
    }
    findings
}
