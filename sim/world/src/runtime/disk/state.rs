//! One host's disk: its files, its capacity, its faults.

use super::inode::{Flaw, FsyncMode, Inode, InodeId};
use super::names::Names;
use muster_raft::wal::RECORDS;
use sim_record::Prng;
use sim_record::observation::OnDisk;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Duration;

/// The disk's properties and faults. Rates are in parts per million of the operations.
#[derive(Debug, Clone, PartialEq)]
pub struct DiskConfig {
    /// The size of the disk in bytes.
    pub capacity: u64,
    /// Time a sync takes.
    pub sync_time: Range<Duration>,
    /// Writes, creations and renames that fail with EIO.
    pub write_errors: u32,
    /// Syncs that fail with EIO, after which their data never becomes durable.
    pub sync_errors: u32,
    /// Writes, creations, renames and syncs that fail with ENOSPC or EDQUOT. Such a sync drops its data too.
    pub space_errors: u32,
    /// Opens, reads and listings that fail for another reason than the medium.
    pub access_errors: u32,
    /// After this many more writes and syncs, one fails with EIO.
    pub fails_in: Option<u64>,
    /// Whether every change fails with EROFS.
    pub is_read_only: bool,
    /// Whether syncs hang.
    pub is_stalled: bool,
    /// Whether all operations hang.
    pub is_hung: bool,
    /// Whether `fsync` really persists.
    pub fsync_mode: FsyncMode,
}

impl Default for DiskConfig {
    fn default() -> DiskConfig {
        DiskConfig {
            capacity: 1 << 40,
            sync_time: Duration::from_millis(1)..Duration::from_millis(4),
            write_errors: 0,
            sync_errors: 0,
            space_errors: 0,
            access_errors: 0,
            fails_in: None,
            is_read_only: false,
            is_stalled: false,
            is_hung: false,
            fsync_mode: FsyncMode::Honest,
        }
    }
}

/// The contents of a disk, durable and unsynced.
#[derive(Clone)]
pub struct DiskState {
    /// The disk's current properties and faults.
    pub hardware: DiskConfig,
    /// Names of files.
    pub(super) names: Names,
    inodes: BTreeMap<InodeId, Inode>,
    next_inode: InodeId,
    mounts: u64,
    /// Locked directories and the mount that has each.
    locks: BTreeMap<String, u64>,
    pub(super) rng: Prng,
}

impl DiskState {
    /// An empty disk.
    pub fn new(rng: Prng) -> DiskState {
        DiskState {
            hardware: DiskConfig::default(),
            names: Names::default(),
            inodes: BTreeMap::new(),
            next_inode: 1,
            mounts: 0,
            locks: BTreeMap::new(),
            rng,
        }
    }

    /// Bytes in use. A file without name or handle takes none, as on ext4 and XFS, although a power loss may bring it
    /// back until its directory is synced.
    pub fn used_bytes(&self) -> u64 {
        let named = self.names.named();
        self.inodes
            .iter()
            .filter(|(id, inode)| inode.handles > 0 || named.contains(id))
            .map(|(_, inode)| inode.space())
            .sum()
    }

    /// Bytes that can still be written.
    pub fn free_bytes(&self) -> u64 {
        self.hardware.capacity.saturating_sub(self.used_bytes())
    }

    /// Releases the handles and locks of a dead process.
    pub fn owner_ends(&mut self) {
        self.locks.clear();
        self.inodes.values_mut().for_each(|inode| inode.handles = 0);
        self.sweep();
    }

    /// Simulates a power loss. Returns the number of files with a torn write.
    pub fn lose_power(&mut self) -> u64 {
        let mut torn = 0;
        for inode in self.inodes.values_mut() {
            torn += u64::from(inode.lose_power(&mut self.rng));
        }
        self.names.lose_power(&mut self.rng);
        self.owner_ends();
        torn
    }

    /// The files in `directory`, sorted, without their path.
    pub fn files_in(&self, directory: &str) -> Vec<String> {
        self.names.files_in(directory)
    }

    /// The whole content of a file.
    pub fn content(&self, path: &str) -> io::Result<Vec<u8>> {
        let inode = self.inode(self.names.file(path)?)?;
        let mut bytes = vec![0; inode.visible.size() as usize];
        inode.visible.read(0, &mut bytes)?;
        Ok(bytes)
    }

    /// The records in a segment of Raft's log.
    pub fn log_records(&self, path: &str) -> Vec<OnDisk> {
        let content = self.content(path).unwrap_or_default();
        let records = content.get(RECORDS as usize..).unwrap_or_default();
        super::wal::records(RECORDS, records)
    }

    /// Truncates a file durably, behind its owner's back.
    pub fn cut_short(&mut self, path: &str, size: u64) -> io::Result<()> {
        let id = self.names.file(path)?;
        let inode = self.inode_mut(id)?;
        inode.set_size(size);
        inode.settle(inode.written());
        Ok(())
    }

    /// Overwrites bytes of a file durably, behind its owner's back.
    pub fn damage(&mut self, path: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let inode = self.inode_mut(self.names.file(path)?)?;
        inode.write(offset, bytes);
        inode.settle(inode.written());
        Ok(())
    }

    /// The paths of all files, sorted.
    pub fn paths(&self) -> Vec<String> {
        self.names.paths()
    }

    /// Gives a file a defect.
    pub fn spoil(&mut self, path: &str, offset: u64, flaw: Flaw) -> io::Result<()> {
        self.inode_mut(self.names.file(path)?)?.spoil(offset, flaw);
        Ok(())
    }

    /// Removes the defects of a file.
    pub fn mend(&mut self, path: &str) -> io::Result<()> {
        self.inode_mut(self.names.file(path)?)?.mend();
        Ok(())
    }

