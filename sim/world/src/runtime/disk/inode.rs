//! An inode: its visible content, and the durable content that survives a power loss.

use super::content::Content;
use sim_record::Prng;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// An inode number.
pub type InodeId = u64;

/// The unit of atomic writes.
const SECTOR: u64 = 512;

/// Whether `fsync` really persists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FsyncMode {
    /// Synced writes are durable.
    Honest,
    /// `fsync` returns without persisting: a planted fault that an invariant must detect.
    Lying,
}

/// A defect of the medium. It lasts until its place is overwritten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// This bit of a byte has flipped.
    FlippedBit(u8),
    /// Reads of the sector fail with EIO.
    BadSector,
}

impl Flaw {
    /// The bytes that it spoils if it lies at `offset`.
    pub fn extent(self, offset: u64) -> Range<u64> {
        let size = match self {
            Flaw::FlippedBit(_) => 1,
            Flaw::BadSector => SECTOR,
        };
        let start = offset / size * size;
        start..start + size
    }

    /// Whether, lying at `offset`, it spoils any of `bytes`.
    pub fn touches(self, offset: u64, bytes: &Range<u64>) -> bool {
        let extent = self.extent(offset);
        extent.start.max(bytes.start) < extent.end.min(bytes.end)
    }
}

#[derive(Debug, Clone)]
enum FileChange {
    Write(u64, Vec<u8>),
    Resize(u64),
}

/// A file's content.
#[derive(Debug, Clone, Default)]
pub struct Inode {
    /// The content that reads see, including unsynced writes.
    pub visible: Content,
    /// Open handles.
    pub handles: u32,
    /// Its defects, by offset.
    pub flaws: BTreeMap<u64, Flaw>,
    durable: Content,
    unsynced: VecDeque<FileChange>,
    /// The writes that a failed sync has dropped, and that were not repeated since.
    dropped: Vec<Range<u64>>,
    settled: u64,
    reserved: u64,
}

impl Inode {
    /// Changes made so far.
    pub fn written(&self) -> u64 {
        self.settled + self.unsynced.len() as u64
    }

    /// Disk space taken, in bytes.
    pub fn space(&self) -> u64 {
        self.reserved
    }

    /// Writes; visible at once.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) {
        let written = offset..offset + bytes.len() as u64;
        self.flaws.retain(|at, flaw| !flaw.touches(*at, &written));
        self.dropped
            .retain(|lost| lost.start < written.start || written.end < lost.end);

        self.visible.write(offset, bytes);
        self.reserved = self.reserved.max(offset + bytes.len() as u64);
        self.unsynced
            .push_back(FileChange::Write(offset, bytes.to_vec()));
    }

    /// Adds a defect. It shows at once, as if the page cache had dropped the page.
    pub fn spoil(&mut self, offset: u64, flaw: Flaw) {
        self.flaws.insert(offset, flaw);

        if let Flaw::FlippedBit(bit) = flaw {
            for content in [&mut self.visible, &mut self.durable] {
                let mut byte = [0];
                if content.read(offset, &mut byte).is_ok() {
                    content.write(offset, &[byte[0] ^ (1 << bit)]);
                }
            }
        }
    }

    /// Removes all defects, as if the file were restored from a backup.
    pub fn mend(&mut self) {
        for (offset, flaw) in self.flaws.clone() {
            // A second flip undoes the first.
            self.spoil(offset, flaw);
        }
        self.flaws.clear();
    }

    /// Whether a read of `bytes` meets a bad sector.
    pub fn is_unreadable(&self, bytes: &Range<u64>) -> bool {
        self.flaws
            .iter()
            .any(|(at, flaw)| *flaw == Flaw::BadSector && flaw.touches(*at, bytes))
    }

    /// Reserves space, and grows to it.
    pub fn allocate(&mut self, size: u64) {
        self.reserved = self.reserved.max(size);
        if size > self.visible.size() {
            self.visible.set_size(size);
            self.unsynced.push_back(FileChange::Resize(size));
        }
    }

    /// Truncates or extends the file. An extension takes no space until it is written.
    pub fn set_size(&mut self, size: u64) {
        self.dropped.retain(|lost| lost.start < size);
        self.flaws.retain(|at, _| *at < size);
        self.visible.set_size(size);
        self.reserved = self.reserved.min(size);
        self.unsynced.push_back(FileChange::Resize(size));
    }

    /// Makes the first `covered` changes durable. Syncs overlap, so some may be durable already.
    pub fn settle(&mut self, covered: u64) {
        for change in self.take_first(covered) {
            apply(&mut self.durable, change);
        }
    }

    /// The writes that [`settle`](Inode::settle) would make durable, with their offsets.
    pub fn unsynced_writes(&self, covered: u64) -> impl Iterator<Item = (u64, &[u8])> {
        self.unsynced
            .iter()
            .take(covered.saturating_sub(self.settled) as usize)
            .filter_map(|change| match change {
                FileChange::Write(offset, bytes) => Some((*offset, &bytes[..])),
                FileChange::Resize(_) => None,
            })
    }

    /// Drops the first `covered` changes from writeback, as a kernel does after a failed sync.
    pub fn forget_unsynced(&mut self, covered: u64) {
        for change in self.take_first(covered) {
            if let FileChange::Write(offset, bytes) = change {
                self.dropped.push(offset..offset + bytes.len() as u64);
            }
        }
    }

    /// Whether reads see a write that no sync will ever make durable.
    pub fn has_dropped_writes(&self) -> bool {
        !self.dropped.is_empty()
    }

    fn take_first(&mut self, covered: u64) -> Vec<FileChange> {
        let n = covered
            .saturating_sub(self.settled)
            .min(self.unsynced.len() as u64);
        self.settled += n;
        self.unsynced.drain(..n as usize).collect()
    }

    /// Simulates a power loss: each unsynced change is kept, dropped or torn at random. Returns whether one was torn.
    pub fn lose_power(&mut self, rng: &mut Prng) -> bool {
        let changes = self.take_first(u64::MAX);
        let mode = rng.below(4);
        let prefix = rng.below(changes.len() as u64 + 1) as usize;
        let mut torn = false;
        for (n, change) in changes.into_iter().enumerate() {
            match mode {
                0 => {}
                1 => apply(&mut self.durable, change),
                2 if n < prefix => apply(&mut self.durable, change),
                2 if n == prefix => torn |= tear(&mut self.durable, change, rng),
                2 => {}
                _ if rng.chance(500_000) => torn |= tear(&mut self.durable, change, rng),
                _ => apply(&mut self.durable, change),
            }
        }
        self.visible = self.durable.clone();
        self.dropped.clear();
        self.reserved = self.visible.size();
        self.handles = 0;
        torn
    }
}

