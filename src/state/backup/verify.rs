//! Reads every file of a backup, replays its log, and compares the result with what the names promise.

use super::chain::is_gap;
use super::recover::BackupReplay;
use super::{BackupFile, BackupFileKind, RecoveryTarget, RecoveryWindow, recovery_windows};
use muster_model::{Index, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};

/// A span that cannot be recovered, although the backup has files of it or on both sides of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupHole {
    /// The epoch that the indexes belong to.
    pub epoch: u64,
    /// The index and the time at which it begins.
    pub from: (Index, Timestamp),
    /// The index and the time at which it ends.
    pub to: (Index, Timestamp),
}

/// What the files of one cluster are worth.
#[derive(Debug, Default)]
pub struct BackupVerdict {
    /// What was replayed.
    pub windows: Vec<RecoveryWindow>,
    /// The spans that cannot be recovered.
    pub holes: Vec<BackupHole>,
    /// The files that no recovery can use, each with the reason.
    pub unusable: BTreeMap<BackupFile, String>,
}

/// Verifies `files`, which must be of one cluster. `open` opens one of them by name.
pub fn verify<F: Read>(
    files: &[BackupFile],
    open: impl FnMut(&str) -> io::Result<F>,
) -> BackupVerdict {
    let mut replay = BackupReplay::new(RecoveryTarget::Latest, open);
    for file in files {
        match file.kind {
            BackupFileKind::Archive => drop(replay.load(*file)),
            BackupFileKind::Log => drop(replay.records(*file)),
            BackupFileKind::Context => {}
        }
    }

    let mut intact = files.to_vec();
    intact.retain(|file| !replay.damaged.contains_key(file));

    let mut verdict = BackupVerdict::default();
    for mut window in recovery_windows(&intact) {
        replay.select(&intact, window.epoch);

        let starts = |it: &&BackupFile| {
            it.is_archive() && (it.chain.epoch, it.through) == (window.epoch, window.first_index)
        };
        let Some(mut position) = intact.iter().filter(starts).find_map(|it| replay.load(*it))
        else {
            continue;
        };

        replay.advance(&mut position, window.last_index);
        if position.index < window.last_index {
            (window.last_index, window.last_time) = (position.index, position.time);
        }
        verdict.windows.push(window);
    }

    for epoch in BTreeSet::from_iter(files.iter().map(|file| file.chain.epoch)) {
        verdict.find_holes(files, epoch);
    }
    verdict.unusable = replay.damaged;
    verdict.name_stranded_logs(files);
    verdict
}

impl BackupVerdict {
    /// The backup begins at its first archive. Logs before that are left over from one that has expired.
    fn find_holes(&mut self, files: &[BackupFile], epoch: u64) {
        let of_epoch = files.iter().filter(|file| file.chain.epoch == epoch);
        let point = |file: &BackupFile| (file.through, file.time);

        let archives = of_epoch.clone().filter(|it| !it.is_log());
        let others = of_epoch.filter(|it| it.kind != BackupFileKind::Context);
        let Some(end) = others.clone().map(point).max() else {
            return;
        };
        let first_log = others.map(point).min().unwrap_or(end);
        let mut reached = archives.map(point).min().unwrap_or(first_log);

        let mut is_first = true;
        for window in self.windows.iter().filter(|it| it.epoch == epoch) {
            let to = (window.first_index, window.first_time);
            // A restore takes no time.
            let is_restore = !is_first && !is_gap(reached, to);
            if reached < to && !is_restore {
                self.holes.push(BackupHole {
                    epoch,
                    from: reached,
                    to,
                });
            }
            reached = (window.last_index, window.last_time);
            is_first = false;
        }

        if is_first || reached < end {
            self.holes.push(BackupHole {
                epoch,
                from: reached,
                to: end,
            });
        }
    }

    fn name_stranded_logs(&mut self, files: &[BackupFile]) {
        for log in files.iter().filter(|file| file.is_log()) {
            let reaches = |window: &RecoveryWindow| {
                window.epoch == log.chain.epoch
                    && window.first_index <= log.through
                    && log.after <= window.last_index
            };
            if !self.windows.iter().any(reaches) {
                let reason = "no intact snapshot file and logs lead to it".to_owned();
                self.unusable.entry(*log).or_insert(reason);
            }
        }
    }
}
