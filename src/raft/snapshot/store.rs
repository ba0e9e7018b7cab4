//! The snapshot directory. Files are written under a temporary name and renamed, and the newest two are kept.

use super::file::{self, ParsedSnapshot, SnapshotDamage};
use crate::replaced_files;
use crate::types::Membership;
use crate::types::{LogId, SnapshotMeta};
use muster_model::IncidentKind;
use muster_model::codec::CodecError;
use muster_model::memory::MemoryCharge;
use muster_model::simulation::{is_planted, reached};
use muster_runtime::{Disk, DiskFile, Runtime};
use muster_runtime::{Incidents, is_media_error};
use muster_state::State;
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};

/// Relative to the Raft directory.
pub(crate) const DIRECTORY: &str = "snapshots";
const SUFFIX: &str = ".snapshot";
const BESIDE: &str = ".tmp";
/// The suffix of an unusable file, so that it is examined only once.
const BROKEN: &str = ".corrupt";
/// The previous snapshot is a fallback if the newest is corrupt and the log still reaches back to it.
const KEPT: usize = 2;

/// A reference to a snapshot file, which openraft passes around instead of the contents.
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    /// The name, relative to the Raft directory.
    pub(crate) name: String,
    /// Length in bytes.
    pub(crate) bytes: u64,
    /// The file's CRC-32. With the last entry and the length it identifies the snapshot.
    pub(crate) sum: u32,
    /// The state, if it has just been read and verified. Boxed, because it is set only during an install.
    pub(crate) state: Option<Box<ReceivedState>>,
}

/// The state of a received snapshot, which a server holds beside its own until the install.
#[derive(Debug, Clone)]
pub(crate) struct ReceivedState {
    pub(crate) state: State,
    pub(super) _charge: Arc<MemoryCharge>,
}

/// The snapshots of one server.
pub(crate) struct SnapshotStore<R: Runtime> {
    disk: R::Disk,
    current: Mutex<Option<(SnapshotMeta<R>, SnapshotFile)>>,
}

/// The contents of the directory at startup.
pub(crate) struct SnapshotRecovery<R: Runtime> {
    /// The newest snapshot that could be read.
    pub(crate) newest: Option<(SnapshotMeta<R>, State)>,
    /// The unreadable snapshots, with the reasons.
    pub(crate) broken: Vec<(String, SnapshotDamage)>,
}

impl<R: Runtime> SnapshotRecovery<R> {
    pub(crate) fn report(&self, incidents: &Incidents) {
        for (name, damage) in &self.broken {
            incidents.record(
                IncidentKind::SnapshotDamaged,
                format!("raft/{name}: {damage}"),
            );
        }
    }
}

impl<R: Runtime> SnapshotStore<R> {
    /// Opens the directory and reads the newest intact snapshot. Temporary files are removed, and corrupt ones are
    /// renamed and reported.
    pub(crate) async fn open(disk: R::Disk) -> io::Result<(SnapshotStore<R>, SnapshotRecovery<R>)> {
        disk.create_dir(DIRECTORY)?;
        disk.sync_dir("").await?;
        let mut recovery = SnapshotRecovery {
            newest: None,
            broken: Vec::new(),
        };
        let mut current = None;
        for name in disk.list(DIRECTORY)?.into_iter().rev() {
            let path = format!("{DIRECTORY}/{name}");
            if name.ends_with(BESIDE) {
                reached("unfinished-snapshot", true);
                disk.remove(&path)?;
            } else if name.ends_with(SUFFIX) && recovery.newest.is_none() {
                match read_back::<R>(&disk, &path).await? {
                    Ok((parsed, bytes)) => {
                        current = Some((
                            parsed.meta.clone(),
                            SnapshotFile {
                                name: path,
                                bytes,
                                sum: parsed.sum,
                                state: None,
                            },
                        ));
                        recovery.newest = Some((parsed.meta, parsed.state));
                    }
                    // The file is intact and the only copy, so it stays in place for a release that can read it.
                    Err(damage @ SnapshotDamage::Codec(CodecError::NewerVersion { .. })) => {
                        return Err(unreadable(&path, &damage));
                    }
                    // The next read may succeed.
                    Err(damage @ SnapshotDamage::Unreadable(_)) => {
                        recovery.broken.push((path, damage))
                    }
                    Err(damage) => {
                        disk.rename(&path, &format!("{path}{BROKEN}"))?;
                        recovery.broken.push((path, damage));
                    }
                }
            }
        }
        // The previous process may have died between its rename and the directory sync. The log is purged up to this
        // snapshot, so it must survive a power loss.
        if current.is_some() && !is_planted("unsynced-snapshot-name") {
            disk.sync_dir(DIRECTORY).await?;
        }
        Ok((
            SnapshotStore {
                disk,
                current: Mutex::new(current),
            },
            recovery,
        ))
    }

