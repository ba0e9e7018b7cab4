//! R14: every election but the first has a cause in a fault or in an operator's step.
//!
//! Other invariants exempt the requests that meet an election. Without this one, the product could exempt itself.

use super::availability::{Availability, ELECTION, STARTUP, since, with_recovery};
use muster_checker::Nanos;
use sim_record::impairment::overlap;
use sim_record::judgements::judges;
use sim_record::observation::RoleChange;
use sim_record::{Fault, Impairment, InjectedFault, Record, Runbook, Violation};
use std::ops::Range;

const ID: &str = "R14-leader-stays";

const SECOND: Nanos = 1_000_000_000;
/// An election takes this long, with a split vote.
const CAMPAIGN: Nanos = 3 * SECOND;

/// The first election without a cause.
pub fn violation(record: &Record, availability: &Availability) -> Option<Violation> {
    let injected = record.injected.as_ref()?;
    let end = record.gauges.last().map_or(0, |gauge| gauge.at);

    record.roles.iter().enumerate().find_map(|(place, old)| {
        let mut causes = causes(old, injected, availability);
        causes.extend(operator_work(record, availability));
        causes.extend(returns_of_candidates(old, record, availability));

        let has_cause = |at: Nanos| {
            let campaign = since(CAMPAIGN, &(at..at));
            causes.iter().any(|cause| overlap(cause, &campaign))
        };

        // Each second in which it had to stay counts as one observation.
        let next = record.roles.get(place + 1);
        for at in (old.at..next.map_or(end, |it| it.at)).step_by(SECOND as usize) {
            judges(ID, !has_cause(at));
        }

        let new = next.filter(|new| !has_cause(new.at))?;
        let message = format!(
            "{} was elected for term {}, although nothing troubled the leader {}",
            new.server, new.term, old.server
        );
        Some(Violation {
            id: ID,
            message,
            at: new.at,
        })
    })
}

/// The times in which `leader` may lose its role.
fn causes(
    leader: &RoleChange,
    injected: &[InjectedFault],
    availability: &Availability,
) -> Vec<Range<Nanos>> {
    let mut causes = availability.threats_to(leader.server);
    causes.push(0..STARTUP);

    // A rival that was struck during that election may return with a higher term.
    let rivals = availability.times_of(|what| availability.affects_server(what));
    let election = leader.at.saturating_sub(CAMPAIGN)..leader.at + SECOND;
    let struck = rivals.filter(|time| overlap(time, &election));
    causes.extend(struck.map(|time| time.end..with_recovery(time.clone()).end));

    causes.extend(back_to_back(availability));

    for fault in injected {
        let strikes_server = fault.hosts.iter().any(|it| availability.is_server(*it));
        let settled = fault.to.map_or(Nanos::MAX, |to| to + ELECTION);

        let end = match &fault.fault {
            // A leader steps down whenever it finds its damage.
            it if it.leaves_damage() && fault.hosts.contains(&leader.server) => Nanos::MAX,
            Fault::Runbook(_) => continue,
            Fault::TransferLeader(_) => settled,
            it if it.removes_voter() && strikes_server => settled,
            _ => continue,
        };
        causes.push(fault.from..end);
    }
    causes
}

/// When a fault strikes one server or link while another is still reconnecting after its own, so that both are missing.
fn back_to_back(availability: &Availability) -> Vec<Range<Nanos>> {
    /// A dial that has met a cut sends its next SYN by then.
    const RECONNECTS_WITHIN: Nanos = SECOND;

    let outages = || availability.times_of(|what| availability.affects_server(what));
    let reconnections = outages().map(|time| time.end..time.end.saturating_add(RECONNECTS_WITHIN));
    reconnections
        .filter(|time| !time.is_empty() && outages().any(|next| time.contains(&next.start)))
        .collect()
}

/// When a server returns that voted in a later term while faults kept `leader` from a quorum, and was struck before
/// that was over. Its term then deposes the leader.
fn returns_of_candidates(
    leader: &RoleChange,
    record: &Record,
    availability: &Availability,
) -> Vec<Range<Nanos>> {
    let threats = availability.threats_to(leader.server);
    let mut later = Vec::from_iter(record.gauges.iter().filter(|it| it.term > leader.term));
    later.sort_by_key(|it| (it.server, it.at));
    later.dedup_by_key(|it| it.server);

    let mut returns = Vec::new();
    for gauge in later {
        // A server that went down right after its vote shows the term only at its restart.
        let mut downs = availability.times_of(|what| what == Impairment::Down(gauge.server));
        let down =
            downs.find(|time| (time.start..time.end.saturating_add(SECOND)).contains(&gauge.at));
        let voted_at = down.map_or(gauge.at, |time| time.start);

        let Some(threat) = threats.iter().find(|it| it.contains(&voted_at)) else {
            continue;
        };

        let faults = availability.times_of(|what| what.affects(gauge.server));
        let struck = faults.filter(|time| overlap(time, &(voted_at..threat.end)));
        returns.extend(struck.map(|time| time.end..with_recovery(time.clone()).end));
    }
    returns
}