    /// The offsets of a file's defects. A missing file has none.
    pub fn flaws(&self, path: &str) -> Vec<u64> {
        let inode = self.names.file(path).and_then(|id| self.inode(id));
        inode.map_or_else(
            |_| Vec::new(),
            |inode| inode.flaws.keys().copied().collect(),
        )
    }

    /// A crash-consistent copy on healthy hardware, as a snapshot of the volume would be.
    pub fn image(&self) -> DiskState {
        let mut image = self.clone();
        image.hardware = DiskConfig::default();
        image.lose_power();
        image
    }

    /// Writes a file durably, as an operator does while the process is down.
    pub fn put(&mut self, directory: &str, name: &str, bytes: &[u8]) -> io::Result<()> {
        let path = format!("{directory}/{name}");
        let inode = self.create(&path)?;
        self.close(inode);
        self.settle_names(directory, self.names.changes());
        self.damage(&path, 0, bytes)
    }

    /// Whether a power loss could tear the file.
    pub(super) fn has_unsynced_writes(&self, path: &str) -> io::Result<bool> {
        let inode = self.inode(self.names.file(path)?)?;
        Ok(self.hardware.fsync_mode == FsyncMode::Honest
            && (inode.unsynced_writes(inode.written()).next().is_some()
                || inode.has_dropped_writes()))
    }

    pub(super) fn inode(&self, id: InodeId) -> io::Result<&Inode> {
        self.inodes
            .get(&id)
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(super) fn inode_mut(&mut self, id: InodeId) -> io::Result<&mut Inode> {
        self.inodes
            .get_mut(&id)
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    pub(super) fn open(&mut self, path: &str) -> io::Result<InodeId> {
        let id = self.names.file(path)?;
        self.inode_mut(id)?.handles += 1;
        Ok(id)
    }

    pub(super) fn create(&mut self, path: &str) -> io::Result<InodeId> {
        match self.names.file(path) {
            Ok(id) => {
                let inode = self.inode_mut(id)?;
                inode.set_size(0);
                inode.handles += 1;
                Ok(id)
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                let id = self.next_inode;
                self.names.create(path, id)?;
                self.next_inode += 1;
                let mut inode = Inode::default();
                inode.handles = 1;
                self.inodes.insert(id, inode);
                Ok(id)
            }
            Err(e) => Err(e),
        }
    }

    pub(super) fn close(&mut self, id: InodeId) {
        if let Some(inode) = self.inodes.get_mut(&id) {
            inode.handles -= 1;
        }
        self.release(Some(id));
    }

    /// Frees a file that has neither name nor handle.
    pub(super) fn release(&mut self, id: Option<InodeId>) {
        let Some(id) = id else { return };
        if self.inodes.get(&id).is_some_and(|inode| inode.handles == 0) && !self.names.hold(id) {
            self.inodes.remove(&id);
        }
    }

    /// Makes the first `covered` changes of names in `directory` durable, and frees the files whose last name went with
    /// them.
    pub(super) fn settle_names(&mut self, directory: &str, covered: u64) {
        self.names.settle(directory, covered);
        self.sweep();
    }

    fn sweep(&mut self) {
        let names = &self.names;
        self.inodes
            .retain(|id, inode| inode.handles > 0 || names.hold(*id));
    }

    /// Reserves space for a file of `size` bytes, or fails with `StorageFull`.
    pub(super) fn claim(&mut self, id: InodeId, size: u64) -> io::Result<()> {
        let grows_by = size.saturating_sub(self.inode(id)?.space());
        if grows_by > 0 && grows_by > self.free_bytes() {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    }

    /// Number of a new mount.
    pub(super) fn mount(&mut self) -> u64 {
        self.mounts += 1;
        self.mounts
    }

    pub(super) fn lock(&mut self, path: &str, mount: u64) -> io::Result<()> {
        if self.locks.contains_key(path) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        self.locks.insert(path.to_owned(), mount);
        Ok(())
    }

    pub(super) fn unlock(&mut self, path: &str, mount: u64) {
        if self.locks.get(path) == Some(&mount) {
            self.locks.remove(path);
        }
    }

    pub(super) fn sync_time(&mut self) -> Duration {
        self.rng.duration(&self.hardware.sync_time)
    }

    pub(super) fn fails_write(&mut self) -> bool {
        self.rng.chance(self.hardware.write_errors) || self.counts_down()
    }

    pub(super) fn fails_sync(&mut self) -> bool {
        self.rng.chance(self.hardware.sync_errors) || self.counts_down()
    }

    /// The error of a change that finds no space although the disk reports some.
    pub(super) fn space_error(&mut self) -> Option<io::Error> {
        const KINDS: [io::ErrorKind; 2] =
            [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];

        let share = self.hardware.space_errors;
        (share > 0 && self.rng.chance(share)).then(|| (*self.rng.pick(&KINDS)).into())
    }

    /// The error of an access that the medium would have served.
    pub(crate) fn access_error(&mut self) -> Option<io::Error> {
        const KINDS: [io::ErrorKind; 3] = [
            io::ErrorKind::OutOfMemory,
            io::ErrorKind::PermissionDenied,
            io::ErrorKind::StaleNetworkFileHandle,
        ];

        let share = self.hardware.access_errors;
        (share > 0 && self.rng.chance(share)).then(|| (*self.rng.pick(&KINDS)).into())
    }

    fn counts_down(&mut self) -> bool {
        let left = self.hardware.fails_in;
        self.hardware.fails_in = left.and_then(|left| left.checked_sub(1));
        left == Some(0)
    }
}
