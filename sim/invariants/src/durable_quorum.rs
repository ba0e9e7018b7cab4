//! R6: when an entry is first applied, it is durable on a quorum of the voters. Non-voters do not count, and no server
//! counts twice.

use super::state_model;
use muster_checker::Nanos;
use muster_model::{Index, NodeId};
use sim_record::observation::OnDisk;
use sim_record::{Record, Violation};
use std::collections::BTreeMap;

pub(super) fn violations(record: &Record) -> Option<Violation> {
    let mut durable: BTreeMap<(Index, u64, NodeId), Nanos> = BTreeMap::new();
    for event in &record.disks {
        if let (OnDisk::Entry(_, index, term), Some(id)) = (
            event.what,
            record.identities.get(&(event.server, event.disk)),
        ) {
            durable.entry((index, term, *id)).or_insert(event.at);
        }
    }
    state_model::entries(&record.applied)
        .into_values()
        .find_map(|entry| {
            let (since, sets) = record.voters.range(..=entry.index).next_back()?;
            // After a joint configuration the leader may already use the new voters alone.
            let sets = if *since == entry.index {
                &sets[..]
            } else {
                &sets[sets.len() - 1..]
            };
            let has = |id: &&NodeId| {
                durable
                    .get(&(entry.index, entry.term, **id))
                    .is_some_and(|at| *at <= entry.at)
            };
            let (held, voters) = sets
                .iter()
                .map(|set| (set.iter().filter(has).count(), set.len()))
                .find(|(held, all)| held * 2 <= *all)?;
            let message = format!(
                "{} applied index {} while it was on the disks of {held} of {voters} voters",
                entry.server, entry.index
            );
            Some(Violation {
                id: "R6-durable-quorum",
                message,
                at: entry.at,
            })
        })
}
