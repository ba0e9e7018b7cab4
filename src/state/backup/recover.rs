//! Point-in-time recovery: loads an archive, and replays the log after it.

use super::names::whole_millis;
use super::segment::{BackupRecord, LEADER_TIME, decode_records, decode_segment};
use super::time_search::{TimeCandidate, TimeSearch, TimeVerdict};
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
    /// Whether only a server's own clock says that this was still the state at the time that was asked for.
    pub is_time_unconfirmed: bool,
}

/// Why a state cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryFailure {
    /// There is no archive to start from.
    #[error("there is no snapshot file (.snap) with its context file (.ctx) to start from")]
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
    /// A step of the leader's clock, or a slow commit, has given that time to several states.
    #[error(
        "{target} is ambiguous, because the leader's clock was stepped or a commit was slow. Choose an index: {}",
        listed(candidates)
    )]
    Ambiguous {
        /// What was asked for.
        target: RecoveryTarget,
        /// In the order of the log.
        candidates: Vec<TimeCandidate>,
    },
}

fn listed(candidates: &[TimeCandidate]) -> String {
    Vec::from_iter(candidates.iter().map(TimeCandidate::to_string)).join(", ")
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
    let windows = recovery_windows(files);
    let first = *windows.first().ok_or(RecoveryFailure::NoArchive)?;
    assert!(
        files.iter().all(|file| file.cluster() == first.cluster),
        "the files are of one cluster"
    );

    // A later epoch uses indexes again, and has the last word on a time too.
    let mut epochs = Vec::from_iter(windows.iter().map(|it| it.epoch));
    epochs.dedup();

    let mut replay = BackupReplay::new(target, open);
    for epoch in epochs.into_iter().rev() {
        replay.select(files, epoch);
        let Some(recovered) = replay.recover()? else {
            continue;
        };

        if recovered.state.is_following() {
            return Err(RecoveryFailure::Migrating(target));
        }
        return Ok(recovered);
    }
    Err(RecoveryFailure::TooEarly { target, first })
}

/// Loads the archive that `name` stands for, and no other that was copied over it.
fn load_archive(name: BackupFile, file: impl Read) -> Result<State, String> {
    let reader = ArchiveReader::open(BufReader::new(file)).map_err(|error| error.to_string())?;

    let id = &reader.meta().id;
    if !id.ends_with(&format!("-{}", name.unix_millis())) {
        return Err(format!("it holds another snapshot, with the ID {id:?}"));
    }
    reader.load().map_err(|error| error.to_string())
}

pub(super) struct BackupReplay<O> {
    /// Of one cluster and epoch, by index.
    files: Vec<BackupFile>,
    target: RecoveryTarget,
    open: O,
    pub(super) damaged: BTreeMap<BackupFile, String>,
}

/// How far a replay has come.
pub(super) struct ReplayPosition {
    state: State,
    pub(super) index: Index,
    pub(super) time: Timestamp,
}

impl<F: Read, O: FnMut(&str) -> io::Result<F>> BackupReplay<O> {
    pub(super) fn new(target: RecoveryTarget, open: O) -> BackupReplay<O> {
        BackupReplay {
            files: Vec::new(),
            target,
            open,
            damaged: BTreeMap::new(),
        }
    }

    /// Uses those of `files` that are of `epoch`.
    pub(super) fn select(&mut self, files: &[BackupFile], epoch: u64) {
        self.files = files.to_vec();
        self.files.retain(|file| file.chain.epoch == epoch);
        self.files
            .sort_by_key(|file| (file.after, file.through, file.kind, file.time));
    }

    /// `None` if the target is before this epoch's first archive.
    fn recover(&mut self) -> Result<Option<RecoveredState>, RecoveryFailure> {
        let target = self.target;
        let (index, is_time_unconfirmed) = match target {
            RecoveryTarget::Latest => {
                let others = self
                    .files
                    .iter()
                    .filter(|it| it.kind != BackupFileKind::Context);
                (others.map(|it| it.through).max().unwrap_or_default(), false)
            }
            RecoveryTarget::Index(index) => (index, false),
            RecoveryTarget::Time(time) => match self.search(time) {
                TimeVerdict::TooEarly => return Ok(None),
                TimeVerdict::Found {
                    index,
                    is_unconfirmed,
                } => (index, is_unconfirmed),
                TimeVerdict::Unreachable(index, time) => return Err(self.unreachable(index, time)),
                TimeVerdict::Ambiguous(candidates) => {
                    return Err(RecoveryFailure::Ambiguous { target, candidates });
                }
            },
        };

        let windows = recovery_windows(&self.files);
        if windows.first().is_none_or(|it| index < it.first_index) {
            return Ok(None);
        }

        let mut archives = self.files.clone();
        archives.retain(|it| it.is_archive() && it.through <= index);
        archives.sort_by_key(|archive| Reverse(archive.place()));
        let Some(mut position) = archives.iter().find_map(|archive| self.load(*archive)) else {
            let damage = self.damage().collect();
            return Err(RecoveryFailure::Damaged { target, damage });
        };

        self.advance(&mut position, index);
        if position.index < index {
            return Err(self.unreachable(position.index, position.time));
        }

        Ok(Some(RecoveredState {
            index,
            time: match target {
                RecoveryTarget::Time(time) => time,
                RecoveryTarget::Latest | RecoveryTarget::Index(_) => position.time,
            },
            state: position.state,
            skipped: self.damage().collect(),
            is_time_unconfirmed,
        }))
    }

