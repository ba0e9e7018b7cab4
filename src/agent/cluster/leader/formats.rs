//! The leader raises the format level, and logs the servers that cannot read it.

use super::duties::TermDuties;
use crate::logic::autopilot::ClusterSnapshot;
use crate::model::{FormatLevel, NodeId};
use crate::raft::ProposeError;
use crate::runtime::Runtime;
use crate::state::Command;
use std::collections::BTreeSet;

/// The leader's format state during one term.
#[derive(Debug, Default)]
pub(super) struct FormatDuty {
    /// The level it proposed. While the outcome is unknown no older server may join, because the level may take effect
    /// first.
    proposed: FormatLevel,
    /// The outdated servers that have been logged.
    reported: BTreeSet<NodeId>,
}

impl FormatDuty {
    /// The outdated servers of `snapshot` that have not been logged yet. Each is logged once, until it is upgraded.
    fn newly_outdated(&mut self, snapshot: &ClusterSnapshot) -> Vec<NodeId> {
        let outdated: BTreeSet<NodeId> = snapshot.outdated().map(|(id, _)| id).collect();
        let new = outdated.difference(&self.reported).copied().collect();
        self.reported = outdated;
        new
    }
}

impl<R: Runtime> TermDuties<'_, R> {
    /// The format level in effect, or proposed.
    pub(super) fn format(&self) -> FormatLevel {
        let proposed = self.monitor().formats.proposed;
        self.leader.raft.view().state.format().max(proposed)
    }

    /// Raises the format level to the highest that every server reads.
    pub(super) async fn raise_format(&self) {
        let snapshot = self.snapshot();
        self.report_outdated(&snapshot);
        let level = snapshot.read_by_all();
        if level <= self.leader.raft.view().state.format() {
            return;
        }
        self.set_proposed(level);
        match self.leader.raft.propose(Command::RaiseFormat(level)).await {
            Ok(_) => {
                tracing::info!(%level, "data format level raised; older releases can no longer join")
            }
            Err(ProposeError::Unknown | ProposeError::Stopped(_)) => {}
            Err(e) => {
                tracing::debug!(error = %e, %level, "cannot raise the format level yet");
                self.set_proposed(FormatLevel::FIRST);
            }
        }
    }

    fn set_proposed(&self, level: FormatLevel) {
        self.monitor().formats.proposed = level;
    }

    fn report_outdated(&self, snapshot: &ClusterSnapshot) {
        let new = self.monitor().formats.newly_outdated(snapshot);
        for (id, server) in snapshot.outdated().filter(|(id, _)| new.contains(id)) {
            let (reads, needed) = (server.format, snapshot.format);
            tracing::warn!(
                node = %server.name, %id, %reads, %needed,
                "this server's release is too old for the cluster: it is not added, or gets nothing new; install the other servers' release on it"
            );
        }
    }
}
