//! When a leader whose disk hangs hands over. Sans-IO.
//!
//! An election needs the disks of a quorum. If those hang too, as when shared storage stalls, a transfer would end
//! reads and renewals and bring back no write. That a follower has stored an entry which the leader has not proves
//! nothing: its disk may have stopped a moment later. So the leader appends a *probe*, and hands over only if they
//! store that.

use super::leader::LeaderReport;
use muster_model::{Index, NodeId, if_planted};
use std::time::Duration;

/// The stall after which a leader hands over if the other voters are a quorum without it.
const MAX_STALL: Duration = Duration::from_secs(1);
/// The same if they are one only with servers that are alive, and that this leader does not reach.
const MAX_BLOCKING_STALL: Duration = Duration::from_secs(4);
/// When the probes for those two are appended.
const PROBES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(3)];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StallAction {
    Probe,
    HandOver,
}

/// The time for which a leader's disk has stored none of the entries that wait for it.
#[derive(Debug, Default)]
pub(super) struct DiskStall {
    durable: Option<Index>,
    /// A sum of heartbeat intervals, so that a paused process counts no time.
    lasted: Duration,
    probes: usize,
    /// The last entry before the newest probe.
    probed_after: Option<Index>,
}

impl DiskStall {
    pub(super) fn on_heartbeat(
        &mut self,
        interval: Duration,
        report: &LeaderReport,
    ) -> Option<StallAction> {
        if report.durable != self.durable || report.durable >= report.last {
            *self = DiskStall {
                durable: report.durable,
                ..DiskStall::default()
            };
            return None;
        }
        self.lasted += interval;

        let followers = &report.followers;
        let is_beyond = |id: NodeId, index: Option<Index>| {
            let progress = followers.progress.get(&id);
            progress.is_some_and(|it| it.matched > index)
        };

        let has_probe = |id| self.probes > 0 && is_beyond(id, self.probed_after);
        if self.lasted >= MAX_STALL && followers.voters.has_majority(has_probe) {
            return Some(StallAction::HandOver);
        }

        // A follower that answers heartbeats and lacks the probe could not store its vote either.
        let is_out_of_reach = |id: NodeId| {
            let silence = followers.progress.get(&id).and_then(|it| it.last_contact);
            silence.is_none_or(|it| it > followers.max_silence) && !report.failed.contains(&id)
        };
        let may_vote = |id| id != followers.leader && (has_probe(id) || is_out_of_reach(id));
        let mut can_elect = followers.voters.has_majority(may_vote);
        if_planted!("hopeless-hand-over" => can_elect = true);

        let blocks_commits = followers
            .voters
            .has_majority(|id| id == followers.leader || has_probe(id));
        let has_others = followers.successor(None).is_some();
        if self.lasted >= MAX_BLOCKING_STALL
            && self.probes == PROBES.len()
            && blocks_commits
            && has_others
            && can_elect
        {
            return Some(StallAction::HandOver);
        }

        let is_due = PROBES
            .get(self.probes)
            .is_some_and(|due| self.lasted >= *due);
        let mut voters = followers.voters.everyone().into_iter();
        if is_due && voters.any(|id| is_beyond(id, report.durable)) {
            self.probes += 1;
            self.probed_after = report.last;
            return Some(StallAction::Probe);
        }
        None
    }
}
