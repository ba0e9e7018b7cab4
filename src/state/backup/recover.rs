//! Point-in-time recovery: loads an archive, and replays the log after it.

use super::names::whole_millis;
use super::segment::{decode_records, decode_segment};
use super::{BackupFile, BackupFileKind, RecoveryWindow, recovery_windows};
use crate::State;
use crate::archive::ArchiveReader;
use muster_model::{Index, Timestamp};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufReader, Read};

/// No server writes a larger log or context file.
const MAX_SEGMENT_BYTES: u64 = 1 << 30;

/// The state to recover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecoveryTarget {
    /// The newest one that the files hold.
    Latest,
    /// The one after the change with this index.
    Index(Index),
    /// The one before the first change that the leader stamped later than this millisecond.
    Time(Timestamp),
}

impl fmt::Display for RecoveryTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecoveryTarget::Latest => f.write_str("the end of the backup"),
            RecoveryTarget::Index(index) => write!(f, "index {index}"),
            RecoveryTarget::Time(time) => f.write_str(&time.rfc3339()),
        }
    }
}

/// The result of a recovery.
#[derive(Debug)]
pub struct RecoveredState {
    /// Everything that an archive holds.
    pub state: State,
    /// The index that was reached.
    pub index: Index,
    /// A time at which that was the cluster's newest index.
    pub time: Timestamp,
    /// The damaged files that others have made up for, each with its damage.
    pub skipped: Vec<String>,
}

/// Why a state cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryFailure {
    /// There is no archive to start from.
    #[error("there is no archive (.snap) with its context file (.ctx) to start from")]
    NoArchive,
    /// The target is older than the backup.
    #[error("{target} is before the backup, which begins at {} (index {})", first.first_time.rfc3339(), first.first_index)]
    TooEarly {
        /// What was asked for.
        target: RecoveryTarget,
        /// The oldest window.
        first: RecoveryWindow,
    },
    /// The log ends before the target.
    #[error("{target} cannot be reached: {cause}. The last time that can be reached is {} (index {index})", time.rfc3339())]
    Unreachable {
        /// What was asked for.
        target: RecoveryTarget,
        /// The file that is damaged, or those between which others are missing.
        cause: String,
        /// The last index before the target that can be recovered.
        index: Index,
        /// Its time.
        time: Timestamp,
    },
    /// Every archive before the target is damaged.
    #[error("{target} cannot be reached: {}. No earlier time can be reached", damage.join("; "))]
    Damaged {
        /// What was asked for.
        target: RecoveryTarget,
        /// The files, each with its damage.
        damage: Vec<String>,
    },
    /// The keys and sessions were in Consul at that time.
    #[error("at {0} a migration was running, and Consul had the keys: use Consul's backup")]
    Migrating(RecoveryTarget),
}

/// Recovers a state from `files`, which must be of one cluster. `open` opens one of them by name.
///
/// # Errors
/// If the files do not prove what the state was.
pub fn recover<F: Read>(
    files: &[BackupFile],
    target: RecoveryTarget,
    open: impl FnMut(&str) -> io::Result<F>,
) -> Result<RecoveredState, RecoveryFailure> {
    let target = match target {
        RecoveryTarget::Time(time) => RecoveryTarget::Time(whole_millis(time)),
        other => other,
    };
    let is_early_enough = |index, time| match target {
        RecoveryTarget::Latest => true,
        RecoveryTarget::Index(wanted) => index <= wanted,
        RecoveryTarget::Time(wanted) => time <= wanted,
    };

    let windows = recovery_windows(files);
    let first = *windows.first().ok_or(RecoveryFailure::NoArchive)?;
    assert!(
        files.iter().all(|file| file.cluster() == first.cluster),
        "the files are of one cluster"
    );
    let window = windows
        .iter()
        .rfind(|it| is_early_enough(it.first_index, it.first_time))
        .ok_or(RecoveryFailure::TooEarly { target, first })?;

    let mut files = files.to_vec();
    files.retain(|file| file.chain.epoch == window.epoch);
    files.sort_by_key(|file| (file.after, file.through, file.time));

    let mut archives = files.clone();
    archives
        .retain(|it| it.kind == BackupFileKind::Archive && is_early_enough(it.through, it.time));
    archives.sort_by_key(|archive| Reverse((archive.through, archive.time)));

    let mut replay = BackupReplay {
        files,
        target,
        open,
        damaged: BTreeMap::new(),
    };
    let recovered = replay.run(&archives)?;
    if recovered.state.is_following() {
        return Err(RecoveryFailure::Migrating(target));
    }
    Ok(recovered)
}

/// Loads the archive that `name` stands for, and no other that was copied over it.
fn load_archive(name: BackupFile, file: impl Read) -> Result<State, String> {
    let reader = ArchiveReader::open(BufReader::new(file)).map_err(|error| error.to_string())?;

    let id = &reader.meta().id;
    if !id.ends_with(&format!("-{}", name.unix_millis())) {
        return Err(format!("it holds another archive, with the ID {id:?}"));
    }
    reader.load().map_err(|error| error.to_string())
}

struct BackupReplay<O> {
    /// Of one cluster and epoch, by index.
    files: Vec<BackupFile>,
    target: RecoveryTarget,
    open: O,
    damaged: BTreeMap<BackupFile, String>,
}

/// How far a replay has come.
struct ReplayPosition {
    state: State,
    index: Index,
    time: Timestamp,
    /// The file that has led here.
    file: BackupFile,
    /// Whether a command after the target has been seen.
    is_past_target: bool,
}

