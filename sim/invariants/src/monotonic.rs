//! R8: a server's term never decreases, nor do its indexes within one process, and no snapshot is ahead of the applied
//! index.

use sim_record::observation::{Gauge, OnDisk};
use sim_record::{HostId, Record, Violation};
use std::collections::BTreeMap;

pub(super) fn violations(record: &Record) -> Vec<Violation> {
    let times_of = |what: OnDisk| -> Vec<(u64, HostId)> {
        let events = record.disks.iter().filter(|event| event.what == what);
        events.map(|event| (event.at, event.server)).collect()
    };
    let wipes = [record.wipes.clone(), times_of(OnDisk::Reverted)].concat();
    let damaged_snapshots = times_of(OnDisk::DamagedSnapshot);

    let mut last: BTreeMap<HostId, Gauge> = BTreeMap::new();
    let mut found = Vec::new();
    // A server that has just started does not know its term for a moment.
    for gauge in record.gauges.iter().filter(|gauge| gauge.term > 0) {
        let is_same_disk = |before: &Gauge| {
            !wipes
                .iter()
                .any(|(at, host)| *host == gauge.server && (before.at..=gauge.at).contains(at))
        };
        let mut before = last.insert(gauge.server, *gauge).filter(is_same_disk);

        // A server whose newest snapshot is damaged starts from the one before.
        if let Some(before) = &mut before
            && before.process != gauge.process
            && damaged_snapshots
                .iter()
                .any(|(at, host)| *host == gauge.server && *at <= gauge.at)
        {
            before.snapshot = 0;
        }

        if let Some(rule) = broken_rule(before.as_ref(), gauge) {
            let message = format!("{} {rule}: {gauge:?} after {before:?}", gauge.server);
            found.push(Violation {
                id: "R8-monotonic",
                message,
                at: gauge.at,
            });
        }
    }
    found
}

fn broken_rule(before: Option<&Gauge>, now: &Gauge) -> Option<&'static str> {
    if now.snapshot > now.applied {
        return Some("has a snapshot of what is not applied");
    }
    let before = before?;
    if now.term < before.term {
        return Some("went back to an older term");
    }
    if now.snapshot < before.snapshot {
        return Some("went back to an older snapshot");
    }
    let same = now.process == before.process;
    (same && (now.applied < before.applied || now.committed < before.committed))
        .then_some("went back to an older index")
}
