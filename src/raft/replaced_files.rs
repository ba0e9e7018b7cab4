//! Keeps the log and the snapshots that a recovery replaces.
//!
//! They may hold acknowledged writes that the survivors lack. Raft needs them until the leader's snapshot is durable,
//! so they are first only listed in a manifest. From then on, whoever would delete one of them renames it instead. A
//! crash at any point therefore leaves each file in one of the two places.
//! Unlike a copy, a rename takes no time and no space, whatever the file's size.
//!
//! Their new directory has the layout of a `data_dir`, which `muster operator raft salvage` reads.

use crate::integrity::LogPoint;
use crate::{snapshot, wal};
use muster_model::simulation::if_planted;
use muster_runtime::{Disk, checked_file};
use serde::{Deserialize, Serialize};
use std::io;

/// In the Raft directory.
const DIRECTORY: &str = "replaced";
const MANIFEST: &str = "replaced/manifest";

const SUBDIRECTORIES: [&str; 2] = [wal::DIRECTORY, snapshot::DIRECTORY];

/// The files of one replaced log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplacedLog {
    /// Its last entry, which names its directory.
    last: LogPoint,
    /// Relative to the Raft directory. Empty once all are renamed.
    files: Vec<String>,
}

impl ReplacedLog {
    /// Relative to the Raft directory.
    pub(crate) fn directory(&self) -> String {
        format!("{DIRECTORY}/{}-{}", self.last.index, self.last.term)
    }

    fn kept_name(&self, name: &str) -> String {
        format!("{}/raft/{name}", self.directory())
    }

    pub(crate) fn last(&self) -> LogPoint {
        self.last
    }

    pub(crate) fn snapshots(&self) -> impl Iterator<Item = &String> {
        let files = self.files.iter();
        files.filter(|name| name.starts_with(snapshot::DIRECTORY))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.files.iter().any(|file| file == name)
    }

    /// Whether some of its files may still be in use.
    pub(crate) fn is_unfinished(&self) -> bool {
        !self.files.is_empty()
    }

    /// The number of its last segment, until all its files are renamed.
    pub(crate) fn last_segment(&self) -> Option<u64> {
        self.files.iter().filter_map(|it| wal::segment_at(it)).max()
    }

    /// Marks it as finished, if all its files are renamed.
    pub(crate) async fn finish(&mut self, disk: &impl Disk) -> io::Result<()> {
        for subdirectory in SUBDIRECTORIES {
            if names_in(disk, subdirectory)?.iter().any(|it| self.has(it)) {
                return Ok(());
            }
        }

        if let Some(last) = names_in(disk, &self.kept_name(wal::DIRECTORY))?.last() {
            wal::end_log_in(disk, last).await?;
        }
        for subdirectory in SUBDIRECTORIES {
            match disk.sync_dir(&self.kept_name(subdirectory)).await {
                // An operator has been quick.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                synced => synced?,
            }
        }

        self.files.clear();
        Ok(())
    }

    /// Whether an operator has deleted its files.
    pub(crate) fn is_deleted(&self, disk: &impl Disk) -> io::Result<bool> {
        for subdirectory in SUBDIRECTORIES {
            if !disk.list(&self.kept_name(subdirectory))?.is_empty() {
                return Ok(false);
            }
        }
        Ok(!self.is_unfinished())
    }
}

fn names_in(disk: &impl Disk, directory: &str) -> io::Result<Vec<String>> {
    let names = disk.list(directory)?.into_iter();
    Ok(names.map(|name| format!("{directory}/{name}")).collect())
}

pub(crate) fn read_manifest(disk: &impl Disk) -> io::Result<Vec<ReplacedLog>> {
    checked_file::read_if_intact(disk, MANIFEST).map(Option::unwrap_or_default)
}

pub(crate) async fn write_manifest(disk: &impl Disk, logs: &[ReplacedLog]) -> io::Result<()> {
    checked_file::write(disk, MANIFEST, &logs).await
}

/// Lists the snapshots, and the segments up to `last_segment`, of a log that ends at `last`. Returns the manifest.
pub(crate) async fn keep(
    disk: &impl Disk,
    last: LogPoint,
    last_segment: u64,
) -> io::Result<Vec<ReplacedLog>> {
    let mut logs = read_manifest(disk)?;
    if_planted!("unkept-files" => return Ok(logs));

    // A leader may start its snapshot many times.
    if logs.iter().any(|it| it.last == last && it.is_unfinished()) {
        return Ok(logs);
    }

    let mut files = names_in(disk, wal::DIRECTORY)?;
    files.retain(|name| wal::segment_at(name).is_some_and(|number| number <= last_segment));
    files.extend(names_in(disk, snapshot::DIRECTORY)?);
    files.retain(|name| !name.ends_with(".tmp") && !logs.iter().any(|it| it.has(name)));
    let log = ReplacedLog { last, files };

    for subdirectory in SUBDIRECTORIES {
        disk.create_dir(&log.kept_name(subdirectory))?;
    }
    let parent = log.directory();
    for directory in ["", DIRECTORY, &parent, &format!("{parent}/raft")] {
        disk.sync_dir(directory).await?;
    }

    logs.retain(|it| it.last != last);
    logs.push(log);
    write_manifest(disk, &logs).await?;
    Ok(logs)
}

/// Removes a file of the Raft directory, or renames it if it belongs to a replaced log.
pub(crate) fn dispose(disk: &impl Disk, name: &str) -> io::Result<()> {
    let Some(log) = read_manifest(disk)?.into_iter().find(|it| it.has(name)) else {
        return disk.remove(name);
    };

    let kept = log.kept_name(name);
    let (directory, _) = kept.rsplit_once('/').expect("it is in a directory");
    disk.create_dir(directory)?;
    disk.rename(name, &kept)
}
