//! Raft's latency metrics.

use super::handle::Raft;
use super::leadership::{Leadership, RaftRole};
use muster_model::Instant;
use muster_model::metrics::{Meter, Metric};
use muster_runtime::Runtime;
use muster_state::timers::Timer;
use muster_state::{CatalogCommand, Command, KvCommand};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A [`Meter`] that several tasks write to.
#[derive(Debug, Default)]
pub struct SharedMeter(Mutex<Meter>, Mutex<Option<Instant>>);

impl SharedMeter {
    /// Records the time since `began`.
    pub fn since<R: Runtime>(&self, began: Instant) {
        let now = R::now();
        self.record(now.since(began), now);
    }

    /// Marks since when an operation has been running. One that hangs never becomes a sample.
    pub(super) fn set_running(&self, since: Option<Instant>) {
        *self.1.lock().unwrap_or_else(PoisonError::into_inner) = since;
    }

    /// Records a duration.
    pub fn record(&self, length: Duration, now: Instant) {
        self.meter().record(length, now);
    }

    /// The number of samples.
    pub fn count(&self) -> u64 {
        self.meter().count()
    }

    /// The summary of all samples, under this name.
    pub fn metric(&self, name: &str, now: Instant) -> Metric {
        Metric::sample(name, self.meter().totals(now))
    }

    fn meter(&self) -> MutexGuard<'_, Meter> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Commands for which Consul has a separate metric.
#[derive(Debug, Clone, Copy)]
pub(super) enum MeteredCommand {
    Kv,
    Txn,
    Session,
    SessionExpiry,
    Register,
    Deregister,
    PreparedQuery,
    ReapTombstones,
}

/// The metric names, in the order of the variants.
const COMMAND_METRICS: [&str; 8] = [
    "kvs.apply",
    "txn.apply",
    "session.apply",
    "session_ttl.invalidate",
    "catalog.register",
    "catalog.deregister",
    "prepared-query.apply",
    "leader.reapTombstones",
];

impl MeteredCommand {
    pub(super) fn of(command: &Command) -> Option<MeteredCommand> {
        Some(match command {
            Command::Kv(KvCommand::ReapTombstones) => MeteredCommand::ReapTombstones,
            Command::Kv(_) | Command::Fenced { .. } | Command::Sequence { .. } => {
                MeteredCommand::Kv
            }
            Command::Txn(_) => MeteredCommand::Txn,
            Command::Session(_) => MeteredCommand::Session,
            Command::Expire(ended)
                if ended
                    .iter()
                    .any(|one| matches!(one.timer, Timer::Session(_))) =>
            {
                MeteredCommand::SessionExpiry
            }
            Command::Catalog(command) | Command::Ordered { command, .. } => match command {
                CatalogCommand::Register { .. } => MeteredCommand::Register,
                _ => MeteredCommand::Deregister,
            },
            Command::Query(_) => MeteredCommand::PreparedQuery,
            _ => return None,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct RaftMeters {
    commits: SharedMeter,
    commands: [SharedMeter; COMMAND_METRICS.len()],
    pub(super) batches: SharedMeter,
    pub(super) snapshots: SharedMeter,
    pub(super) consistent_reads: SharedMeter,
    candidacies: AtomicU64,
    terms_led: AtomicU64,
    /// Each wait of the agent's own tasks holds a clone, so that it is not counted as a blocking query.
    pub(super) own_waits: std::sync::Arc<()>,
    /// The wall clock, in nanoseconds, when this server last became the leader.
    pub(super) elected_at: AtomicU64,
}

impl RaftMeters {
    pub(super) fn committed(&self, kind: Option<MeteredCommand>, began: Instant, now: Instant) {
        self.commits.record(now.since(began), now);
        if let Some(kind) = kind {
            self.commands[kind as usize].record(now.since(began), now);
        }
    }

    /// Counts each election once, even one that was won before the candidate role was observed.
    pub(super) fn role_changed(&self, before: Leadership, now: Leadership) {
        let stands = |seen: Leadership| matches!(seen.role, RaftRole::Candidate | RaftRole::Leader);
        let is_new_term = now.term != before.term;
        self.candidacies.fetch_add(
            u64::from(stands(now) && (is_new_term || !stands(before))),
            Ordering::Relaxed,
        );
        self.terms_led.fetch_add(
            u64::from(now.is_us() && (is_new_term || !before.is_us())),
            Ordering::Relaxed,
        );
    }
}

impl<R: Runtime> Raft<R> {
    /// For how long the log's current `fsync` has been running.
    pub fn pending_fsync(&self) -> Option<Duration> {
        self.0
            .space
            .syncs()?
            .1
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .map(|since| R::now().since(since))
    }

    /// This server's Raft metrics.
    pub fn metrics(&self) -> Vec<Metric> {
        let (meters, stats, now) = (&self.0.meters, self.stats(), R::now());
        let own_waits = std::sync::Arc::strong_count(&meters.own_waits) - 1;
        let mut metrics = vec![
            Metric::gauge("raft.applied_index", stats.applied_index as f64),
            Metric::gauge("raft.commit_index", stats.commit_index as f64),
            Metric::gauge("raft.last_index", stats.last_log_index as f64),
            Metric::gauge("raft.term", stats.term as f64),
            Metric::gauge("raft.peers", stats.configuration.voters() as f64),
            Metric::gauge("server.isLeader", f64::from(stats.role == RaftRole::Leader)),
            Metric::gauge(
                "rpc.queries_blocking",
                self.0.published.waiters().saturating_sub(own_waits) as f64,
            ),
            Metric::total("raft.apply", meters.commits.count()),
            Metric::total(
                "raft.state.candidate",
                meters.candidacies.load(Ordering::Relaxed),
            ),
            Metric::total(
                "raft.state.leader",
                meters.terms_led.load(Ordering::Relaxed),
            ),
            meters.commits.metric("raft.commitTime", now),
            meters.batches.metric("raft.fsm.apply", now),
            meters.snapshots.metric("raft.snapshot.persist", now),
            meters.consistent_reads.metric("rpc.consistentRead", now),
        ];
        metrics.extend(
            self.0
                .space
                .syncs()
                .map(|syncs| syncs.metric("raft.wal.sync", now)),
        );
        metrics.extend(
            meters
                .commands
                .iter()
                .zip(COMMAND_METRICS)
                .map(|(meter, name)| meter.metric(name, now)),
        );
        metrics.extend(stats.peers.iter().filter_map(|(id, progress)| {
            let lag = stats
                .last_log_index
                .saturating_sub(progress.matched.unwrap_or(0));
            let peer = stats.configuration.servers.get(id)?.server.name.as_str();
            Some(Metric::gauge("raft.replication.lag", lag as f64).labelled("peer", peer))
        }));
        metrics
    }
}

#[cfg(test)]
mod tests {
    use super::RaftMeters;
    use crate::Leadership;
    use crate::RaftRole::{Candidate, Follower, Leader};
    use std::sync::atomic::Ordering;

    #[test]
    fn an_election_counts_once_whichever_of_its_steps_were_seen() {
        let meters = RaftMeters::default();
        let seen = [
            (0, Follower),
            (1, Candidate),
            (2, Candidate),
            (2, Leader),
            (2, Leader),
            (3, Follower),
            (4, Leader),
        ];
        let seen = seen.map(|(term, role)| Leadership {
            term,
            role,
            leader: None,
        });
        seen.windows(2)
            .for_each(|pair| meters.role_changed(pair[0], pair[1]));
        assert_eq!(
            [&meters.candidacies, &meters.terms_led].map(|count| count.load(Ordering::Relaxed)),
            [3, 2]
        );
    }
}
