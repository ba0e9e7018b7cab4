//! Writes the feed's entries to log files.

use super::archives::PendingArchive;
use super::{BackupTask, ContinuousBackup};
use muster_model::Timestamp;
use muster_raft::LogStretch;
use muster_runtime::{Runtime, sleep, timeout};
use muster_state::backup::BackupFile;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A full feed wakes the task with every entry.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct PendingLog {
    file: BackupFile,
    records: Arc<Vec<u8>>,
}

impl<R: Runtime> ContinuousBackup<R> {
    pub(super) async fn keep_log(&self) {
        loop {
            let current_at = self.prove_current().await;
            let written = self.write_log(current_at).await;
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

    /// Writes all entries so far. What cannot be written is kept for the next call, and meanwhile the feed fills up.
    pub(super) async fn write_log(&self, current_at: Option<Timestamp>) -> io::Result<()> {
        let mut backlog = self.backlog.lock().await;
        let directory = self.open_directory().await?;
        let listing = self.survey(&directory).await?;

        let mut has_taken = false;
        loop {
            if backlog.is_empty() && !has_taken {
                let stretches = self.feed.take(current_at).into_iter();
                backlog.extend(stretches.map(|stretch| self.split(stretch)));
                has_taken = true;
            }
            let Some(PendingLog { file, records }) = backlog.front() else {
                break;
            };

            // A restart applies entries again. An idle cluster without a leader yields the same file again.
            let is_known = |it: &BackupFile| {
                it.chain == file.chain
                    && !it.is_archive()
                    && it.through >= file.through
                    && it.time >= file.time
            };
            let is_covered = self.progress().windows.iter().any(|window| {
                window.epoch == file.chain.epoch
                    && window.first_index <= file.after
                    && window.last_index >= file.through
            });
            if !is_covered || !listing.finished.iter().any(is_known) {
                let bytes = directory.write_log(*file, records.clone()).await?;
                self.progress().log_bytes += bytes;
            }
            backlog.pop_front();
        }

        self.survey(&directory).await.map(drop)
    }

    /// Hands the stretch's first state to the task that writes archives.
    fn split(&self, stretch: LogStretch) -> PendingLog {
        let chain = self.chain(stretch.epoch());
        let until = stretch
            .until
            .expect("the feed keeps a stretch without times");

        if let Some(start) = stretch.start {
            self.queue_archive(PendingArchive {
                file: BackupFile::archive(chain, stretch.after, start.time.unwrap_or(until)),
                term: stretch.term,
                state: start.state,
                is_needed: start.is_replacement,
            });
        }
        PendingLog {
            file: BackupFile::log(chain, stretch.after, stretch.through, until),
            records: Arc::new(stretch.records),
        }
    }
}