    /// The newest snapshot.
    pub(crate) fn current(&self) -> Option<(SnapshotMeta<R>, SnapshotFile)> {
        self.current.lock().expect("no panic while held").clone()
    }

    /// Writes `state` as of `meta` into a new file.
    pub(crate) async fn save(
        &self,
        meta: SnapshotMeta<R>,
        state: State,
    ) -> io::Result<SnapshotFile> {
        let name = name_of::<R>(&meta);
        let beside = format!("{name}{BESIDE}");
        let file = self.disk.create(&beside)?;
        reached("snapshot-begun", true);

        let (file, written, meta) = R::spawn_blocking(move || {
            let written = file::write::<R>(&file, &meta, &state);
            (file, written, meta)
        })
        .await?;
        let kept = match written {
            Ok((bytes, sum)) => {
                self.adopt(
                    &beside,
                    &file,
                    meta,
                    SnapshotFile {
                        name,
                        bytes,
                        sum,
                        state: None,
                    },
                )
                .await
            }
            Err(e) => Err(e),
        };
        if kept.is_err() {
            // On a full disk the partial file would use up the remaining space. If it cannot be removed, the next
            // attempt overwrites it.
            let _ = self.disk.remove(&beside);
        }
        kept
    }

    /// Moves the complete temporary file `beside` into the store. After an error at any step it can be called again.
    pub(crate) async fn adopt(
        &self,
        beside: &str,
        file: &<R::Disk as Disk>::File,
        meta: SnapshotMeta<R>,
        snapshot: SnapshotFile,
    ) -> io::Result<SnapshotFile> {
        file.sync().await?;
        match self.disk.rename(beside, &snapshot.name) {
            // An earlier attempt has come this far.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                drop(self.disk.open(&snapshot.name)?)
            }
            renamed => renamed?,
        }
        self.disk.sync_dir(DIRECTORY).await?;
        {
            let mut current = self.current.lock().expect("no panic while held");
            // A snapshot built here may be older than one received meanwhile.
            if current
                .as_ref()
                .is_none_or(|(newest, _)| newest.last_log_id <= meta.last_log_id)
            {
                *current = Some((meta, snapshot.clone()));
            }
        }
        self.prune()?;
        Ok(snapshot)
    }

    /// Moves a verified download into the store.
    pub(crate) async fn adopt_received(
        &self,
        meta: SnapshotMeta<R>,
        received: SnapshotFile,
    ) -> io::Result<SnapshotFile> {
        let file = self.disk.open(&received.name)?;
        let kept = SnapshotFile {
            name: name_of::<R>(&meta),
            state: None,
            ..received
        };
        self.adopt(&received.name, &file, meta, kept).await
    }

    /// Verifies all snapshots. Returns the bytes read, and the damaged files. It blocks.
    pub(crate) fn scrub(
        &self,
        note_progress: impl Fn(),
    ) -> io::Result<(u64, Vec<(String, SnapshotDamage)>)> {
        let mut names = self.names_with(SUFFIX)?;
        names.extend(self.current().map(|(_, file)| file.name));

        let mut bytes = 0;
        let mut damaged = Vec::new();
        for name in names {
            let verified = match self.disk.open(&name) {
                Ok(file) => file::verify(&file, &note_progress),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Err(error) if self.is_current(&name) => Err(error.into()),
                // A newer one has replaced it meanwhile.
                Err(_) => continue,
            };
            match verified {
                Ok(length) => bytes += length,
                Err(SnapshotDamage::Unreadable(error)) if !is_lost(&error) => return Err(error),
                Err(damage) => damaged.push((name, damage)),
            }
        }
        Ok((bytes, damaged))
    }

    /// The configuration in the newest file, even a damaged one. It is good only for finding other servers.
    pub(crate) fn unverified_membership(&self) -> Option<Membership> {
        let names = self.names_with("").unwrap_or_default();
        let mut files = names
            .iter()
            .rev()
            .filter_map(|name| self.disk.open(name).ok());
        files.find_map(|file| file::unverified_membership::<R>(&file))
    }

    /// Removes a file, unless it is the snapshot in use.
    pub(crate) fn discard(&self, name: &str) -> io::Result<()> {
        if self.is_current(name) {
            return Ok(());
        }
        match replaced_files::dispose(&self.disk, name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn is_current(&self, name: &str) -> bool {
        self.current().is_some_and(|(_, file)| file.name == name)
    }

    fn names_with(&self, suffix: &str) -> io::Result<BTreeSet<String>> {
        let names = self
            .disk
            .list(DIRECTORY)?
            .into_iter()
            .filter(|name| name.ends_with(suffix));
        Ok(names.map(|name| format!("{DIRECTORY}/{name}")).collect())
    }

    /// The state in the file `name`.
    pub(crate) async fn read(&self, name: &str) -> io::Result<State> {
        match check::<R>(&self.disk, name).await? {
            Ok(parsed) => Ok(parsed.state),
            Err(damage) => Err(unreadable(name, &damage)),
        }
    }

    pub(crate) fn disk(&self) -> &R::Disk {
        &self.disk
    }

    /// Removes all but the newest.
    pub(crate) fn drop_older(&self) -> io::Result<()> {
        self.keep_newest(1)
    }

    fn prune(&self) -> io::Result<()> {
        self.keep_newest(KEPT)
    }

    fn keep_newest(&self, count: usize) -> io::Result<()> {
        for suffix in [SUFFIX, BROKEN] {
            for name in self.names_with(suffix)?.iter().rev().skip(count) {
                self.discard(name)?;
            }
        }
        Ok(())
    }
}

/// Whether a read has failed because of the file, and not for lack of a permission or a resource.
fn is_lost(error: &io::Error) -> bool {
    is_media_error(error) || error.kind() == io::ErrorKind::NotFound
}

fn unreadable(name: &str, damage: &SnapshotDamage) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{name}: {damage}"))
}