impl<F: Read, O: FnMut(&str) -> io::Result<F>> BackupReplay<O> {
    /// Starts from the first of `archives` that is intact.
    fn run(&mut self, archives: &[BackupFile]) -> Result<RecoveredState, RecoveryFailure> {
        let target = self.target;
        let Some(mut position) = archives.iter().find_map(|archive| self.load(*archive)) else {
            let damage = self.damage().collect();
            return Err(RecoveryFailure::Damaged { target, damage });
        };

        for at in 0..self.files.len() {
            let file = self.files[at];
            if self.is_reached(&position) || file.after > position.index {
                break;
            }
            if file.kind == BackupFileKind::Context || file.through < position.index {
                continue;
            }

            if file.through == position.index {
                // Nothing was committed until then, which the name says.
                position.time = position.time.max(file.time);
            } else if let Err(damage) = self.apply_log(file, &mut position) {
                self.damaged.insert(file, damage);
            }
        }

        if !self.is_reached(&position) {
            return Err(RecoveryFailure::Unreachable {
                target,
                cause: self.obstacle(&position),
                index: position.index,
                time: position.time,
            });
        }
        Ok(RecoveredState {
            index: position.index,
            time: match target {
                RecoveryTarget::Time(time) => time,
                RecoveryTarget::Latest | RecoveryTarget::Index(_) => position.time,
            },
            state: position.state,
            skipped: self.damage().collect(),
        })
    }

    fn is_reached(&self, position: &ReplayPosition) -> bool {
        match self.target {
            RecoveryTarget::Latest => {
                self.files.iter().rev().all(|file| {
                    file.kind == BackupFileKind::Context || file.through <= position.index
                })
            }
            RecoveryTarget::Index(index) => position.index == index,
            RecoveryTarget::Time(time) => {
                // A later file may still have a command of the same millisecond.
                let is_last = |file: &BackupFile| {
                    file.after > position.index || file.through <= position.index
                };
                position.is_past_target
                    || position.time > time
                    || position.time == time && self.files.iter().all(is_last)
            }
        }
    }

    fn load(&mut self, archive: BackupFile) -> Option<ReplayPosition> {
        let context = self.read(archive.context());
        let context = self.unless_damaged(archive.context(), context)?;

        let loaded = (self.open)(&archive.to_string())
            .map_err(|error| error.to_string())
            .and_then(|file| load_archive(archive, file));
        let mut state = self.unless_damaged(archive, loaded)?;

        let added = state.add_replay_context(&context);
        self.unless_damaged(archive, added.map_err(|error| error.to_string()))?;
        Some(ReplayPosition {
            state,
            index: archive.through,
            time: archive.time,
            file: archive,
            is_past_target: false,
        })
    }

    fn apply_log(&mut self, file: BackupFile, position: &mut ReplayPosition) -> Result<(), String> {
        let records = decode_records(&self.read(file)?).map_err(|damage| damage.to_string())?;

        for (index, at, step) in records {
            if index <= position.index {
                continue;
            }
            if index > file.through || index <= position.state.last_change() {
                return Err(format!("its record {index} does not continue the state"));
            }

            position.is_past_target = match self.target {
                RecoveryTarget::Latest => false,
                RecoveryTarget::Index(wanted) => index > wanted,
                RecoveryTarget::Time(wanted) => whole_millis(at) > wanted,
            };
            if position.is_past_target {
                position.index = match self.target {
                    RecoveryTarget::Index(wanted) => wanted,
                    RecoveryTarget::Latest | RecoveryTarget::Time(_) => index - 1,
                };
                return Ok(());
            }

            position.state.replay(index, at, step);
            position.index = index;
            position.time = whole_millis(at);
        }

        // Raft's own entries have an index and no record.
        position.file = file;
        match self.target {
            RecoveryTarget::Index(wanted) if wanted < file.through => position.index = wanted,
            _ => {
                position.index = file.through;
                position.time = position.time.max(file.time);
            }
        }
        Ok(())
    }

    fn read(&mut self, file: BackupFile) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        (self.open)(&file.to_string())
            .and_then(|opened| opened.take(MAX_SEGMENT_BYTES).read_to_end(&mut bytes))
            .map_err(|error| error.to_string())?;
        decode_segment(&file, &bytes).map_err(|damage| damage.to_string())
    }

    fn unless_damaged<T>(&mut self, file: BackupFile, read: Result<T, String>) -> Option<T> {
        read.map_err(|damage| self.damaged.insert(file, damage))
            .ok()
    }

    fn damage(&self) -> impl Iterator<Item = String> {
        let files = self.damaged.iter();
        files.map(|(file, damage)| format!("{file}: {damage}"))
    }

    /// Why the replay cannot go on from `position`.
    fn obstacle(&self, position: &ReplayPosition) -> String {
        let mut damaged = self.damaged.iter();
        if let Some((file, damage)) = damaged.find(|(file, _)| file.through > position.index) {
            return format!("{file}: {damage}");
        }

        let last = position.file;
        match self.files.iter().find(|file| file.after > position.index) {
            Some(next) if next.kind == BackupFileKind::Context => {
                let archive = BackupFile::archive(next.chain, next.through, next.time);
                format!("there is a gap between {last} and {archive}")
            }
            Some(next) => format!("there is a gap between {last} and {next}"),
            None => format!("the backup ends with {last}"),
        }
    }
}