    /// Reads every log, because a clock step anywhere may bring `wanted` again.
    fn search(&mut self, wanted: Timestamp) -> TimeVerdict {
        let mut search = TimeSearch::new(wanted);
        let mut scanned: Option<Index> = None;

        for at in 0..self.files.len() {
            let file = self.files[at];
            if file.is_archive() && scanned < Some(file.through) {
                search.resume(file.through, file.time);
                scanned = Some(file.through);
            }
            if !file.is_log() || scanned > Some(file.through) {
                continue;
            }
            let Some(records) = self.records(file) else {
                continue;
            };

            let mut is_joined = scanned >= Some(file.after);
            let mut is_confirmed = false;
            for (index, time, _) in records {
                is_confirmed = index == LEADER_TIME;
                if is_confirmed || scanned >= Some(index) {
                    continue;
                }

                if std::mem::replace(&mut is_joined, true) {
                    search.command(index, whole_millis(time));
                } else {
                    search.resume(index, whole_millis(time));
                }
            }
            if is_joined {
                search.quiet_until(file.through, file.time, is_confirmed);
                scanned = Some(file.through);
            }
        }
        search.finish()
    }

    /// Replays up to `wanted`, or as far as the intact files lead.
    pub(super) fn advance(&mut self, position: &mut ReplayPosition, wanted: Index) {
        for at in 0..self.files.len() {
            let file = self.files[at];
            if file.after > position.index {
                break;
            }
            if !file.is_log() || file.through < position.index {
                continue;
            }

            if file.through == position.index {
                // Nothing was committed until then, which the name says.
                position.time = position.time.max(file.time);
            } else if position.index < wanted {
                self.apply_log(file, position, wanted);
            }
        }
    }

    fn unreachable(&self, index: Index, time: Timestamp) -> RecoveryFailure {
        RecoveryFailure::Unreachable {
            target: self.target,
            cause: self.obstacle(index),
            index,
            time,
        }
    }

    pub(super) fn load(&mut self, archive: BackupFile) -> Option<ReplayPosition> {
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
        })
    }

    fn apply_log(&mut self, file: BackupFile, position: &mut ReplayPosition, wanted: Index) {
        let Some(records) = self.records(file) else {
            return;
        };

        for (index, at, step) in records {
            if index <= position.index || index > wanted {
                continue;
            }
            if index > file.through || index <= position.state.last_change() {
                let damage = format!("its record {index} does not continue the state");
                self.damaged.insert(file, damage);
                return;
            }

            position.state.replay(index, at, step);
            position.index = index;
            position.time = whole_millis(at);
        }

        // Raft's own entries have an index and no record.
        position.index = file.through.min(wanted);
        if position.index == file.through {
            position.time = file.time;
        }
    }

    /// `None` if the log is damaged.
    pub(super) fn records(&mut self, log: BackupFile) -> Option<Vec<BackupRecord>> {
        let decode = |content: Vec<u8>| decode_records(&content).map_err(|it| it.to_string());
        let records = self.read(log).and_then(decode);
        self.unless_damaged(log, records)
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

    /// Why the replay cannot go on from `index`.
    fn obstacle(&self, index: Index) -> String {
        let mut damaged = self.damaged.iter();
        if let Some((file, damage)) =
            damaged.find(|(file, _)| file.after <= index && index < file.through)
        {
            return format!("{file}: {damage}");
        }

        let others = self
            .files
            .iter()
            .filter(|it| it.kind != BackupFileKind::Context);
        let reached = others.clone().filter(|file| file.after <= index);
        let last = reached.max_by_key(|file| (file.place(), file.kind));
        let last = last.expect("a file has led to that index");

        match others.clone().find(|file| file.after > index) {
            Some(next) => format!("there is a gap between {last} and {next}"),
            None => format!("the backup ends with {last}"),
        }
    }
}
