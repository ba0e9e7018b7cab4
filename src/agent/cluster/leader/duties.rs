//! The leader loop: drives `Liveness`, runs autopilot, and reaps tombstones.

use super::formats::FormatDuty;
use super::term::{LeaderTerm, LeaderTerms};
use super::{LeaderDuties, LeaderState};
use crate::cluster::coordinates::GATHER;
use crate::gossip::{EventReader, PoolNotice};
use futures_util::{FutureExt, StreamExt, stream};
use muster_api::metrics::Metric;
use muster_api::operator::{AutopilotState, ServersHealth};
use muster_gossip::MemberEvent;
use muster_join::server_tags::history_of;
use muster_leader::autopilot::{
    Autopilot, AutopilotReport, ClusterSnapshot, ConfigurationStep, FailedVotes, LOOK_INTERVAL,
    PooledServer, RaftMember,
};
use muster_leader::liveness::{Liveness, LivenessInput};
use muster_model::simulation::if_planted;
use muster_model::{FormatLevel, Instant, Kinship, Machine, NodeName, Timestamp, VoterSets};
use muster_raft::{ChangeError, Server};
use muster_runtime::Runtime;
use muster_state::autopilot::AutopilotSettings;
use muster_state::{Command, Condition, KvCommand, RestoreCommand, State};
use std::collections::BTreeMap;
use std::sync::MutexGuard;
use std::time::Duration;

/// Configuration changes per autopilot run. Further ones wait for the next run.
const STEPS: usize = 64;
/// Slices of deleted keys freed per run, one at a time so that client writes can interleave.
const SLICES: usize = 64;
/// The leader's own proposals in flight, and the members reconciled per batch. They share fsyncs and round trips, but
/// leave room for client writes.
const TOGETHER: usize = 64;

/// The results of the last autopilot run, for the operator endpoints.
#[derive(Debug, Default)]
pub(super) struct AutopilotMonitor {
    autopilot: Autopilot,
    seen: Option<(Instant, ClusterSnapshot)>,
    pub(super) formats: FormatDuty,
}

/// The leader loop's state during one term.
pub(super) struct TermDuties<'a, R: Runtime> {
    pub(super) leader: &'a LeaderDuties<R>,
    liveness: Liveness,
}

impl<R: Runtime> LeaderDuties<R> {
    /// Runs the leader loop whenever this server is the leader.
    pub async fn keep_cluster_in_order(&self) {
        let mut terms = LeaderTerms::of(&self.raft);
        while let Some(mut term) = terms.next().await {
            // Test fixtures for Consul wait for these words.
            tracing::info!(
                term = term.number,
                "agent.server: cluster leadership acquired"
            );
            let mut duties = TermDuties {
                leader: self,
                liveness: self.new_liveness(),
            };
            let began = R::now();
            if term.is_proven().await {
                self.state.meters.barrier.since::<R>(began);
                duties.serve(&mut term).await;
            }
            *self.state.autopilot.lock().expect("no panic while held") =
                AutopilotMonitor::default();
            self.report_blocked_gossip(&[]);
            tracing::info!(term = term.number, "agent.server: cluster leadership lost");
        }
    }

    /// Proposes in order, [`TOGETHER`] at a time.
    pub(super) async fn propose_all(
        &self,
        commands: impl IntoIterator<Item = Command>,
    ) -> ProposalProgress {
        let mut outcomes = stream::iter(commands)
            .map(|command| self.raft.propose(command))
            .buffered(TOGETHER);
        let mut proposed = ProposalProgress::All;
        while let Some(outcome) = outcomes.next().await {
            match outcome {
                // A retry would be refused too, so wait for the next full reconcile.
                Ok((index, reply)) => {
                    let _ = reply
                        .settled()
                        .inspect_err(|why| tracing::warn!(index, %why, "the state machine rejected a command of the leader"));
                }
                Err(e) => {
                    tracing::debug!(error = %e, "a command of the leader was not committed; retrying later");
                    proposed = ProposalProgress::Partly;
                }
            }
        }
        proposed
    }

    fn autopilot(&self) -> Autopilot {
        if_planted!("votes-of-the-replaced" => return Autopilot::new(FailedVotes::Stay));
        Autopilot::new(FailedVotes::GoAtOnce)
    }
}

impl LeaderState {
    /// The report of the last autopilot run.
    fn autopilot_report(&self) -> Option<AutopilotReport> {
        let monitor = self.autopilot.lock().expect("no panic while held");
        let (at, snapshot) = monitor.seen.as_ref()?;
        Some(monitor.autopilot.report(*at, snapshot))
    }

    /// Timings of the leader's duties, and autopilot's health gauges while this server is the leader.
    pub fn metrics(&self, now: Instant) -> Vec<Metric> {
        let mut metrics = vec![
            self.meters.barrier.metric("leader.barrier", now),
            self.meters.reconcile.metric("leader.reconcile", now),
            self.meters
                .reconcile_members
                .metric("leader.reconcileMember", now),
            self.meters
                .last_contact
                .metric("raft.leader.lastContact", now),
        ];
        if let Some(health) = self
            .autopilot_report()
            .map(|report| report.to_health(Timestamp::default()))
        {
            metrics.push(Metric::gauge(
                "autopilot.healthy",
                f64::from(health.healthy),
            ));
            metrics.push(Metric::gauge(
                "autopilot.failure_tolerance",
                f64::from(health.failure_tolerance),
            ));
        }
        metrics
    }