/// When an operator was changing the servers. The restarts of the other runbooks are faults of their own.
fn operator_work(record: &Record, availability: &Availability) -> Vec<Range<Nanos>> {
    let changes_servers = |runbook: Runbook| match runbook {
        Runbook::Revoke(host) | Runbook::Absence(host) | Runbook::Compromise(host) => {
            availability.is_server(host)
        }
        _ => runbook.changes_members(),
    };

    let work = record.operator_work.iter();
    work.filter(|(runbook, _)| changes_servers(*runbook))
        .map(|(_, time)| time.start..time.end.saturating_add(ELECTION))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Availability, Record, RoleChange, SECOND, violation};
    use sim_record::observation::Gauge;
    use sim_record::{Fault, HostId, ImpairedSpan, Impairment, InjectedFault, Runbook};

    /// n1 leads until n2 is elected at second 30.
    fn is_violated_with(add_cause: impl FnOnce(&mut Record)) -> bool {
        let elected = |server, term, second| RoleChange {
            at: second * SECOND,
            server: HostId(server),
            term,
            last: (0, 0),
        };
        let mut record = Record {
            roles: vec![elected(3, 1, 1), elected(1, 2, 2), elected(2, 3, 30)],
            injected: Some(Vec::new()),
            ..Record::default()
        };

        add_cause(&mut record);
        violation(&record, &Availability::of(&record)).is_some()
    }

    /// The impairment begins at second 28.
    fn is_violated(what: Impairment) -> bool {
        let time = 28 * SECOND..35 * SECOND;
        is_violated_with(|record| record.impairments.push(ImpairedSpan { what, time }))
    }

    #[test]
    fn a_runbook_explains_an_election_only_while_it_changes_the_servers() {
        let is_violated = |runbook, until: u64| {
            let work = (runbook, 6 * SECOND..until * SECOND);
            is_violated_with(|record| record.operator_work.push(work))
        };

        assert!(!is_violated(Runbook::ReplaceServer(HostId(3)), 25));
        assert!(!is_violated(Runbook::Compromise(HostId(3)), 25));
        assert!(is_violated(Runbook::ReplaceServer(HostId(3)), 10));
        assert!(is_violated(Runbook::Compromise(HostId(11)), 35));
        assert!(is_violated(Runbook::Revoke(HostId(11)), 35));
        assert!(is_violated(Runbook::RotateKey, 35));
    }

    #[test]
    fn the_removal_of_a_client_agent_explains_no_election() {
        let is_violated = |host| {
            let removal = InjectedFault {
                fault: Fault::ForceLeave(host, HostId(1)),
                hosts: vec![host],
                from: 28 * SECOND,
                to: Some(29 * SECOND),
            };
            is_violated_with(|record| record.injected = Some(vec![removal]))
        };

        assert!(!is_violated(HostId(3)));
        assert!(is_violated(HostId(11)));
    }

    #[test]
    fn a_fault_that_leaves_the_leader_its_quorum_explains_no_election() {
        assert!(is_violated(Impairment::cut(HostId(1), HostId(2))));
        assert!(is_violated(Impairment::Down(HostId(3))));
        assert!(is_violated(Impairment::Paused(HostId(2))));
        assert!(!is_violated(Impairment::Down(HostId(1))));
    }

    #[test]
    fn a_candidate_that_was_cut_off_explains_one_election_at_its_return() {
        let is_violated = |voted_at: u64, struck_at: u64| {
            let elected = |server, term, second| RoleChange {
                at: second * SECOND,
                server: HostId(server),
                term,
                last: (0, 0),
            };
            let span = |what, from: u64, to: u64| ImpairedSpan {
                what,
                time: from * SECOND..to * SECOND,
            };
            let record = Record {
                roles: vec![
                    elected(2, 1, 1),
                    elected(3, 2, 2),
                    elected(1, 3, 3),
                    elected(1, 5, 41),
                ],
                gauges: vec![Gauge {
                    at: voted_at * SECOND,
                    server: HostId(2),
                    process: 1,
                    term: 4,
                    snapshot: 0,
                    applied: 0,
                    committed: 0,
                }],
                injected: Some(Vec::new()),
                impairments: vec![
                    span(Impairment::Paused(HostId(1)), 20, 22),
                    span(Impairment::Down(HostId(2)), struck_at, 40),
                ],
                ..Record::default()
            };
            violation(&record, &Availability::of(&record)).is_some()
        };

        assert!(!is_violated(21, 22));
        assert!(!is_violated(40, 22), "its restart shows the term");
        assert!(is_violated(15, 22), "its campaign had no cause");
        assert!(is_violated(21, 30), "it had heard from the leader again");
    }
}
