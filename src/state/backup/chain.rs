//! What a set of files can recover, by their names.

use super::time_search::MAX_DISORDER;
use super::{BackupFile, BackupFileKind};
use muster_model::{Index, Timestamp};
use std::collections::BTreeSet;

/// A span without a gap: every index and time in it can be recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveryWindow {
    /// The cluster's ID.
    pub cluster: u64,
    /// It rises with every recovery by `peers.json`, after which indexes are used again.
    pub epoch: u64,
    /// The index of its first archive.
    pub first_index: Index,
    /// The index at which its log ends.
    pub last_index: Index,
    /// The time of its first archive.
    pub first_time: Timestamp,
    /// The time at which its log ends.
    pub last_time: Timestamp,
}

impl RecoveryWindow {
    /// Whether time passed between `earlier` and this window. A restore starts a new window without that.
    pub fn has_gap_after(&self, earlier: &RecoveryWindow) -> bool {
        is_gap(
            (earlier.last_index, earlier.last_time),
            (self.first_index, self.first_time),
        )
    }
}

/// Whether anything is missing between two points. If a clock was ahead at the first, only the indexes tell.
pub(super) fn is_gap(from: (Index, Timestamp), to: (Index, Timestamp)) -> bool {
    to.1 > from.1 || from.1.since(to.1) > MAX_DISORDER && to.0 > from.0 + 1
}

/// The windows of `files`, ordered by cluster, epoch and index.
pub fn recovery_windows(files: &[BackupFile]) -> Vec<RecoveryWindow> {
    let present = BTreeSet::from_iter(files);
    let mut ordered = files.to_vec();
    ordered.sort_by_key(|it| (it.chain.cluster, it.chain.epoch, it.after, it.kind, it.time));

    let mut windows: Vec<RecoveryWindow> = Vec::new();
    // The furthest of the logs that no window has reached. An archive may still lie within it.
    let mut unreached: Option<BackupFile> = None;

    for file in ordered {
        let history = (file.chain.cluster, file.chain.epoch);
        unreached = unreached.filter(|log| {
            (log.chain.cluster, log.chain.epoch) == history && log.through >= file.after
        });
        let open = windows
            .last_mut()
            .filter(|it| (it.cluster, it.epoch) == history && it.last_index >= file.after);

        match (file.kind, open) {
            (BackupFileKind::Context, _) => {}
            (BackupFileKind::Archive | BackupFileKind::Log, Some(window)) => {
                let end = (window.last_index, window.last_time).max((file.through, file.time));
                (window.last_index, window.last_time) = end;
            }
            (BackupFileKind::Log, None) => {
                if unreached.is_none_or(|log| (log.through, log.time) < (file.through, file.time)) {
                    unreached = Some(file);
                }
            }
            (BackupFileKind::Archive, None) if !present.contains(&file.context()) => {}
            (BackupFileKind::Archive, None) => {
                let end = unreached.unwrap_or(file);
                windows.push(RecoveryWindow {
                    cluster: history.0,
                    epoch: history.1,
                    first_index: file.through,
                    last_index: end.through,
                    first_time: file.time,
                    last_time: end.place().max(file.place()).2,
                });
            }
        }
    }
    windows
}
