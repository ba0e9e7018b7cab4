//! What the log tells of its disk, and what it can be told to do for the snapshots beside it.

use super::meters::SharedMeter;
use crate::model::Index;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::Notify;

/// Whether the disk of the log has room for more entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskSpace {
    /// There is room for the log and the next snapshot.
    Enough,
    /// It has not: proposals are refused until it has again.
    Short,
}

/// Kept free at least, beyond what the next snapshot needs; an eighth of what is free if that is less.
const LEEWAY: u64 = 16 << 20;

/// What the log leaves free of a disk that has `free` bytes left, for a snapshot that is `snapshot` bytes long at most:
/// also as much as is under way already, since that is taken on when the log has stopped.
pub(super) fn kept_free(free: u64, snapshot: u64, under_way: u64) -> u64 {
    snapshot.saturating_add(LEEWAY.min(free / 8).max(under_way))
}

/// The disk of the log. Asked for every proposal, so it only reads what somebody else keeps up to date.
///
/// A function that says how much space there is will do where a log never outgrows its disk.
pub trait LogDisk: Send + Sync {
    /// Whether there is room for more entries.
    fn space(&self) -> DiskSpace;

    /// Whether the next entries of a leader may find no room at all, not even what is kept ready. Taken on then, they
    /// would stop openraft, and with it the snapshot that gives the disk back.
    fn is_exhausted(&self) -> bool {
        false
    }

    /// Bytes of the entries after `index`.
    fn bytes_after(&self, _index: Index) -> u64 {
        0
    }

    /// The last entry that has to go if those up to `end` are to have at most `bytes`; `None` if none has to.
    fn last_to_purge(&self, _end: Index, _bytes: u64) -> Option<Index> {
        None
    }

    /// Leaves room on the disk for the next snapshot from now on. The last one ends with entry `last` and is `bytes`
    /// long.
    fn keep_room_for_snapshot(&self, _last: Index, _bytes: u64) {}

    /// Bytes of proposals that are on their way into the log: whoever sends one adds it, and takes it off when it is
    /// over.
    fn under_way(&self) -> Arc<AtomicU64> {
        Arc::default()
    }

    /// Lends what is kept ready beyond the least the log needs to a snapshot that finds no room. Whether there was
    /// something.
    fn lend_reserve(&self) -> std::io::Result<bool> {
        Ok(false)
    }

    /// The snapshot is there, or will not be made: the log may take its reserve back.
    fn take_reserve_back(&self) {}

    /// How long it took to make entries durable.
    fn syncs(&self) -> Option<&SharedMeter> {
        None
    }

    /// Notified when the log has grown by a segment, and when there is no space for the next.
    fn grown(&self) -> Arc<Notify> {
        Arc::default()
    }
}

impl<F: Fn() -> DiskSpace + Send + Sync> LogDisk for F {
    fn space(&self) -> DiskSpace {
        self()
    }
}
