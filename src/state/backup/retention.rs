//! Which files retention removes.
//!
//! No clock is read. A file's age is the time that the server's later log files prove, one interval each. So a jump of
//! any clock adds nothing to it, and neither does a downtime.

use super::{BackupFile, BackupFileKind, ChainName};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What a round may take besides its pause.
const ROUND_TIME: Duration = Duration::from_secs(5);
/// A running server adds to its chain within so many rounds.
const ABANDONED_ROUNDS: u32 = 3;

/// How much of a backup is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupRetention {
    /// How far back files are kept: `backup.retain`.
    pub age: Duration,
    /// The total size above which older files are removed: `backup.retain_bytes`.
    pub bytes: u64,
    /// The time between log files. It limits how much age the step from one to the next can prove.
    pub log_interval: Duration,
}

/// A file in the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetainedFile {
    /// What its name says.
    pub file: BackupFile,
    /// Its size.
    pub bytes: u64,
    /// Whether it was found damaged.
    pub is_damaged: bool,
    /// Whether it waits to be shipped. Only the byte limit removes it, or any later file.
    pub is_held: bool,
}

/// What retention removes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupExpiry {
    /// Oldest first.
    pub files: Vec<BackupFile>,
    /// Whether the byte limit takes any before its time.
    pub is_early: bool,
}

/// An archive with the logs up to the next one. It is removed as a whole.
#[derive(Default)]
struct BackupGeneration {
    files: Vec<BackupFile>,
    bytes: u64,
    is_held: bool,
    /// The archive that takes over, or else its newest file.
    end: Option<BackupFile>,
    is_newest: bool,
}

/// Each of one server's `logs`, newest first, with the time that has provably passed from it to the newest.
fn proven_ages(
    logs: impl Iterator<Item = BackupFile>,
    log_interval: Duration,
) -> impl Iterator<Item = (BackupFile, Duration)> {
    let mut logs = Vec::from_iter(logs.filter(BackupFile::is_log));
    logs.sort_by_key(BackupFile::place);

    let max_step = log_interval * 2 + ROUND_TIME;
    let mut later: Option<BackupFile> = None;
    let mut age = Duration::ZERO;

    logs.into_iter().rev().map(move |log| {
        let step = later.map_or(Duration::ZERO, |it| it.time.since(log.time));
        if step <= max_step {
            age += step;
        }
        later = Some(log);
        (log, age)
    })
}

/// The time that has provably passed from the first to the last of one server's `files`.
pub fn proven_time(files: impl Iterator<Item = BackupFile>, log_interval: Duration) -> Duration {
    let oldest = proven_ages(files, log_interval).last();
    oldest.map_or(Duration::ZERO, |(_, age)| age)
}

/// What the server of `own` removes of `files`, which are of its cluster.
///
/// The newest generation of `own` always stays. That of an earlier epoch or of another server may be the only copy of
/// its time, so the byte limit takes it only when `own` has nothing as old, and nobody adds to it.
pub fn expired_files(
    files: &[RetainedFile],
    own: ChainName,
    retention: BackupRetention,
) -> BackupExpiry {
    let mut chains: BTreeMap<ChainName, Vec<RetainedFile>> = BTreeMap::new();
    for retained in files {
        assert_eq!(retained.file.cluster(), own.cluster, "of one cluster");
        chains
            .entry(retained.file.chain)
            .or_default()
            .push(*retained);
    }

    let mut generations = Vec::new();
    for (name, files) in &chains {
        let mut of_chain = generations_of(files);
        if *name == own {
            of_chain.pop();
        }
        generations.extend(of_chain.into_iter().filter(|it| !it.files.is_empty()));
    }
    generations.sort_by_key(|generation| generation.end.map(|it| it.place()));

    let names = files.iter().map(|it| it.file);
    let present = names.clone().filter(|file| file.chain == own);
    let own_start = present.clone().map(|file| file.place()).min();
    let has_waited = proven_time(present, retention.log_interval)
        > retention.log_interval * ABANDONED_ROUNDS + ROUND_TIME;

    let own_files = names.filter(|file| file.chain.server == own.server);
    let horizon = proven_ages(own_files, retention.log_interval)
        .find(|(_, age)| *age > retention.age)
        .map(|(log, _)| log.place());

    let mut total: u64 = files.iter().map(|it| it.bytes).sum();
    let mut is_held = false;
    let mut expiry = BackupExpiry::default();
    for generation in generations {
        is_held |= generation.is_held;
        let end = generation.end.map(|it| it.place());
        let is_old = end <= horizon;
        let is_spared = generation.is_newest && !is_old && !(has_waited && end < own_start);
        let is_too_much = total > retention.bytes && !is_spared;

        if is_old && !is_held || is_too_much {
            total -= generation.bytes;
            expiry.files.extend(generation.files);
            expiry.is_early |= !is_old;
        }
    }
    expiry
}

/// The generations of one chain, oldest first. The first may lack its archive.
fn generations_of(files: &[RetainedFile]) -> Vec<BackupGeneration> {
    let intact = files.iter().filter(|it| !it.is_damaged);
    let intact = BTreeSet::from_iter(intact.map(|it| it.file));
    let is_usable =
        |it: &&BackupFile| it.kind == BackupFileKind::Archive && intact.contains(&it.context());
    let archives = Vec::from_iter(intact.iter().filter(is_usable).copied());

    let mut generations = Vec::from_iter((0..=archives.len()).map(|at| BackupGeneration {
        end: archives.get(at).copied(),
        is_newest: at == archives.len(),
        ..BackupGeneration::default()
    }));

    for retained in files {
        let file = retained.file;
        let at = archives.partition_point(|it| it.place() <= file.place());
        let generation = &mut generations[at];

        generation.files.push(file);
        generation.bytes += retained.bytes;
        generation.is_held |= retained.is_held;
        if generation.is_newest && generation.end.is_none_or(|it| it.place() < file.place()) {
            generation.end = Some(file);
        }
    }

    // The archive goes first, so that an interrupted removal leaves no window with a hole.
    for generation in &mut generations {
        generation.files.sort_by_key(|file| (file.kind, file.after));
    }
    generations
}
