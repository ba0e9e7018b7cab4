//! What a set of files can recover, and which of them retention removes. Both follow from the names alone.

use super::{BackupFile, BackupFileKind, ChainName};
use muster_model::{Index, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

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
        self.first_time > earlier.last_time
    }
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
                window.last_index = window.last_index.max(file.through);
                window.last_time = window.last_time.max(file.time);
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
                    last_time: end.time.max(file.time),
                });
            }
        }
    }
    windows
}

/// How much of a backup is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupRetention {
    pub age: Duration,
    pub bytes: u64,
}

/// An archive with the logs up to the next one. It is removed as a whole.
struct BackupGeneration {
    files: Vec<BackupFile>,
    bytes: u64,
    /// When the next archive takes over, or else the time of its newest file.
    ends: Timestamp,
    is_newest: bool,
}

/// The files that retention removes, oldest first. `files` has each file's size.
///
/// The newest generation of `own` always stays, and so do the files of other clusters. The newest generation of an
/// earlier epoch or of another server goes only by age: it may be the only copy of its time.
pub fn expired_files(
    files: &[(BackupFile, u64)],
    own: ChainName,
    retention: BackupRetention,
    now: Timestamp,
) -> Vec<BackupFile> {
    let mut chains: BTreeMap<ChainName, Vec<(BackupFile, u64)>> = BTreeMap::new();
    for (file, bytes) in files.iter().filter(|it| it.0.cluster() == own.cluster) {
        chains.entry(file.chain).or_default().push((*file, *bytes));
    }
    let mut total: u64 = chains.values().flatten().map(|(_, bytes)| bytes).sum();

    let mut generations = Vec::new();
    for (name, files) in &chains {
        let mut of_chain = generations_of(files);
        if *name == own {
            of_chain.pop();
        }
        // A wrong clock must not make a hole in the middle of a chain.
        let mut latest = Timestamp::default();
        for generation in &mut of_chain {
            latest = latest.max(generation.ends);
            generation.ends = latest;
        }
        generations.extend(of_chain);
    }
    generations.sort_by_key(|generation| generation.ends);

    let mut expired = Vec::new();
    for generation in generations {
        let is_old = now.since(generation.ends) > retention.age;
        if is_old || total > retention.bytes && !generation.is_newest {
            total -= generation.bytes;
            expired.extend(generation.files);
        }
    }
    expired
}

/// The generations of one chain, oldest first. The first may lack its archive.
fn generations_of(files: &[(BackupFile, u64)]) -> Vec<BackupGeneration> {
    let present = BTreeSet::from_iter(files.iter().map(|(file, _)| *file));
    let is_usable =
        |it: &&BackupFile| it.kind == BackupFileKind::Archive && present.contains(&it.context());
    let archives = Vec::from_iter(present.iter().filter(is_usable));

    let mut generations = Vec::from_iter((0..=archives.len()).map(|at| BackupGeneration {
        files: Vec::new(),
        bytes: 0,
        ends: archives.get(at).map(|next| next.time).unwrap_or_default(),
        is_newest: at == archives.len(),
    }));

    for (file, bytes) in files {
        let at = archives.partition_point(|it| (it.through, it.time) <= (file.through, file.time));
        let generation = &mut generations[at];
        generation.files.push(*file);
        generation.bytes += bytes;
        if generation.is_newest {
            generation.ends = generation.ends.max(file.time);
        }
    }

    // The archive goes first, so that an interrupted removal leaves no window with a hole.
    for generation in &mut generations {
        generation.files.sort_by_key(|file| (file.kind, file.after));
    }
    generations
}
