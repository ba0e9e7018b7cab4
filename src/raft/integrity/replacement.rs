//! Has a running server keep its files when a recovery replaces them (`replaced_files`).

use super::outline::LogPoint;
use crate::handle::Raft;
use crate::peers_file::epoch_of;
use crate::replaced_files::{self, ReplacedLog};
use crate::types::{LogId, Vote};
use muster_model::IncidentKind;
use muster_runtime::{Runtime, is_no_room};
use std::io;

impl<R: Runtime> Raft<R> {
    /// This server's last entry, if a snapshot from `leader` that ends at `offered` would discard it for a recovery.
    pub(crate) fn log_replaced_by(
        &self,
        leader: &Vote<R>,
        offered: Option<LogId<R>>,
    ) -> Option<LogPoint> {
        let last = self.0.replica.position().last?;
        let is_recovery = epoch_of(leader.leader_id.term) > epoch_of(last.term);
        let is_newer = offered.map(LogPoint::of::<R>) > Some(last);

        (is_recovery && is_newer).then_some(last)
    }

    /// Makes sure that the present files, whose log ends at `last`, will be renamed instead of deleted.
    pub(crate) async fn keep_files(self, last: LogPoint) -> io::Result<()> {
        let integrity = &self.0.integrity;
        let _files = integrity.files.lock().await;
        let mut logs = integrity.replaced.lock().await;

        let is_listed = |log: &ReplacedLog| log.is_unfinished() && log.last() == last;
        if logs.iter().any(is_listed) {
            return Ok(());
        }

        // The truncation and the purge must not reach the segments that are kept.
        let last_segment = match &integrity.wal {
            Some(wal) => wal.close_segment().await?,
            None => 0,
        };
        *logs = replaced_files::keep(&integrity.disk, last, last_segment).await?;

        self.0.replica.changed.notify_one();
        Ok(())
    }

    /// Reports an error in receiving a recovery's snapshot, if the disk is too small for both that and the old files.
    pub(crate) fn note_replacement_error(&self, error: &io::Error, bytes: u64) {
        if is_no_room(error) {
            self.0.integrity.incidents.open(
                IncidentKind::ReplacementBlocked,
                format!("the leader's snapshot has {bytes} bytes"),
            );
        }
    }

    /// Renames the kept files that Raft no longer needs, and reports their directories. Returns whether all are there.
    pub(super) async fn finish_replacements(&self) -> io::Result<bool> {
        let integrity = &self.0.integrity;
        let mut logs = integrity.replaced.lock().await;

        let mut remaining = Vec::new();
        for mut log in logs.iter().cloned() {
            if log.is_unfinished() && self.0.replica.position().last > Some(log.last()) {
                integrity.incidents.close(IncidentKind::ReplacementBlocked);
                self.release_files(&log).await?;
                log.finish(&integrity.disk).await?;
            }
            if !log.is_deleted(&integrity.disk)? {
                remaining.push(log);
            }
        }
        if remaining != *logs {
            replaced_files::write_manifest(&integrity.disk, &remaining).await?;
            *logs = remaining;
        }

        let finished = logs.iter().filter(|log| !log.is_unfinished());
        let names: Vec<_> = finished
            .map(|log| format!("raft/{}", log.directory()))
            .collect();
        if names.is_empty() {
            integrity.incidents.close(IncidentKind::DataReplaced);
        } else {
            let detail = format!("{} in its data_dir", names.join(", "));
            integrity.incidents.open(IncidentKind::DataReplaced, detail);
        }
        Ok(names.len() == logs.len())
    }

    async fn release_files(&self, log: &ReplacedLog) -> io::Result<()> {
        let snapshots = &self.0.snapshots;
        if snapshots
            .current()
            .is_some_and(|(_, it)| !log.has(&it.name))
        {
            for name in log.snapshots() {
                snapshots.discard(name)?;
            }
        }

        if let Some(wal) = &self.0.integrity.wal
            && let Some(segment) = log.last_segment()
        {
            wal.retire_through(segment).await?;
        }
        Ok(())
    }
}
