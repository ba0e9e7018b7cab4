//! Writes the archives that the log continues, and does the planner's chores.

use super::directory::BackupDirectory;
use super::{BackupTask, ContinuousBackup};
use muster_backup::BackupChore;
use muster_runtime::{Runtime, sleep};
use muster_state::State;
use muster_state::backup::BackupFile;
use std::collections::VecDeque;
use std::io;
use std::sync::MutexGuard;

/// Each keeps a whole state in memory.
const MAX_PENDING: usize = 2;
/// A directory that does not show what was done to it must not keep a round busy.
const MAX_CHORES: usize = 16;

pub(super) struct PendingArchive {
    pub file: BackupFile,
    pub term: u64,
    pub state: State,
    /// Whether it is written even if the files lead to its index already.
    pub is_needed: bool,
}

#[derive(Default)]
pub(super) struct PendingArchives {
    waiting: VecDeque<PendingArchive>,
    is_writing: bool,
}

impl<R: Runtime> ContinuousBackup<R> {
    pub(super) fn queue_archive(&self, archive: PendingArchive) {
        let waiting = &mut self.pending().waiting;
        if waiting.len() == MAX_PENDING {
            waiting.pop_front();
        }
        waiting.push_back(archive);
    }

    pub(super) fn has_pending_archive(&self) -> bool {
        let pending = self.pending();
        pending.is_writing || !pending.waiting.is_empty()
    }

    fn pending(&self) -> MutexGuard<'_, PendingArchives> {
        self.pending_archives.lock().expect("no panic while held")
    }

    fn next_pending(&self) -> Option<PendingArchive> {
        let mut pending = self.pending();
        if self.raft.is_quarantined() {
            // The repair brings a state of its own.
            pending.waiting.clear();
        }

        let next = pending.waiting.pop_front();
        pending.is_writing = next.is_some();
        next
    }

    pub(super) async fn keep_archives(&self) {
        let mut is_first = true;

        loop {
            self.wake_archives.notified().await;

            let done = self.archive_round(std::mem::take(&mut is_first)).await;
            let has_failed = done.is_err();
            self.report(BackupTask::Archive, done);

            self.wake_shipping.notify_one();
            if has_failed {
                sleep::<R>(self.settings.log_interval).await;
            }
        }
    }

    async fn archive_round(&self, is_first: bool) -> io::Result<()> {
        let began = R::boot_time();
        let directory = BackupDirectory::open(&self.settings).await?;
        if is_first {
            // The log's task must not be in the middle of a file.
            let _no_log_is_written = self.backlog.lock().await;
            directory.remove_left_overs(self.present_chain()).await?;
        }

        let mut written = Ok(());
        while let Some(archive) = self.next_pending() {
            written = written.and(self.write_archive(&directory, archive).await);
        }

        // Also after a failure, which may be a disk full of expired files.
        for _ in 0..MAX_CHORES {
            let Some(chore) = self.planner().next_chore(began) else {
                break;
            };
            self.carry_out(&directory, chore).await?;
            self.survey(&directory).await?;
        }
        written
    }

    async fn write_archive(
        &self,
        directory: &BackupDirectory<R>,
        archive: PendingArchive,
    ) -> io::Result<()> {
        let PendingArchive {
            file,
            term,
            state,
            is_needed,
        } = archive;
        if !is_needed && !self.planner().needs_archive(&file) {
            return Ok(());
        }

        let bytes = directory.write_archive(file, term, state).await?;
        self.planner().wrote_archive(R::boot_time(), file, bytes);
        tracing::debug!(%file, "backup: wrote a snapshot file");
        self.survey(directory).await
    }

    async fn carry_out(
        &self,
        directory: &BackupDirectory<R>,
        chore: BackupChore,
    ) -> io::Result<()> {
        let chain = self.present_chain();

        match chore {
            BackupChore::Verify(files) => {
                for (file, damage) in directory.mark_damaged(files.clone()).await? {
                    tracing::warn!(%file, damage, "backup: a file is damaged; a new chain starts if it had any data");
                }
                self.planner().verified(R::boot_time(), &files);
                Ok(())
            }
            BackupChore::Remove {
                files,
                unshipped,
                mark,
            } => {
                if unshipped > 0 {
                    tracing::error!(
                        files = unshipped,
                        "backup: removing expired files that were never shipped"
                    );
                }
                directory.remove(files).await?;

                // Afterwards, because the disk may have been full.
                let Some(mark) = mark else { return Ok(()) };
                tracing::warn!(
                    "backup: backup.retain_bytes removes files that are younger than backup.retain"
                );
                directory.set_mark(mark.name(chain)).await
            }
            BackupChore::Reship(files, mark) => {
                directory.mark_unshipped(files).await?;
                directory.set_mark(mark.name(chain)).await
            }
            BackupChore::ClearMark(mark) => directory.clear_mark(mark.name(chain)).await,
        }
    }
}