    /// `/v1/operator/autopilot/health`. Unhealthy until the first run.
    pub fn servers_health<R: Runtime>(&self) -> ServersHealth {
        let unknown = ServersHealth {
            healthy: false,
            failure_tolerance: 0,
            servers: Vec::new(),
        };
        self.autopilot_report()
            .map_or(unknown, |report| report.to_health(R::wall()))
    }

    /// `/v1/operator/autopilot/state`. `None` until the first run.
    pub fn autopilot_state<R: Runtime>(&self) -> Option<AutopilotState> {
        self.autopilot_report()
            .map(|report| report.to_state(R::wall()))
    }
}

impl<R: Runtime> TermDuties<'_, R> {
    /// Runs until the term ends.
    async fn serve(&mut self, term: &mut LeaderTerm<'_, R>) {
        let mut events = self.leader.lan.events();
        let autopilot = self.leader.autopilot();
        let formats = FormatDuty::new(&self.leader.raft.view().state);
        *self.monitor() = AutopilotMonitor {
            autopilot,
            formats,
            seen: None,
        };

        // Before the first reconcile: see `formats::is_unused`.
        self.raise_format_first(term).await;
        if term.is_over() {
            return;
        }
        // Before any server is added, so that one with the log of another cluster is told apart.
        self.name_cluster().await;

        let leader = self.leader;
        let mut next_autopilot = R::now();
        let mut next_gathering = R::now() + GATHER;

        loop {
            self.keep_settings().await;
            leader
                .drive_liveness(
                    &mut self.liveness,
                    LivenessInput::Observed(leader.cluster_facts()),
                )
                .await;

            if R::now() >= next_autopilot {
                self.measure_contact();
                self.run_autopilot().await;
                self.raise_format().await;
                self.name_cluster().await;
                self.sweep().await;
                next_autopilot = R::now() + LOOK_INTERVAL;
            }
            if R::now() >= next_gathering {
                // Agents resend the coordinates that are lost here.
                let _ = leader.propose_all(leader.state.coordinates.batches()).await;
                next_gathering = R::now() + GATHER;
            }

            let due = next_autopilot.min(next_gathering);
            let due = self
                .liveness
                .poll_timeout()
                .map_or(due, |deadline| deadline.at.min(due));
            tokio::select! {
                biased;
                () = term.news() => if term.is_over() { return },
                batch = next_batch(&mut events) => {
                    let input = match batch {
                        Some(EventBatch::Of(members)) => LivenessInput::Events(members, leader.cluster_facts()),
                        Some(EventBatch::Missed) => LivenessInput::EventsMissed,
                        None => return,
                    };
                    next_autopilot = R::now();
                    leader.drive_liveness(&mut self.liveness, input).await;
                }
                () = R::sleep_until(due) => {}
            }
        }
    }

    pub(super) fn monitor(&self) -> MutexGuard<'_, AutopilotMonitor> {
        self.leader
            .state
            .autopilot
            .lock()
            .expect("no panic while held")
    }

    fn measure_contact(&self) {
        for age in self
            .leader
            .raft
            .peers()
            .values()
            .filter_map(|peer| peer.last_contact)
        {
            self.leader.state.meters.last_contact.record(age, R::now());
        }
    }

    /// Commits the configured autopilot settings, once per cluster. After that the replicated ones apply.
    async fn keep_settings(&self) {
        if self.leader.raft.view().state.autopilot().row().is_none() {
            let settings = self.configured();
            // On failure the configured settings stay in effect until the next attempt.
            let _ = self
                .leader
                .propose_all([Command::Autopilot {
                    settings,
                    condition: Condition::Absent,
                }])
                .await;
        }
    }

    /// Commits the cluster ID, which distinguishes this cluster from others with its datacenter name.
    async fn name_cluster(&self) {
        let lacks_id =
            |state: &State| state.cluster().is_none() && state.format() >= FormatLevel::FEDERATION;
        if lacks_id(&self.leader.raft.view().state) {
            let _ = self
                .leader
                .propose_all([Command::NameCluster(R::random())])
                .await;
        }
    }

    fn configured(&self) -> AutopilotSettings {
        let tuning = &self.leader.config.autopilot;
        AutopilotSettings {
            cleanup_dead_servers: tuning.cleanup_dead_servers,
            last_contact_threshold: tuning.last_contact_threshold,
            max_trailing_logs: tuning.max_trailing_logs,
            min_quorum: tuning.min_quorum,
            server_stabilization_time: tuning.server_stabilization_time,
            ..AutopilotSettings::default()
        }
    }

    /// Runs autopilot and applies its steps in order.
    async fn run_autopilot(&self) {
        for _ in 0..STEPS {
            let view = self.leader.raft.view();
            let settings = view
                .state
                .autopilot()
                .row()
                .map_or_else(|| self.configured(), |row| row.settings.clone());
            let snapshot = self.snapshot();
            let step = {
                let mut monitor = self.monitor();
                let now = R::now();
                let step = monitor.autopilot.look(now, &snapshot, &settings);
                monitor.seen = Some((now, snapshot));
                step
            };
            let Some(step) = step else { return };
            tracing::info!(?step, "autopilot");
            match self.take(&step).await {
                Ok(()) => {}
                // Usually an operator's change. The next run retries.
                Err(e @ ChangeError::InProgress { .. }) => {
                    return tracing::debug!(?step, error = %e, "autopilot: another configuration change is in progress");
                }
                Err(e) => {
                    return tracing::warn!(?step, error = %e, "autopilot: configuration change failed");
                }
            }
        }
    }

    async fn take(&self, step: &ConfigurationStep) -> Result<(), ChangeError> {
        let done = match step {
            ConfigurationStep::Finish => self.leader.raft.finish_change().await,
            ConfigurationStep::Add { id, name, addr }
            | ConfigurationStep::Correct { id, name, addr } => {
                self.leader
                    .raft
                    .add_server(
                        *id,
                        Server {
                            name: name.clone(),
                            addr: *addr,
                        },
                    )
                    .await
            }
            ConfigurationStep::Promote { id } => self.leader.raft.promote(*id).await,
            ConfigurationStep::Replace { gone, id } => {
                self.leader.raft.replace_voter(*gone, *id).await
            }
            ConfigurationStep::Demote { id } => self.leader.raft.demote(*id).await,
            ConfigurationStep::Remove { id, .. } => self.leader.raft.remove_server(*id).await,
        };
        done.map(drop)
    }

    pub(super) fn snapshot(&self) -> ClusterSnapshot {
        let stats = self.leader.raft.stats();
        let datacenter = &self.leader.config.datacenter;
        let (members, identity) = (
            self.leader.lan.member_list(),
            self.leader.raft.view().state.identity().clone(),
        );
        let history = self.leader.raft.history();
        let pooled = members
            .servers()
            .iter()
            .filter(|member| history_of(member).kinship_to(&history) != Kinship::Rival)
            .filter(|member| !identity.is_revoked(member.name()))
            .filter_map(|member| PooledServer::of(member, datacenter))
            .collect();
        let raft_members = stats.configuration.servers.iter().map(|(id, configured)| {
            let ours = *id == self.leader.node_id;
            let progress = stats.peers.get(id);
            RaftMember {
                id: *id,
                name: configured.server.name.clone(),
                addr: configured.server.addr,
                suffrage: configured.suffrage,
                contact: if ours {
                    Some(Duration::ZERO)
                } else {
                    progress.and_then(|peer| peer.last_contact)
                },
                matched: if ours {
                    Some(stats.last_log_index)
                } else {
                    // Without a match index it is unhealthy.
                    progress
                        .filter(|peer| !peer.is_impaired)
                        .and_then(|peer| peer.matched)
                },
            }
        });
        let mut voter_sets = stats.configuration.voter_sets.clone();
        if_planted!("half-made-change" => voter_sets = VoterSets::uniform(voter_sets.everyone()));
        let snapshot = ClusterSnapshot::join(
            self.leader.node_id,
            (stats.last_log_index, stats.last_log_term),
            pooled,
            raft_members.collect(),
            voter_sets,
        );
        ClusterSnapshot {
            format: self.format(),
            ..snapshot
        }
    }

    /// Reaps expired tombstones and an abandoned restore.
    async fn sweep(&self) {
        for _ in 0..SLICES {
            let is_due = self.leader.raft.view().state.reaping_is_due(R::wall());
            // On failure it is still due in the next run.
            if !is_due
                || self
                    .leader
                    .propose_all([Command::Kv(KvCommand::ReapTombstones)])
                    .await
                    == ProposalProgress::Partly
            {
                break;
            }
        }
        if let Some(restore) = self.leader.raft.view().state.abandoned_restore(R::wall()) {
            let _ = self
                .leader
                .propose_all([Command::Restore(RestoreCommand::Forget { restore })])
                .await;
        }
    }
}

/// Whether the leader's proposals went through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProposalProgress {
    All,
    Partly,
}

/// A batch of gossip events.
#[derive(Debug, PartialEq)]
enum EventBatch {
    /// The newest event of each member.
    Of(BTreeMap<NodeName, MemberEvent>),
    /// Events were dropped, so a full reconcile is needed.
    Missed,
}

/// Waits for an event and returns all that are queued. `None` once the pool has stopped. Cancel safe.
async fn next_batch(events: &mut EventReader) -> Option<EventBatch> {
    let mut members = BTreeMap::new();
    let mut notice = Some(events.next().await?);
    while let Some(current) = notice {
        match current {
            PoolNotice::Reconcile => return Some(EventBatch::Missed),
            PoolNotice::Event(event) => drop(members.insert(event.member.name().clone(), event)),
        }
        notice = if members.len() < TOGETHER {
            events.next().now_or_never().flatten()
        } else {
            None
        };
    }
    Some(EventBatch::Of(members))
}
