//! F7: after a failed `fsync` of the log, the process stops writing to that file, since the pages that it covered are
//! lost.

use sim_record::Violation;
use sim_record::observation::{DiskEvent, OnDisk};
use std::collections::BTreeSet;

pub(super) fn violations(events: &[DiskEvent]) -> Option<Violation> {
    let mut failed = BTreeSet::new();
    for event in events {
        let file = (event.server, event.process, event.file);
        if event.what == OnDisk::FailedSync {
            failed.insert(file);
        } else if failed.contains(&file) {
            let message = format!(
                "{} went on with its log after a sync of it had failed",
                event.server
            );
            return Some(Violation {
                id: "F7-failed-sync-stops",
                message,
                at: event.at,
            });
        }
    }
    None
}