/// The outer error is an I/O error, the inner one corruption.
async fn read_back<R: Runtime>(
    disk: &R::Disk,
    path: &str,
) -> io::Result<Result<(ParsedSnapshot<R>, u64), SnapshotDamage>> {
    let (disk, path) = (disk.clone(), path.to_owned());
    R::spawn_blocking(move || {
        let file = disk.open(&path)?;
        match file::load::<R>(&file) {
            Ok(parsed) => Ok(Ok((parsed, file.size()?))),
            Err(SnapshotDamage::Unreadable(error)) if !is_media_error(&error) => Err(error),
            Err(damage) => Ok(Err(damage)),
        }
    })
    .await?
}

/// Reads and verifies a received file.
pub(super) async fn check<R: Runtime>(
    disk: &R::Disk,
    path: &str,
) -> io::Result<Result<ParsedSnapshot<R>, SnapshotDamage>> {
    Ok(read_back::<R>(disk, path).await?.map(|(parsed, _)| parsed))
}

/// Names sort in snapshot order.
pub(super) fn name_of<R: Runtime>(meta: &SnapshotMeta<R>) -> String {
    let (index, term) = meta.last_log_id.as_ref().map_or((0, 0), |id: &LogId<R>| {
        (id.index(), id.committed_leader_id().term)
    });
    name_at(index, term)
}

/// The name of the snapshot that ends at this entry.
pub(crate) fn name_at(index: u64, term: u64) -> String {
    format!("{DIRECTORY}/{index:020}-{term:020}{SUFFIX}")
}
