//! R21: an agent falls back to a slower path only for a cause.
//!
//! A fallback hides a poor first choice, which then only costs time. So each needs a cause, as an election does.

use super::availability::{Availability, ELECTION, STARTUP, since, with_recovery};
use muster_checker::Nanos;
use sim_plan::{Feature, Plan};
use sim_record::impairment::overlap;
use sim_record::judgements::judges;
use sim_record::{Fault, HostId, Record, Violation};
use std::ops::Range;

const ID: &str = "R21-fallback-has-cause";
const SECOND: Nanos = 1_000_000_000;

/// A fallback's coverage point, and whether a plan provokes it without any fault.
type Fallback = (&'static str, fn(&Plan) -> bool);

const FALLBACKS: [Fallback; 5] = [
    ("abandoned-server", |_| false),
    ("resumed-replication", |_| false),
    ("snapshot-received", has_delays),
    ("lagging-follower-read", has_delays),
    ("retried-write", |plan| {
        plan.rare.contains(&"unsettled-leader")
    }),
];

/// Whether followers get or apply entries late although nothing is broken.
fn has_delays(plan: &Plan) -> bool {
    let points = ["late-append", "late-apply"];
    !plan.links.is_empty()
        || plan.has(Feature::Preemption)
        || points.iter().any(|point| plan.rare.contains(point))
}

/// The leader holds a write back until it has raised the format level, so its agent retries it.
const AWAITED_FORMAT: &str = "write-awaits-format";

/// Whether the coverage point is that of a fallback, or of a cause that no fault shows.
pub fn is_fallback(point: &str) -> bool {
    point == AWAITED_FORMAT || FALLBACKS.iter().any(|(name, _)| *name == point)
}

/// The first fallback of one of `agents` without a cause.
pub fn violation(
    plan: &Plan,
    agents: &[HostId],
    record: &Record,
    availability: &Availability,
) -> Option<Violation> {
    let disturbances = disturbances(record);
    let has_cause = |agent: HostId, at: Nanos| {
        // A request is held for a while before it falls back.
        let lately = since(ELECTION / 4, &(at..at));
        disturbances.iter().any(|time| overlap(time, &lately))
            || !availability.is_prompt(agent, &lately)
            || !availability.are_servers_prompt(&lately)
    };

    // Each second in which no server may fall back counts as one observation.
    let end = record.gauges.last().map_or(0, |gauge| gauge.at);
    for at in (0..end).step_by(SECOND as usize) {
        judges(ID, !has_cause(plan.servers[0], at));
    }

    let is_provoked = |point| FALLBACKS.iter().any(|it| it.0 == point && it.1(plan));
    let follows_held_write = |at: Nanos, point: &str| {
        let mut held = record.fallbacks.iter().filter(|it| it.2 == AWAITED_FORMAT);
        point == "retried-write" && held.any(|it| (it.0..it.0 + SECOND).contains(&at))
    };
    let (at, agent, point) = *record.fallbacks.iter().find(|(at, agent, point)| {
        let is_explained =
            *point == AWAITED_FORMAT || is_provoked(*point) || follows_held_write(*at, point);
        agents.contains(agent) && !is_explained && !has_cause(*agent, *at)
    })?;

    Some(Violation {
        id: ID,
        message: format!("{agent} reaches {point}, although nothing troubles it or a server"),
        at,
    })
}

/// The causes that impair no host and no link: the start, abusive clients, and an operator's changes.
fn disturbances(record: &Record) -> Vec<Range<Nanos>> {
    let is_disturbance = |fault: &Fault| {
        fault.removes_voter() || matches!(fault, Fault::Crowd(..) | Fault::TransferLeader(_))
    };
    let faults = record.injected.iter().flatten();
    let faults = faults.filter(|it| is_disturbance(&it.fault));

    let of_faults = faults.map(|it| it.from..it.to.unwrap_or(Nanos::MAX));
    let of_operator = record.operator_work.iter().map(|(_, time)| time.clone());
    let all = of_faults
        .chain(of_operator)
        .chain(std::iter::once(0..STARTUP));
    all.map(with_recovery).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sim_record::observation::RoleChange;
    use sim_record::{ImpairedSpan, Impairment};

    #[test]
    fn a_fault_explains_only_the_fallbacks_of_its_time() {
        let server = HostId(1);
        let plan = Plan {
            servers: vec![server],
            ..Plan::empty("chaos", 0)
        };

        let is_wrong = |second: u64| {
            let record = Record {
                roles: vec![RoleChange {
                    at: 0,
                    server,
                    term: 1,
                    last: (0, 0),
                }],
                impairments: vec![ImpairedSpan {
                    what: Impairment::Paused(server),
                    time: 20 * SECOND..22 * SECOND,
                }],
                fallbacks: vec![(second * SECOND, server, "retried-write")],
                ..Record::default()
            };
            violation(&plan, &[server], &record, &Availability::of(&record)).is_some()
        };
        assert_eq!([18, 23, 40].map(is_wrong), [true, false, true]);
    }
}
