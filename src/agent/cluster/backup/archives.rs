//! Writes the archives that the log continues, and removes what has expired.

use super::directory::BackupDirectory;
use super::{BackupTask, ContinuousBackup};
use muster_raft::peers_file::epoch_of;
use muster_runtime::{Runtime, sleep};
use muster_state::State;
use muster_state::backup::{BackupFile, BackupRetention, ChainName, expired_files};
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::MutexGuard;
use std::time::Duration;

/// Each keeps a whole state in memory.
const MAX_PENDING: usize = 2;
/// An archive is due when the log after the last one has this fraction of `backup.retain_bytes`. Otherwise the newest
/// chain, which is always kept, could outgrow the limit.
const LOG_BYTES_DIVISOR: u64 = 4;

pub(super) struct PendingArchive {
    pub file: BackupFile,
    pub term: u64,
    pub state: State,
    /// Whether it is written even if the files lead to its index already.
    pub is_needed: bool,
}

impl<R: Runtime> ContinuousBackup<R> {
    pub(super) fn queue_archive(&self, archive: PendingArchive) {
        let mut pending = self.pending();
        if pending.len() == MAX_PENDING {
            pending.pop_front();
        }
        pending.push_back(archive);
    }

    fn pending(&self) -> MutexGuard<'_, VecDeque<PendingArchive>> {
        self.pending_archives.lock().expect("no panic while held")
    }

    pub(super) async fn keep_archives(&self) {
        let mut is_first = true;

        loop {
            self.wake_archives.notified().await;

            let written = self.write_archives(std::mem::take(&mut is_first)).await;
            let has_failed = written.is_err();
            self.report(BackupTask::Archive, written);

            self.wake_shipping.notify_one();
            if has_failed {
                sleep::<R>(self.settings.log_interval).await;
            }
        }
    }

    async fn write_archives(&self, is_first: bool) -> io::Result<()> {
        let directory = self.open_directory().await?;
        if is_first {
            // The log's task must not be in the middle of a file.
            let _no_log_is_written = self.backlog.lock().await;
            let mut left_over = directory.list().await?.unfinished;
            left_over.retain(|file| self.is_own(file));
            directory.remove_unfinished(left_over).await?;
        }

        while let Some(archive) = self.next_archive(&directory).await? {
            let PendingArchive {
                file, term, state, ..
            } = archive;
            let written = directory.write_archive(file, term, state).await;
            if written.is_ok() {
                self.progress().log_bytes = 0;
                tracing::debug!(%file, "backup: wrote an archive");
            }

            // Also after a failure, which may be a disk full of expired files.
            let verified = written.is_ok().then_some(file);
            let removed = self.remove_expired(&directory, file.chain, verified).await;
            self.survey(&directory).await?;
            written.and(removed)?;

            if self.pending().is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// The state that a gap or a restore has made necessary, or else the current one if an archive is due.
    async fn next_archive(
        &self,
        directory: &BackupDirectory<R>,
    ) -> io::Result<Option<PendingArchive>> {
        let files = self.survey(directory).await?.finished;
        if self.raft.is_quarantined() {
            // The repair brings a state of its own.
            self.pending().clear();
            return Ok(None);
        }
        let is_covered = |file: &BackupFile| {
            self.progress()
                .windows
                .iter()
                .any(|window| window.epoch == file.chain.epoch && window.last_index >= file.through)
        };

        loop {
            let next = self.pending().pop_front();
            match next {
                Some(archive) if archive.is_needed || !is_covered(&archive.file) => {
                    return Ok(Some(archive));
                }
                Some(_) => {}
                None => break,
            }
        }

        let chain = self.chain(epoch_of(self.feed.term()));
        let own = || files.iter().filter(|file| file.chain == chain);
        let is_recent = own()
            .filter(|it| it.is_archive())
            .max()
            .is_some_and(|newest| {
                // A time in the future came from a wrong clock.
                R::wall()
                    .since(newest.time)
                    .max(newest.time.since(R::wall()))
                    < self.settings.interval
            });
        let is_log_long =
            self.progress().log_bytes > self.settings.retain_bytes / LOG_BYTES_DIVISOR;
        if is_recent && !is_log_long && own().all(is_covered) {
            return Ok(None);
        }

        // With the proof, the view is also of the feed's epoch.
        if self.prove_current().await.is_none() {
            return Ok(None);
        }
        let view = self.raft.view();
        let term = self.feed.term();
        let time = R::wall().max(view.state.last_stamp());

        Ok(Some(PendingArchive {
            file: BackupFile::archive(self.chain(epoch_of(term)), view.index, time),
            term,
            state: view.state.clone(),
            is_needed: true,
        }))
    }

    /// Applies the retention, but only while the newest archive of `chain` is intact.
    async fn remove_expired(
        &self,
        directory: &BackupDirectory<R>,
        chain: ChainName,
        verified: Option<BackupFile>,
    ) -> io::Result<()> {
        let listing = directory.list().await?;
        let mut files = listing.finished;
        files.retain(|file| file.cluster() == chain.cluster);

        let is_usable = |it: &&BackupFile| {
            it.chain == chain && it.is_archive() && files.contains(&it.context())
        };
        let Some(newest) = files.iter().filter(is_usable).max().copied() else {
            return Ok(());
        };
        if chain.epoch != epoch_of(self.feed.term()) {
            return Ok(());
        }

        let retention = BackupRetention {
            age: self.settings.retain,
            bytes: self.settings.retain_bytes,
        };
        let sizes = directory.sizes(files).await?;
        let mut expired = expired_files(&sizes, chain, retention, R::wall());

        // After a long downtime the last files are old before they could be shipped. Only the byte limit takes those.
        let unshipped = BTreeSet::from_iter(listing.unshipped);
        let will_ship = |file| unshipped.contains(file) && self.is_own(file);
        if self.settings.ship_command.is_some() && expired.iter().any(will_ship) {
            let by_bytes = BackupRetention {
                age: Duration::MAX,
                ..retention
            };
            expired = expired_files(&sizes, chain, by_bytes, R::wall());
        }

        if !expired.is_empty() && verified != Some(newest) {
            directory.verify(newest).await?;
        }

        let files = expired.iter().filter(|it| unshipped.contains(*it)).count();
        if files > 0 {
            tracing::error!(
                files,
                "backup: removing expired files that were never shipped"
            );
        }
        directory.remove(expired).await
    }
}
