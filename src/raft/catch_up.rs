//! What a leader notes about followers that are not up to date: which log they still need, and why they do not get it.

use muster_model::simulation::reached;
use muster_model::{Index, Instant, NodeId};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

/// Replication that fails for less time is a restart or a lost connection, and is not logged.
const MIN_FAILURE: Duration = Duration::from_secs(5);
/// How often a failure that lasts is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The notes of one term.
#[derive(Debug, Default)]
pub(super) struct CatchUps {
    /// For each follower that is or was sent a snapshot, and has not caught up since: the snapshot's last entry.
    pub(super) snapshots: BTreeMap<NodeId, Index>,
    failures: BTreeMap<NodeId, ReplicationFailure>,
}

#[derive(Debug)]
struct ReplicationFailure {
    since: Instant,
    logged: Option<Instant>,
}

impl CatchUps {
    /// Records that entries or a snapshot did not reach `follower`. Returns whether that was logged.
    pub(super) fn failed(&mut self, follower: NodeId, now: Instant, error: &dyn Display) -> bool {
        let failure = self.failures.entry(follower).or_insert(ReplicationFailure {
            since: now,
            logged: None,
        });

        let lasted = now.since(failure.since);
        let is_due = match failure.logged {
            None => lasted >= MIN_FAILURE,
            Some(logged) => now.since(logged) >= LOG_INTERVAL,
        };
        if is_due {
            failure.logged = Some(now);
            tracing::warn!(server = %follower, seconds = lasted.as_secs(), %error, "cannot replicate to a follower");
        }
        is_due
    }

    pub(super) fn succeeded(&mut self, follower: NodeId) {
        let failure = self.failures.remove(&follower);
        if failure.is_some_and(|failure| failure.logged.is_some()) {
            reached("resumed-replication", true);
            tracing::info!(server = %follower, "replication to a follower works again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CatchUps, Duration, Instant, NodeId};

    #[test]
    fn only_a_failure_that_lasts_is_logged_and_then_once_a_minute() {
        let mut notes = CatchUps::default();
        let follower = NodeId::from(1);
        let fail = |notes: &mut CatchUps, second| {
            notes.failed(
                follower,
                Instant::ZERO + Duration::from_secs(second),
                &"refused",
            )
        };

        let logged = [0, 4, 5, 6, 64, 65].map(|second| fail(&mut notes, second));
        assert_eq!(logged, [false, false, true, false, false, true]);

        notes.succeeded(follower);
        assert!(!fail(&mut notes, 200));
    }
}
