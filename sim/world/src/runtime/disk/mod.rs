//! A disk that keeps what was synced, and on power loss drops or tears the rest.

mod content;
mod hang;
mod inode;
mod names;
mod state;
mod wal;

pub(super) use hang::stoppable;
pub use inode::{Flaw, FsyncMode};
pub use state::{DiskConfig, DiskState};

use super::KernelWait;
use crate::World;
use inode::{Inode, InodeId};
use muster_runtime::{Disk, DiskFile};
use names::DirEntry;
use sim_record::judgements::judges;
use sim_record::observation::{DiskEvent, OnDisk};
use sim_record::trace::digest;
use sim_record::{Entry, HostId};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const IO_ERROR: i32 = 5;
const READ_ONLY: i32 = 30;
/// What Linux's file systems report for damage: EIO, EBADMSG, EUCLEAN and ENODATA.
const MEDIA_ERRORS: &[i32] = if cfg!(target_os = "linux") {
    &[IO_ERROR, 74, 117, 61]
} else {
    &[IO_ERROR]
};

/// A directory on the disk of one host, held by one process: a later process must mount its own.
#[derive(Debug, Clone)]
pub struct SimDisk {
    host_id: HostId,
    process: u64,
    root: Arc<Root>,
}

/// The directory's path without surrounding slashes. Dropping the last clone releases its lock.
#[derive(Debug)]
struct Root {
    host_id: HostId,
    mount: u64,
    path: String,
}

impl Drop for Root {
    fn drop(&mut self) {
        crate::try_with(|w| {
            w.host(self.host_id)
                .disk_state
                .unlock(&self.path, self.mount)
        });
    }
}

/// An open file.
#[derive(Debug)]
pub struct SimFile {
    host_id: HostId,
    process: u64,
    inode: InodeId,
    /// Whether it is a segment of Raft's log, whose records the invariants follow.
    is_log: bool,
}

/// The host's disk, if `process` is still alive.
fn disk_state(w: &mut World, host_id: HostId, process: u64) -> io::Result<&mut DiskState> {
    // U7. It does not wait for a hang: few calls would ever meet one.
    judges("U7-disk-free-tasks", true);
    if let Some(task) = muster_runtime::disk_free_task() {
        w.fail(
            "U7-disk-free-tasks",
            format!("{host_id} calls its disk on {task}"),
        );
    }

    let (now, host) = (w.now(), w.host(host_id));
    host.disk_state.rng.at(now);
    if host.process != process {
        return Err(io::ErrorKind::NotConnected.into());
    }

    if host.disk_state.hardware.is_hung {
        hang::note_call(host_id);
    }
    Ok(&mut host.disk_state)
}

fn failure(w: &mut World, host_id: HostId, code: i32) -> io::Error {
    w.host(host_id).has_met_failure = true;
    io::Error::from_raw_os_error(code)
}

/// Like [`disk_state`], but may fail with an injected write error.
fn writable(w: &mut World, host_id: HostId, process: u64) -> io::Result<&mut DiskState> {
    let disk = disk_state(w, host_id, process)?;
    match (disk.hardware.is_read_only, disk.fails_write()) {
        (true, _) => Err(failure(w, host_id, READ_ONLY)),
        (_, true) => Err(failure(w, host_id, IO_ERROR)),
        _ => disk_state(w, host_id, process),
    }
}

/// Fails now and then under [`DiskConfig::space_errors`]. `step` names the failure in the trace.
fn check_space(host_id: HostId, process: u64, step: &'static str) -> io::Result<()> {
    crate::with(|w| {
        let Some(error) = disk_state(w, host_id, process)?.space_error() else {
            return Ok(());
        };
        w.record(host_id, Entry::plain(step, 0, 0));
        Err(error)
    })
}

/// Fails now and then under [`DiskConfig::access_errors`].
fn check_access(host_id: HostId, process: u64) -> io::Result<()> {
    crate::with(|w| {
        let error = disk_state(w, host_id, process)?.access_error();
        w.host(host_id).has_met_failure |= error.is_some();
        error.map_or(Ok(()), Err)
    })
}

/// An error of the medium, if a bad sector lies among these bytes of a file.
fn check_sectors(
    host_id: HostId,
    process: u64,
    inode: InodeId,
    bytes: Range<u64>,
) -> io::Result<()> {
    check_access(host_id, process)?;

    crate::with(|w| {
        if disk_state(w, host_id, process)?
            .inode(inode)?
            .is_unreadable(&bytes)
        {
            let code = MEDIA_ERRORS[inode as usize % MEDIA_ERRORS.len()];
            return Err(failure(w, host_id, code));
        }
        Ok(())
    })
}

/// Whether this is an agent's temporary file. Only the status of checks is written without a sync.
fn must_be_durable(path: &str) -> bool {
    path.starts_with("data/") && path.ends_with(".tmp") && !path.contains("/state/")
}

