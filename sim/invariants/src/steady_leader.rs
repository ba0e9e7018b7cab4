//! R14: every election but the first has a cause in a fault or in an operator's step.
//!
//! Other invariants exempt the requests that meet an election. Without this one, the product could exempt itself.

use super::availability::{Availability, ELECTION, STARTUP, since, with_recovery};
use muster_checker::Nanos;
use sim_record::impairment::overlap;
use sim_record::judgements::judges;
use sim_record::observation::RoleChange;
use sim_record::{Fault, InjectedFault, Record, Runbook, Violation};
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
        let causes = causes(old, injected, availability);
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

    for fault in injected {
        let end = match &fault.fault {
            // A leader steps down when it finds its damage, and an operator finishes a runbook after the faults.
            it if it.leaves_damage() && fault.hosts.contains(&leader.server) => Nanos::MAX,
            Fault::Runbook(runbook) if moves_leadership(*runbook) => Nanos::MAX,
            it if it.removes_voter() || matches!(it, Fault::TransferLeader(_)) => {
                fault.to.map_or(Nanos::MAX, |to| to + ELECTION)
            }
            _ => continue,
        };
        causes.push(fault.from..end);
    }
    causes
}

/// The restarts of the other runbooks are faults of their own.
fn moves_leadership(runbook: Runbook) -> bool {
    runbook.changes_members() || matches!(runbook, Runbook::Compromise(_))
}

#[cfg(test)]
mod tests {
    use super::{Availability, Record, RoleChange, SECOND, violation};
    use sim_record::{HostId, ImpairedSpan, Impairment};

    /// n1 leads until n2 is elected at second 30. The impairment begins at second 28.
    fn is_violated(what: Impairment) -> bool {
        let elected = |server, term, second| RoleChange {
            at: second * SECOND,
            server: HostId(server),
            term,
            last: (0, 0),
        };
        let record = Record {
            roles: vec![elected(3, 1, 1), elected(1, 2, 2), elected(2, 3, 30)],
            injected: Some(Vec::new()),
            impairments: vec![ImpairedSpan {
                what,
                time: 28 * SECOND..35 * SECOND,
            }],
            ..Record::default()
        };
        violation(&record, &Availability::of(&record)).is_some()
    }

    #[test]
    fn a_fault_that_leaves_the_leader_its_quorum_explains_no_election() {
        assert!(is_violated(Impairment::cut(HostId(1), HostId(2))));
        assert!(is_violated(Impairment::Down(HostId(3))));
        assert!(is_violated(Impairment::Paused(HostId(2))));
        assert!(!is_violated(Impairment::Down(HostId(1))));
    }
}
