//! R15: a change of the voters never makes a quorum harder to reach. It leaves a live quorum, promotes no dead server
//! and no read replica, and removes no server that had no fault.

use muster_checker::Nanos;
use muster_model::NodeId;
use sim_record::judgements::judged;
use sim_record::observation::VoterChange;
use sim_record::{Fault, HostId, InjectedFault, Record, Violation};
use std::collections::BTreeSet;

const SECOND: Nanos = 1_000_000_000;
/// By then the leader knows that a server does not respond.
const NOTICED: Nanos = 5 * SECOND;

pub(super) fn violations(record: &Record) -> Vec<Violation> {
    let Some(injected) = &record.injected else {
        return Vec::new();
    };
    judged("R15-quorum-margin", record.voter_changes.len());

    let check = |(index, change): (_, &VoterChange)| {
        let message = format!(
            "the change of the voters at index {index} {}",
            harm(record, injected, change)?
        );
        Some(Violation {
            id: "R15-quorum-margin",
            message,
            at: change.at,
        })
    };
    record.voter_changes.iter().filter_map(check).collect()
}

fn harm(record: &Record, injected: &[InjectedFault], change: &VoterChange) -> Option<String> {
    let host_of = |id: &NodeId| {
        record
            .identities
            .iter()
            .find(|(_, known)| *known == id)
            .map(|((host, _), _)| *host)
    };
    let is_down = |host: &HostId| {
        let kills = |it: &&InjectedFault| {
            matches!(
                it.fault,
                Fault::Crash(..) | Fault::Isolate(_) | Fault::Freeze(_) | Fault::Suspend(_)
            )
        };
        let lasts = |it: &InjectedFault| {
            it.from + NOTICED < change.at && it.to.is_none_or(|to| to > change.at)
        };
        injected
            .iter()
            .filter(kills)
            .any(|it| it.hosts.contains(host) && lasts(it))
    };
    let has_quorum = |voters: &BTreeSet<NodeId>| {
        2 * voters.iter().filter_map(host_of).filter(is_down).count() < voters.len()
    };
    if has_quorum(&change.before) && !has_quorum(&change.after) {
        return Some("leaves no live quorum".to_owned());
    }
    if let Some(host) = change
        .after
        .difference(&change.before)
        .filter_map(host_of)
        .find(is_down)
    {
        return Some(format!("promotes {host}, which is down"));
    }
    let mut voters = change.after.iter().filter_map(host_of);
    if let Some(host) = voters.find(|host| record.read_replicas.contains(host)) {
        return Some(format!("promotes {host}, which is a read replica"));
    }
    let had_fault = |host: &HostId| {
        injected
            .iter()
            .any(|it| it.disturbs(0, change.at) && it.concerns(*host))
    };
    let removed = change
        .before
        .difference(&change.after)
        .filter_map(host_of)
        .find(|host| !had_fault(host));
    removed.map(|host| format!("removes {host}, which had no fault"))
}

#[cfg(test)]
mod tests {
    use super::{SECOND, harm};
    use muster_model::NodeId;
    use sim_record::observation::VoterChange;
    use sim_record::{Crash, Fault, FaultTarget, HostId, InjectedFault, Record};

    #[test]
    fn while_n3_is_down_only_its_removal_is_harmless() {
        let id = |host: &u16| NodeId::from_u128((*host).into());
        let record = Record {
            identities: (1..=5).map(|host| ((HostId(host), 0), id(&host))).collect(),
            read_replicas: [HostId(5)].into(),
            ..Record::default()
        };
        let down = InjectedFault {
            fault: Fault::Crash(FaultTarget::At(HostId(3)), Crash::Power),
            hosts: vec![HostId(3)],
            from: 0,
            to: None,
        };
        let change = |before: &[u16], after: &[u16]| {
            let change = VoterChange {
                at: 9 * SECOND,
                before: before.iter().map(id).collect(),
                after: after.iter().map(id).collect(),
            };
            harm(&record, std::slice::from_ref(&down), &change)
        };
        assert_eq!(change(&[1, 2, 3], &[1, 2]), None);
        assert_eq!(
            change(&[1, 2, 3], &[1, 3]).unwrap(),
            "leaves no live quorum"
        );
        assert_eq!(
            change(&[1, 2], &[1, 2, 3]).unwrap(),
            "promotes n3, which is down"
        );
        assert_eq!(
            change(&[1, 2], &[1, 2, 5]).unwrap(),
            "promotes n5, which is a read replica"
        );
        assert_eq!(
            change(&[1, 2, 4], &[1, 2]).unwrap(),
            "removes n4, which had no fault"
        );
    }
}
