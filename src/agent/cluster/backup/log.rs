//! Writes the feed's entries to log files.

use super::archives::PendingArchive;
use super::directory::BackupDirectory;
use super::{BackupTask, ContinuousBackup};
use crate::cluster::requests::CallOrigin;
use crate::wire;
use bytes::Bytes;
use muster_model::simulation::if_planted;
use muster_model::{Instant, Timestamp};
use muster_query::{Query, ReadOptions};
use muster_raft::{BackupProof, BackupTime, LogStretch};
use muster_runtime::{Runtime, sleep, timeout};
use muster_state::backup::{BackupFile, append_leader_time};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A full feed wakes the task with every entry.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// For the proof that this server is up to date. Without it, the log is written all the same.
const PROOF_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct PendingLog {
    file: BackupFile,
    records: Arc<Vec<u8>>,
    /// When it had all that was committed, if that is proven.
    current_at: Option<Instant>,
    /// A scheduled archive. It follows the log that leads to it, or the directory would show a gap meanwhile.
    archive: Option<PendingArchive>,
}

/// What a server is known to have applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CaughtUpTo {
    /// Every committed entry.
    ReadIndex,
    /// The last entry that changed the state.
    LastChange,
}

impl<R: Runtime> ContinuousBackup<R> {
    pub(super) async fn keep_log(&self) {
        loop {
            let began = R::boot_time();
            let proof = self.prove_current().await;
            let written = self.write_log(proof.map(|it| (it, began))).await;
            let has_failed = written.is_err();
            self.report(BackupTask::Log, written);

            self.wake_archives.notify_one();
            self.wake_shipping.notify_one();
            if has_failed {
                sleep::<R>(RETRY_DELAY).await;
            }
            let _ = timeout::<R, _>(self.settings.log_interval, self.feed.urgent()).await;
        }
    }

    /// A recent time by which this server has applied all that was committed, unless it is cut off.
    async fn prove_current(&self) -> Option<BackupProof> {
        let limit = PROOF_TIMEOUT + self.router.config().raft.max_round_trip() * 3;

        let proof = async {
            if self.raft.leadership().leader.is_none() {
                self.catch_up().await?;
            }

            let commands = self.feed.commands();
            let mut at = self.leader_time(limit).await?;

            // Commands may follow the last change. Next to a confirmed time, theirs would look like a clock step.
            if self.catch_up().await? == CaughtUpTo::LastChange {
                if_planted!("backup-at-last-change" => return Some(BackupProof { at, commands }));
                at.is_leaders = false;
            }
            Some(BackupProof { at, commands })
        };
        timeout::<R, _>(limit, proof).await.ok().flatten()
    }

    /// Waits for a leader, and until this server has applied all that it has committed.
    async fn catch_up(&self) -> Option<CaughtUpTo> {
        if self.reach_read_index().await {
            return Some(CaughtUpTo::ReadIndex);
        }

        // This waits for a leader, who may grant a read index then. An older one, or one with other ACLs, never does.
        self.reach_last_change().await?;
        if self.reach_read_index().await {
            return Some(CaughtUpTo::ReadIndex);
        }
        Some(CaughtUpTo::LastChange)
    }

    async fn reach_read_index(&self) -> bool {
        if_planted!("backup-at-last-change" => return false);

        match Box::pin(self.router.reads().read_index(&self.raft)).await {
            Some(index) => self.raft.applied(index).await.is_ok(),
            None => false,
        }
    }

    async fn reach_last_change(&self) -> Option<()> {
        let options = ReadOptions::default();
        let read = Box::pin(
            self.router
                .read(&Query::LastChange, &options, CallOrigin::Agent),
        );
        let index = read.await.ok()?.answer.marks.index;
        self.raft.caught_up(index).await.ok().map(drop)
    }

    async fn leader_time(&self, limit: Duration) -> Option<BackupTime> {
        let leadership = self.raft.leadership();
        if leadership.is_us() {
            return Some(BackupTime {
                time: R::wall(),
                is_leaders: true,
            });
        }

        let leader = leadership.leader?.addr;
        let pool = self.router.rpc_pool();
        let reply = pool
            .call(leader, wire::LEADER_CLOCK, Bytes::new(), limit)
            .await
            .ok()?;
        Some(BackupTime {
            time: Timestamp::from_unix_nanos(u64::from_le_bytes(reply[..].try_into().ok()?)),
            is_leaders: true,
        })
    }

    /// Writes all entries so far. What cannot be written is kept for the next call, and meanwhile the feed fills up.
    ///
    /// `proof` comes with the instant at which it began.
    pub(super) async fn write_log(&self, proof: Option<(BackupProof, Instant)>) -> io::Result<()> {
        let mut backlog = self.backlog.lock().await;
        let directory = BackupDirectory::<R>::open(&self.settings).await?;
        self.survey(&directory).await?;

        let mut has_taken = false;
        loop {
            if backlog.is_empty() && !has_taken {
                backlog.extend(self.take_logs(proof));
                has_taken = true;
            }
            let Some(log) = backlog.front_mut() else {
                break;
            };

            if self
                .planner()
                .needs_log(&log.file, log.current_at.is_some())
            {
                let written = directory.write_log(log.file, log.records.clone()).await;
                if_planted!("dropped-backup-log" => if written.is_err() {
                    backlog.pop_front();
                    return written;
                });
                written?;
            }
            if let Some(at) = log.current_at {
                self.planner().wrote_log(log.file, at);
            }
            if let Some(archive) = log.archive.take() {
                self.queue_archive(archive);
            }
            backlog.pop_front();
        }

        self.survey(&directory).await
    }

    fn take_logs(&self, proof: Option<(BackupProof, Instant)>) -> Vec<PendingLog> {
        // The feed has an entry before the view has, so the last log reaches this view.
        let view = self.raft.view();
        let stretches = self.feed.take(proof.map(|(proof, _)| proof));
        let term = stretches.last().map_or(0, |last| last.term);
        let mut logs = Vec::from_iter(stretches.into_iter().map(|it| self.split(it)));

        let (Some(last), Some((_, began))) = (logs.last_mut(), proof) else {
            return logs;
        };
        last.current_at = Some(began);

        let is_due = self.planner().is_archive_due(R::boot_time()) && !self.has_pending_archive();
        if is_due && (last.file.after..=last.file.through).contains(&view.index) {
            last.archive = Some(PendingArchive {
                file: BackupFile::archive(last.file.chain, view.index, last.file.time),
                term,
                state: view.state.clone(),
                is_needed: true,
            });
        }
        logs
    }

    /// Hands the stretch's first state to the task that writes archives.
    fn split(&self, mut stretch: LogStretch) -> PendingLog {
        let chain = self.chain(stretch.epoch());
        let until = stretch
            .until
            .expect("the feed keeps a stretch without times");

        if let Some(start) = stretch.start {
            self.queue_archive(PendingArchive {
                file: BackupFile::archive(chain, stretch.after, start.time.unwrap_or(until.time)),
                term: stretch.term,
                state: start.state,
                is_needed: start.is_replacement,
            });
        }
        if until.is_leaders {
            append_leader_time(&mut stretch.records, until.time);
        }

        PendingLog {
            file: BackupFile::log(chain, stretch.after, stretch.through, until.time),
            records: Arc::new(stretch.records),
            current_at: None,
            archive: None,
        }
    }
}