fn apply(content: &mut Content, change: FileChange) {
    match change {
        FileChange::Write(offset, bytes) => content.write(offset, &bytes),
        FileChange::Resize(size) => content.set_size(size),
    }
}

/// Keeps a random subset of a write's sectors. The length may persist without the content. Returns whether anything was
/// lost.
fn tear(content: &mut Content, change: FileChange, rng: &mut Prng) -> bool {
    let FileChange::Write(offset, bytes) = change else {
        return true;
    };
    let end = offset + bytes.len() as u64;
    if rng.chance(500_000) {
        let size = content.size().max(end);
        content.set_size(size);
    }
    let kept_of_1024 = rng.below(1024) as u32;
    let mut at = offset;
    let mut lost = false;
    while at < end {
        let next = (at / SECTOR * SECTOR + SECTOR).min(end);
        if rng.below(1024) < u64::from(kept_of_1024) {
            content.write(at, &bytes[(at - offset) as usize..(next - offset) as usize]);
        } else {
            lost = true;
        }
        at = next;
    }
    lost
}

#[cfg(test)]
mod tests {
    use super::{Flaw, Inode, Prng};

    fn all(inode: &Inode) -> Vec<u8> {
        let mut bytes = vec![0; inode.visible.size() as usize];
        inode.visible.read(0, &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn what_was_synced_survives_every_power_loss() {
        for seed in 0..200 {
            let mut inode = Inode::default();
            inode.write(0, &[1; 3000]);
            inode.settle(inode.written());
            inode.write(3000, &[2; 3000]);
            inode.lose_power(&mut Prng::new(seed, "test", 0));
            let left = all(&inode);
            assert_eq!(left[..3000], [1; 3000]);
            assert!(left.len() <= 6000 && left[3000..].iter().all(|byte| *byte == 2 || *byte == 0));
        }
    }

    #[test]
    fn what_was_not_synced_is_kept_dropped_and_torn_in_sectors_by_turns() {
        let (mut kept, mut dropped, mut torn) = (0, 0, 0);
        for seed in 0..200 {
            let mut inode = Inode::default();
            inode.write(100, &[2; 3000]);
            inode.lose_power(&mut Prng::new(seed, "test", 0));
            let left = all(&inode);
            match left.iter().filter(|byte| **byte == 2).count() {
                3000 => kept += 1,
                0 => dropped += 1,
                _ => {
                    torn += 1;
                    let whole = |sector: &[u8]| sector.iter().all(|b| *b == sector[0]);
                    let rest = left.get(512..).unwrap_or_default();
                    assert!(rest.chunks(512).all(whole), "a sector is torn within");
                }
            }
        }
        assert!(
            kept > 10 && dropped > 10 && torn > 10,
            "{kept} {dropped} {torn}"
        );
    }

    #[test]
    fn flaws_outlast_a_power_loss_and_end_when_they_are_overwritten_or_mended() {
        let mut inode = Inode::default();
        inode.write(0, &[0; 2000]);
        inode.settle(inode.written());

        inode.spoil(7, Flaw::FlippedBit(2));
        inode.spoil(600, Flaw::BadSector);
        inode.lose_power(&mut Prng::new(1, "test", 0));
        assert_eq!(all(&inode)[7], 4);
        assert_eq!(
            [0..512, 0..513, 1023..1024, 1024..2000].map(|bytes| inode.is_unreadable(&bytes)),
            [false, true, true, false]
        );

        inode.write(512, &[0; 512]);
        assert!(!inode.is_unreadable(&(0..2000)));

        inode.mend();
        assert_eq!(all(&inode), [0; 2000]);
    }

    #[test]
    fn a_failed_sync_leaves_the_content_visible_and_never_durable() {
        let mut inode = Inode::default();
        inode.write(0, b"abc");
        inode.forget_unsynced(inode.written());
        assert_eq!(all(&inode), b"abc");
        inode.settle(inode.written());
        inode.lose_power(&mut Prng::new(1, "test", 0));
        assert_eq!(all(&inode), b"");
    }
}
