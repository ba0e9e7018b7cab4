//! The names of a backup's files.

use chrono::{DateTime, NaiveDateTime};
use muster_model::{Index, Timestamp};
use std::fmt;

const TIME_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";
const NANOS_PER_MILLI: u64 = 1_000_000;

/// Whose files these are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChainName {
    /// The cluster's ID.
    pub cluster: u64,
    /// It rises with every recovery by `peers.json`, after which indexes are used again.
    pub epoch: u64,
    /// The first digits of the server's node ID.
    pub server: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BackupFileKind {
    Archive,
    Context,
    Log,
}

/// One file of a continuous backup, as its name describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupFile {
    /// The cluster, the epoch and the server that it belongs to.
    pub chain: ChainName,
    /// A log continues the state at this index. For the other kinds it equals `through`.
    pub after: Index,
    /// The last index that it covers.
    pub through: Index,
    /// In whole milliseconds: a time at which `through` was the cluster's newest index.
    pub time: Timestamp,
    pub(crate) kind: BackupFileKind,
}

/// Times are compared in the precision of the names.
pub(super) fn whole_millis(time: Timestamp) -> Timestamp {
    Timestamp::from_unix_nanos(time.as_unix_nanos() / NANOS_PER_MILLI * NANOS_PER_MILLI)
}

impl BackupFile {
    /// The time in its name, which is also in an archive's ID.
    pub fn unix_millis(self) -> u64 {
        self.time.as_unix_nanos() / NANOS_PER_MILLI
    }

    /// The archive of the state at `index`.
    pub fn archive(chain: ChainName, index: Index, time: Timestamp) -> BackupFile {
        BackupFile {
            kind: BackupFileKind::Archive,
            ..BackupFile::log(chain, index, index, time)
        }
    }

    /// The log of the commands after `after`, up to and including `through`. Panics if `through` is the smaller.
    pub fn log(chain: ChainName, after: Index, through: Index, time: Timestamp) -> BackupFile {
        assert!(after <= through, "a log runs forward");
        BackupFile {
            chain,
            after,
            through,
            time: whole_millis(time),
            kind: BackupFileKind::Log,
        }
    }

    /// The context file of this archive.
    pub fn context(self) -> BackupFile {
        BackupFile {
            kind: BackupFileKind::Context,
            ..self
        }
    }

    /// Whether it is an archive of the state.
    pub fn is_archive(&self) -> bool {
        self.kind == BackupFileKind::Archive
    }

    /// Whether it is a log of commands.
    pub fn is_log(&self) -> bool {
        self.kind == BackupFileKind::Log
    }

    /// Its place in the order of the log. The time only orders the files of one index.
    pub fn place(&self) -> (u64, Index, Timestamp) {
        (self.chain.epoch, self.through, self.time)
    }

    /// The ID of the cluster that wrote it.
    pub fn cluster(&self) -> u64 {
        self.chain.cluster
    }

    /// `None` for any name that a server would not write.
    pub fn parse(name: &str) -> Option<BackupFile> {
        let (stem, extension) = name.rsplit_once('.')?;
        let kind = match extension {
            "snap" => BackupFileKind::Archive,
            "ctx" => BackupFileKind::Context,
            "log" => BackupFileKind::Log,
            _ => return None,
        };

        let mut parts = stem.split('-');
        let chain = ChainName {
            cluster: u64::from_str_radix(parts.next()?, 16).ok()?,
            epoch: parts.next()?.parse().ok()?,
            server: u32::from_str_radix(parts.next()?, 16).ok()?,
        };
        let after = parts.next()?.parse().ok()?;
        let through = match kind {
            BackupFileKind::Log => parts.next()?.parse().ok()?,
            BackupFileKind::Archive | BackupFileKind::Context => after,
        };
        let time = NaiveDateTime::parse_from_str(parts.next()?, TIME_FORMAT).ok()?;
        let nanos = u64::try_from(time.and_utc().timestamp_nanos_opt()?).ok()?;

        let file = BackupFile {
            chain,
            after,
            through,
            time: Timestamp::from_unix_nanos(nanos),
            kind,
        };
        (after <= through && file.to_string() == name).then_some(file)
    }
}

impl fmt::Display for BackupFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ChainName {
            cluster,
            epoch,
            server,
        } = self.chain;
        write!(f, "{cluster:016x}-{epoch}-{server:08x}-{:012}-", self.after)?;

        let nanos = i64::try_from(self.time.as_unix_nanos()).unwrap_or(i64::MAX);
        let time = DateTime::from_timestamp_nanos(nanos).format(TIME_FORMAT);
        match self.kind {
            BackupFileKind::Archive => write!(f, "{time}.snap"),
            BackupFileKind::Context => write!(f, "{time}.ctx"),
            BackupFileKind::Log => write!(f, "{:012}-{time}.log", self.through),
        }
    }
}
