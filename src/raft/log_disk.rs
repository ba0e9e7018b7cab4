//! The log's disk space, and how the log shares it with snapshots.

use super::active_format::ActiveFormat;
use super::meters::SharedMeter;
use muster_model::Index;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::Notify;

/// Whether the log's disk has space for more entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskSpace {
    /// There is space for the log and the next snapshot.
    Enough,
    /// Proposals are refused until there is space again.
    Short,
}

/// The margin kept free beyond the next snapshot, or an eighth of the free space if that is less.
const LEEWAY: u64 = 16 << 20;

/// How much of the `free` bytes the log must leave for a snapshot of at most `snapshot` bytes. It includes the
/// proposals in flight, which are still written after the log stops accepting new ones.
pub(super) fn kept_free(free: u64, snapshot: u64, under_way: u64) -> u64 {
    snapshot.saturating_add(LEEWAY.min(free / 8).max(under_way))
}

/// The log's view of its disk. It is called for every proposal, so it only reads cached values.
///
/// Where a log cannot outgrow its disk, a closure that returns the [`DiskSpace`] is enough.
pub trait LogDisk: Send + Sync {
    /// Whether there is space for more entries.
    fn space(&self) -> DiskSpace;

    /// Whether a leader's next entries may not fit even in the preallocated space. They would hold up the purge that
    /// frees the disk.
    fn is_exhausted(&self) -> bool {
        false
    }

    /// Whether an entry fits that is larger than the preallocated space. One that does not would hold up all records
    /// after it, even the purge that frees the disk.
    fn can_grow_by(&self, _bytes: u64) -> bool {
        true
    }

    /// The bytes that wait in memory for the disk.
    fn unsynced_bytes(&self) -> u64 {
        0
    }

    /// Bytes of the entries after `index`.
    fn bytes_after(&self, _index: Index) -> u64 {
        0
    }

    /// The last entry to purge so that those up to `end` take at most `bytes`; `None` if they already do.
    fn last_to_purge(&self, _end: Index, _bytes: u64) -> Option<Index> {
        None
    }

    /// Reserves space for the next snapshot. The last one ends at entry `last` and has `bytes` bytes.
    fn keep_room_for_snapshot(&self, _last: Index, _bytes: u64) {}

    /// The bytes of the proposals in flight. Each proposer adds its own, and subtracts them when it is done.
    fn under_way(&self) -> Arc<AtomicU64> {
        Arc::default()
    }

    /// Frees the spare preallocated space for a snapshot that does not fit. Returns whether there was any.
    fn lend_reserve(&self) -> std::io::Result<bool> {
        Ok(false)
    }

    /// Lets the log preallocate again, after the snapshot was written or abandoned.
    fn take_reserve_back(&self) {}

    /// Tells the log which layout its entries may have. Called once, before the first append.
    fn follow_format(&self, _active: ActiveFormat) {}

    /// The latency of the log's fsyncs.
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