/// Waits for the duration of a sync, and then for as long as the disk stalls.
async fn syncing(host_id: HostId, time: Duration) {
    KernelWait::after(time).await;

    let is_stalled = |hardware: &DiskConfig| hardware.is_stalled || hardware.is_hung;
    while crate::with(|w| is_stalled(&w.host(host_id).disk_state.hardware)) {
        KernelWait::after(Duration::from_millis(50)).await;
    }
}

impl SimDisk {
    /// The directory `root` of the running task's host, created if it is missing; its own name is durable at once.
    pub fn mount(root: &Path) -> io::Result<SimDisk> {
        let host_id = crate::me();
        let path = root
            .to_str()
            .ok_or(io::ErrorKind::InvalidInput)?
            .trim_matches('/')
            .to_owned();
        crate::with(|w| {
            let host = w.host(host_id);
            let process = host.process;
            host.disk_state.names.found(&path);
            let mount = host.disk_state.mount();
            Ok(SimDisk {
                host_id,
                process,
                root: Arc::new(Root {
                    host_id,
                    mount,
                    path,
                }),
            })
        })
    }

    fn path(&self, name: &str) -> String {
        match (self.root.path.as_str(), name) {
            (root, "") => root.to_owned(),
            ("", name) => name.to_owned(),
            (root, name) => format!("{root}/{name}"),
        }
    }

    /// Runs an operation on the disk and traces it.
    fn operate<T>(
        &self,
        kind: &'static str,
        name: &str,
        f: impl FnOnce(&mut DiskState) -> io::Result<T>,
    ) -> io::Result<T> {
        crate::with(|w| {
            w.record(self.host_id, Entry::with(kind, 0, 0, name.as_bytes()));
            f(writable(w, self.host_id, self.process)?)
        })
    }

    fn file(&self, path: &str, inode: InodeId) -> SimFile {
        SimFile {
            host_id: self.host_id,
            process: self.process,
            inode,
            is_log: path.contains("raft/wal/"),
        }
    }

    fn look<T>(&self, f: impl FnOnce(&DiskState) -> io::Result<T>) -> io::Result<T> {
        crate::with(|w| f(disk_state(w, self.host_id, self.process)?))
    }
}

impl Disk for SimDisk {
    type File = SimFile;

    fn open(&self, name: &str) -> io::Result<SimFile> {
        check_access(self.host_id, self.process)?;
        let path = self.path(name);
        crate::with(|w| disk_state(w, self.host_id, self.process)?.open(&path))
            .map(|inode| self.file(&path, inode))
    }

    fn create(&self, name: &str) -> io::Result<SimFile> {
        let path = self.path(name);
        // As in production, where a lack of descriptors is reported as a lack of space.
        crate::with(|w| w.host(self.host_id).take_descriptor())
            .map_err(|_| io::ErrorKind::StorageFull)?;
        check_space(self.host_id, self.process, "disk.no-space.create")?;
        self.operate("disk.create", name, |disk_state| disk_state.create(&path))
            .map(|inode| self.file(&path, inode))
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let path = self.path(name);
        let inode = self.look(|disk_state| disk_state.names.file(&path))?;
        check_sectors(self.host_id, self.process, inode, 0..u64::MAX)?;
        self.look(|disk_state| disk_state.content(&path))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        check_access(self.host_id, self.process)?;
        self.look(|disk_state| Ok(disk_state.names.files_in(&self.path(dir))))
    }

