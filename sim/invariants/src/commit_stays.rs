//! R7: a server never truncates an entry that it knows to be committed.

use muster_checker::Nanos;
use muster_model::Index;
use sim_record::observation::OnDisk;
use sim_record::{HostId, Record, Violation};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn violations(record: &Record) -> Option<Violation> {
    violations_after(record, &[])
}

/// At each of `resets`, a server has been made to disregard what it had applied.
pub(super) fn violations_after(record: &Record, resets: &[(Nanos, HostId)]) -> Option<Violation> {
    let mut logs: BTreeMap<(HostId, u32), (BTreeMap<Index, u64>, BTreeSet<OnDisk>)> =
        BTreeMap::new();
    for event in &record.disks {
        let (log, seen) = logs.entry((event.server, event.disk)).or_default();
        let dropped = match event.what {
            OnDisk::Reverted => {
                log.clear();
                seen.clear();
                continue;
            }
            // Startup rewrites the last records.
            what if !seen.insert(what) => continue,
            OnDisk::Entry(_, index, term) => {
                log.insert(index, term);
                continue;
            }
            OnDisk::Truncate(_, from) => log.split_off(&from),
            OnDisk::Vote(..) | OnDisk::FailedSync | OnDisk::DamagedSnapshot => continue,
        };
        let covered = record
            .installed
            .iter()
            .filter(|snapshot| snapshot.server == event.server && snapshot.at <= event.at);
        let covered = covered.map(|snapshot| snapshot.index).max().unwrap_or(0);

        let earlier = resets
            .iter()
            .filter(|(at, host)| *host == event.server && *at <= event.at);
        let since = earlier.map(|(at, _)| *at).max().unwrap_or(0);
        let mut applied = record
            .applied
            .iter()
            .filter(|entry| entry.server == event.server && (since..event.at).contains(&entry.at));
        if let Some(entry) = applied
            .find(|entry| entry.index > covered && dropped.get(&entry.index) == Some(&entry.term))
        {
            let message = format!(
                "{} dropped index {} from its log after it had applied it",
                event.server, entry.index
            );
            return Some(Violation {
                id: "R7-commit-stays",
                message,
                at: event.at,
            });
        }
    }
    None
}
