//! The leader raises the format level, and logs the servers that cannot read it.
//!
//! A level rises once all servers read it. Beyond [`FormatLevel::LAST_IMMEDIATE`] it also waits until
//! the upgrade is finalized, because the previous release cannot start on its data afterwards. A new
//! cluster has no previous release, and does not wait.

use super::LeaderState;
use super::duties::TermDuties;
use super::term::LeaderTerm;
use muster_leader::autopilot::ClusterSnapshot;
use muster_leader::reconcile::SERVERS;
use muster_model::simulation::announced_format;
use muster_model::simulation::{if_planted, reached, takes_rare_turn};
use muster_model::{FormatLevel, Instant, NodeId};
use muster_raft::ProposeError;
use muster_runtime::{Runtime, sleep};
use muster_state::{Command, State};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long the first leader of a cluster postpones its other duties until the level is raised.
const FIRST_RAISE_TIMEOUT: Duration = Duration::from_secs(2);
const FIRST_RAISE_RETRY: Duration = Duration::from_millis(20);

/// Whether no leader has raised the level or registered a server yet.
///
/// A leader of this release does the two in that order. So a catalog that has servers at the first level is the work of
/// 0.1.0.
fn is_unused(state: &State) -> bool {
    state.format() == FormatLevel::FIRST && state.services().named(SERVERS).next().is_none()
}

/// The leader's format state during one term.
#[derive(Debug, Default)]
pub(super) struct FormatDuty {
    /// The level it proposed. While the outcome is unknown no older server may join, because the level may take effect
    /// first.
    proposed: FormatLevel,
    /// The outdated servers that have been logged.
    reported: BTreeSet<NodeId>,
    /// Whether the cluster was unused when this term began.
    is_new_cluster: bool,
    /// The lowest level that a server has announced in this term.
    lowest_met: Option<FormatLevel>,
    /// Until when an operator waits for the upgrade to be finalized.
    finalize_until: Option<Instant>,
}

impl LeaderState {
    /// Makes the leader finalize the upgrade at its next chance before `deadline`, in this term.
    pub(crate) fn request_finalize(&self, deadline: Instant) {
        let mut monitor = self.autopilot.lock().expect("no panic while held");
        monitor.formats.finalize_until = Some(deadline);
    }

    /// What is left of `upgrade.finalize_delay` by this server's count, while it runs.
    pub(crate) fn finalize_delay_left(&self) -> Option<Duration> {
        *self
            .finalize_delay_left
            .lock()
            .expect("no panic while held")
    }

    /// Records what is left of `upgrade.finalize_delay`; `None` while the delay is not running.
    pub fn set_finalize_delay_left(&self, left: Option<Duration>) {
        *self
            .finalize_delay_left
            .lock()
            .expect("no panic while held") = left;
    }
}

impl FormatDuty {
    /// The state at the start of a term.
    pub(super) fn new(state: &State) -> FormatDuty {
        FormatDuty {
            is_new_cluster: is_unused(state) && !takes_rare_turn("pending-upgrade", 1),
            ..FormatDuty::default()
        }
    }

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

    /// Raises the level at the start of a term. In a new cluster it retries for a while, because a leader that was
    /// just elected may not hear its quorum yet, or may not have seen every server in gossip.
    pub(super) async fn raise_format_first(&self, term: &LeaderTerm<'_, R>) {
        let deadline = R::now() + FIRST_RAISE_TIMEOUT;
        let mut is_rejected = takes_rare_turn("rejected-raise", 1);
        loop {
            if !std::mem::take(&mut is_rejected) {
                self.raise_format().await;
            }
            if_planted!("single-first-raise" => return);

            let is_pending = is_unused(&self.leader.raft.view().state);
            if !is_pending || term.is_over() || R::now() >= deadline {
                return;
            }
            sleep::<R>(FIRST_RAISE_RETRY).await;
        }
    }

    /// Raises the format level as far as all servers and the upgrade allow.
    pub(super) async fn raise_format(&self) {
        let snapshot = self.snapshot();
        self.report_outdated(&snapshot);

        let level = snapshot.read_by_all().min(self.allowed_level(&snapshot));
        let active = self.leader.raft.view().state.format();
        if level <= active {
            return;
        }
        reached("finalized-upgrade", active >= FormatLevel::LAST_IMMEDIATE);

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

    /// The highest level that ends no rollback, unless the upgrade is to be finalized.
    fn allowed_level(&self, snapshot: &ClusterSnapshot) -> FormatLevel {
        // A server that is down may be about to return with the previous release.
        let is_delay_over = self.leader.state.finalize_delay_left() == Some(Duration::ZERO);
        let is_due = is_delay_over && snapshot.are_all_alive();

        let has_met_older = &self.leader.state.has_met_older_release;
        let formats = &mut self.monitor().formats;
        let announced = snapshot
            .servers
            .values()
            .filter_map(|it| Some(it.pooled.as_ref()?.format));
        formats.lowest_met = announced.chain(formats.lowest_met).min();

        let is_requested = formats
            .finalize_until
            .is_some_and(|deadline| R::now() < deadline);
        if is_requested || is_due {
            return announced_format();
        }

        // A new cluster starts as its oldest release would. Of one that is gone, only the fact may be known.
        let lowest = formats.lowest_met.unwrap_or(announced_format());
        let is_oldest_known = lowest < announced_format() || !has_met_older.load(Ordering::Relaxed);
        if formats.is_new_cluster && is_oldest_known {
            lowest.max(FormatLevel::LAST_IMMEDIATE)
        } else {
            FormatLevel::LAST_IMMEDIATE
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
