//! R14: a healthy leader keeps its role. A follower that receives nothing and keeps campaigning does not depose it.

use super::availability::ELECTION;
use sim_record::judgements::{judged, judges};
use sim_record::{Fault, InjectedFault, Record, Violation};
use std::collections::BTreeSet;

const ID: &str = "R14-leader-stays";

pub(super) fn violations(record: &Record) -> Option<Violation> {
    let injected = record.injected.as_ref()?;

    // The last term has lasted, as it must.
    judged(ID, record.roles.len().min(1));
    record
        .roles
        .windows(2)
        .filter(|pair| pair[1].at > ELECTION)
        .find_map(|pair| {
            let (old, new) = (pair[0], pair[1]);
            let near: Vec<&InjectedFault> = injected
                .iter()
                .filter(|injected| injected.disturbs(new.at - ELECTION, new.at))
                .collect();
            let hosts: BTreeSet<_> = near.iter().flat_map(|injected| &injected.hosts).collect();
            let is_one_deaf = near
                .iter()
                .all(|injected| matches!(injected.fault, Fault::Deafen(_)))
                && hosts.len() <= 1;
            // After a server has left or was removed, the cluster may be degraded for a long time.
            let is_whole = !injected
                .iter()
                .any(|injected| injected.fault.removes_voter())
                && record.servers().len() >= 3;
            // A leader steps down when it finds its damage, which may be long after the fault.
            let is_intact = !injected
                .iter()
                .any(|injected| injected.fault.leaves_damage() && injected.from <= new.at);
            let is_untroubled =
                is_one_deaf && is_whole && is_intact && !hosts.contains(&old.server);

            judges(ID, is_untroubled).then(|| {
                let message = format!(
                    "{} was elected for term {}, although nothing troubled the leader {}",
                    new.server, new.term, old.server
                );
                Violation {
                    id: ID,
                    message,
                    at: new.at,
                }
            })
        })
}
