//! Computes the statistics of one run from client observations and the true state.

use super::file::WhatIf;
use super::probes::{ProbeResult, Request, Sample, ZoneClient};
use muster_checker::Nanos;
use sim_record::{Fault, HostId, InjectedFault, Violation};
use std::collections::BTreeMap;
use std::ops::Range;

/// For this long after an agent was unreachable, marking it as failed is no false alarm.
const AFTERMATH: Nanos = 30_000_000_000;

/// The availability of one kind of request in one zone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceStats {
    /// The number of requests sent.
    pub requests: u64,
    /// The number of requests without a response.
    pub failed: u64,
    /// The longest time from a request until this or a later one was answered.
    pub unavailable: Nanos,
    /// When the requests with a stale response were sent, in order.
    pub stale_answers: Vec<Nanos>,
    /// The greatest staleness of a response.
    pub stale: Nanos,
}

/// The statistics of one run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Measured {
    /// The longest time without a leader.
    pub new_leader: Nanos,
    /// Elections, excluding the first.
    pub elections: u64,
    /// How often a reachable agent vanished from the healthy instances, in the worst zone.
    pub false_alarms: u64,
    /// By zone and kind of request.
    pub services: BTreeMap<(usize, Request), ServiceStats>,
    /// Violated invariants.
    pub violations: Vec<Violation>,
}

/// Measures a run.
pub fn measure(
    run: Range<Nanos>,
    leaders: &[(Nanos, Option<HostId>)],
    probes: &[ZoneClient],
    injected: &[InjectedFault],
) -> Measured {
    let ends = leaders.iter().skip(1).map(|(at, _)| *at).chain([run.end]);
    let gaps = leaders
        .iter()
        .zip(ends)
        .filter(|((_, leader), _)| leader.is_none())
        .map(|((from, _), to)| to - from);
    let of_health = probes
        .iter()
        .filter(|probe| probe.request == Request::Health);
    Measured {
        new_leader: gaps.max().unwrap_or(0),
        elections: leaders
            .iter()
            .skip(1)
            .filter(|(_, leader)| leader.is_some())
            .count() as u64,
        false_alarms: of_health
            .map(|probe| false_alarms(probe, injected))
            .max()
            .unwrap_or(0),
        services: probes
            .iter()
            .map(|probe| {
                (
                    (probe.zone, probe.request),
                    service(probe, probes, injected),
                )
            })
            .collect(),
        violations: Vec::new(),
    }
}

fn service(probe: &ZoneClient, probes: &[ZoneClient], injected: &[InjectedFault]) -> ServiceStats {
    let (mut service, mut waiting_since) = (ServiceStats::default(), None);
    for sample in &probe.samples {
        service.requests += 1;
        service.unavailable = service
            .unavailable
            .max(sample.to - *waiting_since.get_or_insert(sample.from));
        let outdated_at = match &sample.shown {
            None => {
                service.failed += 1;
                continue;
            }
            Some(ProbeResult::Value(zone, value)) => {
                let writer = probes
                    .iter()
                    .find(|it| it.zone == *zone && it.request == Request::Write);
                writer.and_then(|writer| overwritten_at(&writer.samples, *value))
            }
            Some(ProbeResult::Instances(agents)) => {
                let is_in_force = |it: &&InjectedFault| it.to.is_none_or(|end| end > sample.to);
                let hides = |it: &&InjectedFault| {
                    agents
                        .iter()
                        .any(|agent| is_away(it, *agent, Some(WhatIf::programs_of(probe.zone))))
                };
                injected
                    .iter()
                    .filter(is_in_force)
                    .filter(hides)
                    .map(|it| it.from)
                    .min()
            }
        };
        waiting_since = None;
        if let Some(at) = outdated_at.filter(|at| *at < sample.from) {
            service.stale_answers.push(sample.from);
            service.stale = service.stale.max(sample.from - at);
        }
    }
    service
}

/// When a later value than this was first acknowledged. A write without a response may land at any time, so its value
/// is never known to be old.
fn overwritten_at(writes: &[Sample], value: Option<usize>) -> Option<Nanos> {
    let later = match value {
        Some(nth) => writes
            .get(nth)
            .filter(|write| write.shown.is_some())
            .map(|_| &writes[nth + 1..])?,
        None => writes,
    };
    later
        .iter()
        .find(|write| write.shown.is_some())
        .map(|write| write.to)
}

/// Whether a fault makes an agent unreachable from one host, or from any.
fn is_away(injected: &InjectedFault, agent: HostId, from: Option<HostId>) -> bool {
    match injected.fault {
        Fault::Crash(..) | Fault::Stop(_) | Fault::Leave(_) | Fault::Freeze(_) => {
            injected.hosts.contains(&agent)
        }
        Fault::Split(_) => {
            injected.hosts.contains(&agent)
                != from.is_some_and(|from| injected.hosts.contains(&from))
        }
        _ => false,
    }
}

fn false_alarms(probe: &ZoneClient, injected: &[InjectedFault]) -> u64 {
    let answers = probe.samples.iter().filter_map(|it| {
        if let Some(ProbeResult::Instances(agents)) = &it.shown {
            Some((it.to, agents))
        } else {
            None
        }
    });
    let was_away = |agent: HostId, at: Nanos| {
        let is_near =
            |it: &&InjectedFault| it.from <= at && it.to.is_none_or(|end| at < end + AFTERMATH);
        injected.iter().filter(is_near).any(|it| {
            is_away(it, agent, None) || is_away(it, agent, Some(WhatIf::programs_of(probe.zone)))
        })
    };
    let pairs = answers.clone().zip(answers.skip(1));
    pairs
        .map(|((_, before), (at, after))| {
            before
                .difference(after)
                .filter(|agent| !was_away(**agent, at))
                .count() as u64
        })
        .sum()
}