    fn create_dir(&self, dir: &str) -> io::Result<()> {
        let path = self.path(dir);
        self.operate("disk.create-dir", dir, |disk_state| {
            disk_state.names.create_dir(&path)
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let (from, to) = (self.path(from), self.path(to));
        // F10. A power loss rarely falls into this window, and other servers' copies then hide the damage.
        if judges("F10-synced-before-rename", must_be_durable(&from))
            && self
                .look(|disk_state| disk_state.has_unsynced_writes(&from))
                .unwrap_or(false)
        {
            crate::with(|w| {
                w.fail(
                    "F10-synced-before-rename",
                    format!("{} renames {from} before it is synced", self.host_id),
                )
            });
        }
        check_space(self.host_id, self.process, "disk.no-space.rename")?;
        self.operate("disk.rename", &format!("{from} {to}"), |disk_state| {
            let replaced = disk_state.names.rename(&from, &to)?;
            disk_state.release(replaced);
            Ok(())
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path(name);
        self.operate("disk.remove", name, |disk_state| {
            let removed = disk_state.names.remove(&path)?;
            disk_state.release(Some(removed));
            Ok(())
        })
    }

    async fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let path = self.path(dir);
        let (covered, time) = crate::with(|w| {
            let disk_state = disk_state(w, self.host_id, self.process)?;
            Ok::<_, io::Error>((disk_state.names.changes(), disk_state.sync_time()))
        })?;
        syncing(self.host_id, time).await;
        check_space(self.host_id, self.process, "disk.no-space.sync-dir")?;

        crate::with(|w| {
            w.record(
                self.host_id,
                Entry::with("disk.sync-dir", covered, 0, dir.as_bytes()),
            );
            let disk_state = disk_state(w, self.host_id, self.process)?;
            if disk_state.fails_sync() {
                return Err(failure(w, self.host_id, IO_ERROR));
            }
            if disk_state.hardware.fsync_mode == FsyncMode::Honest {
                disk_state.settle_names(&path, covered);
            }
            Ok(())
        })
    }

    fn lock(&self) -> io::Result<()> {
        crate::with(|w| {
            disk_state(w, self.host_id, self.process)?.lock(&self.root.path, self.root.mount)
        })
    }

    fn free_bytes(&self) -> io::Result<u64> {
        check_access(self.host_id, self.process)?;
        self.look(|disk_state| Ok(disk_state.free_bytes()))
    }
}

impl SimFile {
    fn with<T>(&self, f: impl FnOnce(&mut DiskState, InodeId) -> io::Result<T>) -> io::Result<T> {
        crate::with(|w| f(disk_state(w, self.host_id, self.process)?, self.inode))
    }

    fn operate<T>(
        &self,
        entry: Entry,
        f: impl FnOnce(&mut DiskState, InodeId) -> io::Result<T>,
    ) -> io::Result<T> {
        crate::with(|w| {
            w.record(self.host_id, entry);
            f(writable(w, self.host_id, self.process)?, self.inode)
        })
    }

    fn note(&self, w: &mut World, events: Vec<OnDisk>) {
        let (at, disk, server, process, file) = (
            w.now(),
            w.host(self.host_id).disk,
            self.host_id,
            self.process,
            self.inode,
        );
        let events = events
            .into_iter()
            .filter(|_| self.is_log)
            .map(|what| DiskEvent {
                at,
                server,
                disk,
                process,
                file,
                what,
            });
        w.raft_audit.disks.extend(events);
    }

    fn entry(&self, kind: &'static str, number: u64) -> Entry {
        Entry::plain(kind, self.inode, number)
    }
}

impl DiskFile for SimFile {
    fn size(&self) -> io::Result<u64> {
        self.with(|disk_state, inode| Ok(disk_state.inode(inode)?.visible.size()))
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        let bytes = offset..offset.saturating_add(buf.len() as u64);
        check_sectors(self.host_id, self.process, self.inode, bytes)?;
        self.with(|disk_state, inode| disk_state.inode(inode)?.visible.read(offset, buf))
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        check_space(self.host_id, self.process, "disk.no-space.write")?;

        let entry = Entry {
            len: bytes.len(),
            digest: digest(bytes),
            ..self.entry("disk.write", offset)
        };
        self.operate(entry, |disk_state, inode| {
            disk_state.claim(inode, offset + bytes.len() as u64)?;
            disk_state.inode_mut(inode)?.write(offset, bytes);
            Ok(())
        })
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        check_space(self.host_id, self.process, "disk.no-space.allocate")?;
        self.operate(self.entry("disk.allocate", size), |disk_state, inode| {
            disk_state.claim(inode, size)?;
            disk_state.inode_mut(inode)?.allocate(size);
            Ok(())
        })
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.operate(self.entry("disk.set-size", size), |disk_state, inode| {
            disk_state.inode_mut(inode)?.set_size(size);
            Ok(())
        })
    }

    async fn sync(&self) -> io::Result<()> {
        let (covered, time) = self.with(|disk_state, inode| {
            Ok((disk_state.inode(inode)?.written(), disk_state.sync_time()))
        })?;
        syncing(self.host_id, time).await;

        if let Err(error) = check_space(self.host_id, self.process, "disk.no-space.sync") {
            self.with(|disk_state, inode| {
                disk_state.inode_mut(inode)?.forget_unsynced(covered);
                Ok(())
            })?;
            return Err(error);
        }

        crate::with(|w| {
            w.record(self.host_id, self.entry("disk.sync", covered));
            let disk_state = disk_state(w, self.host_id, self.process)?;
            let (failed, fsync_mode) = (disk_state.fails_sync(), disk_state.hardware.fsync_mode);
            let inode: &mut Inode = disk_state.inode_mut(self.inode)?;
            if failed {
                // The pages are clean now and will never be written: a second sync would claim success.
                inode.forget_unsynced(covered);
                self.note(w, vec![OnDisk::FailedSync]);
                return Err(failure(w, self.host_id, IO_ERROR));
            }
            if fsync_mode == FsyncMode::Honest {
                let writes = inode.unsynced_writes(covered).filter(|_| self.is_log);
                let records = writes
                    .flat_map(|(offset, bytes)| wal::records(offset, bytes))
                    .collect();
                inode.settle(covered);
                self.note(w, records);
            }
            Ok(())
        })
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        crate::try_with(|w| {
            if let Ok(disk_state) = disk_state(w, self.host_id, self.process) {
                disk_state.close(self.inode);
            }
        });
    }
}

impl DirEntry {
    /// The file behind the name.
    fn inode(self) -> Option<InodeId> {
        match self {
            DirEntry::File(inode) => Some(inode),
            DirEntry::Directory => None,
        }
    }
}
