//! When a snapshot is due, and what of the log stays behind it: both are counted in entries and in bytes.
//!
//! Entries alone say little: one key of 500 kB that is written over and over fills gigabytes before 16,384 of them are
//! there. So a snapshot is also due once the log behind the last one is as long as the state, and no more than that of
//! it is kept for followers that are behind. Each byte written to the log then costs at most one more in a snapshot,
//! however large the state is. What is small (below [`MIN_LOG_BYTES`]) is left alone.
//!
//! On a small disk the log must not take the room that the next snapshot needs, since only that gives the log's own
//! back. The next snapshot is at most as long as the last one and the log behind it together. So much is kept free: the
//! log stops there and refuses writes ([`DiskSpace::Short`]) until the snapshot, which began before it came to that, is
//! done. If somebody else fills the disk, room is made of what is ours: first what the last snapshot covers, then the
//! snapshot before it, last a segment that the log keeps ready.

use super::handle::RaftInner;
use super::log_disk::{DiskSpace, kept_free};
use super::snapshot;
use super::types::{LogId, Types};
use super::wal::SEGMENT_BYTES;
use crate::model::simulation::{if_planted, is_planted};
use crate::model::{Index, Instant};
use crate::runtime::{Disk, Elapsed, Runtime, timeout};
use openraft::errors::Fatal;
use openraft::rt::watch::WatchReceiver as _;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A log up to this long is no reason for a snapshot, and is kept behind one.
const MIN_LOG_BYTES: u64 = 32 << 20;
/// So much before the log has to stop the snapshot is begun: it grows by segments of 4 MiB, each of which the next
/// snapshot may be longer by, too.
const HEAD_START: u64 = 16 << 20;
/// What the log can lend to a snapshot: one of its segments.
const RESERVE: u64 = SEGMENT_BYTES;

const _: () =
    assert!(HEAD_START >= 2 * SEGMENT_BYTES, "the log can grow by a segment, and the snapshot with it, before the log has to stop");

/// How long to wait before looking again while there is no room.
const SHORT_PAUSE: Duration = Duration::from_secs(1);

/// Makes snapshots when they are due and gives the log before them up.
pub(super) async fn keep_log_short<R: Runtime>(raft: Weak<RaftInner<R>>) {
    let Some((mut interval, grown)) = raft.upgrade().map(|inner| (inner.tuning.snapshot_interval, inner.space.grown())) else { return };
    // The log is to leave room for a snapshot from the start.
    let _ = raft.upgrade().map(|inner| CompactionState::of(&inner));
    let mut count_at = spread::<R>(interval);
    let mut look_at = count_at;
    loop {
        tokio::select! {
            biased;
            () = R::sleep_until(look_at) => {}
            () = grown.notified() => {}
        }
        let Some(inner) = raft.upgrade() else { return };
        let counts = R::now() >= count_at;
        let interval_before = std::mem::replace(&mut interval, inner.compaction.load().snapshot_interval);
        if counts || interval != interval_before {
            count_at = spread::<R>(interval);
        }
        if look(&inner, counts).await.is_err() {
            return;
        }
        look_at = match inner.space.space() {
            DiskSpace::Enough => count_at,
            DiskSpace::Short => count_at.min(R::now() + SHORT_PAUSE),
        };
    }
}

/// After `interval` and up to as much again by chance, so that the servers of a cluster do not all write at once.
fn spread<R: Runtime>(interval: Duration) -> Instant {
    let spread = interval.as_nanos().max(1) as u64;
    R::now() + interval + Duration::from_nanos(R::random() % spread)
}

/// Where log, snapshots and disk stand.
#[derive(Debug, Clone, Copy)]
struct CompactionState {
    /// The last entry applied.
    applied: Index,
    /// The last entry that the newest snapshot holds.
    snapshot: Index,
    /// That snapshot's length.
    snapshot_bytes: u64,
    /// Bytes of the entries behind it.
    log_bytes: u64,
    /// Bytes that can still be written.
    free: u64,
    /// Bytes of proposals on their way into the log.
    under_way: u64,
}

impl CompactionState {
    fn of<R: Runtime>(inner: &RaftInner<R>) -> CompactionState {
        let (applied, snapshot) = {
            let metrics = inner.core.data_metrics();
            let metrics = metrics.borrow_watched();
            (index::<R>(&metrics.last_applied), index::<R>(&metrics.snapshot))
        };
        let snapshot_bytes = inner.snapshots.current().map_or(0, |(_, file)| file.bytes);
        let log_bytes = inner.space.bytes_after(snapshot);
        // A disk that cannot be asked is no reason to stop: writing to it will tell.
        let free = inner.snapshots.disk().free_bytes().unwrap_or(u64::MAX);
        inner.space.keep_room_for_snapshot(snapshot, snapshot_bytes);
        CompactionState { applied, snapshot, snapshot_bytes, log_bytes, free, under_way: inner.under_way.load(Ordering::Acquire) }
    }

    /// How many entries the next snapshot would hold that this one does not.
    fn entries(&self) -> u64 {
        self.applied.saturating_sub(self.snapshot)
    }

    /// The next snapshot is at most as long.
    fn next_snapshot(&self) -> u64 {
        self.snapshot_bytes + self.log_bytes
    }

    fn kept_free(&self) -> u64 {
        kept_free(self.free, self.next_snapshot(), self.under_way)
    }

    /// Whether the log will soon have to stop.
    fn is_tight(&self) -> bool {
        self.free < self.kept_free().saturating_add(HEAD_START)
    }

    /// Bytes of log kept behind the snapshot, for followers.
    fn trailing_bytes(&self) -> u64 {
        if self.is_tight() { 0 } else { MIN_LOG_BYTES.max(self.snapshot_bytes).min(self.free / 4) }
    }

    fn is_due(&self, threshold: Option<u64>, space: DiskSpace) -> bool {
        let entries = self.entries();
        let by_entries = threshold.is_some_and(|threshold| entries >= threshold);
        let by_bytes = self.log_bytes >= MIN_LOG_BYTES.max(self.snapshot_bytes);
        // A large state on a disk that is nearly full is not written again for every segment.
        let by_space =
            space == DiskSpace::Short || (self.is_tight() && self.log_bytes >= HEAD_START.min(self.free / 4).max(self.snapshot_bytes / 4));
        entries > 0 && (by_entries || by_bytes || by_space)
    }
}

/// Makes a snapshot if one is due, by the number of entries only if that `counts` now.
async fn look<R: Runtime>(inner: &Arc<RaftInner<R>>, counts: bool) -> Result<(), Fatal<Types<R>>> {
    let threshold = counts.then_some(inner.compaction.load().snapshot_threshold);
    let mut standing = CompactionState::of(inner);
    if inner.space.space() == DiskSpace::Short && !is_planted("entries-only") {
        make_room(inner, standing).await?;
        standing = CompactionState::of(inner);
    }
    let mut is_due = standing.is_due(threshold, inner.space.space());
    if_planted!("entries-only" => is_due = threshold.is_some_and(|threshold| standing.entries() >= threshold));
    let is_made = is_due && fits(inner, standing).await;
    inner.stays_short.store(!is_made && inner.space.space() == DiskSpace::Short, Ordering::Release);
    if is_made { compact(inner, standing.snapshot).await } else { Ok(()) }
}

/// Makes a snapshot that goes beyond entry `before` and gives up what of the log it covers, but for what followers may
/// need.
pub(super) async fn compact<R: Runtime>(inner: &Arc<RaftInner<R>>, before: Index) -> Result<(), Fatal<Types<R>>> {
    inner.core.trigger().snapshot().await?;
    let mut metrics = inner.core.data_metrics();
    // The log goes on meanwhile, and may run out of room. Or the snapshot finds none although the disk has some: a
    // quota is used up.
    while let Err(Elapsed) = timeout::<R, _>(SHORT_PAUSE, metrics.wait_until(|now| index::<R>(&now.snapshot) > before)).await {
        if inner.closing.load(Ordering::Acquire) {
            return Ok(());
        }
        let standing = CompactionState::of(inner);
        if inner.space.space() == DiskSpace::Short {
            make_room(inner, standing).await?;
            lend_reserve(inner);
        }
    }
    let standing = CompactionState::of(inner);
    let mut trailing = standing.trailing_bytes();
    if_planted!("entries-only" => trailing = u64::MAX);
    purge(inner, standing, trailing).await?;
    inner.space.take_reserve_back();
    Ok(())
}

/// Gives up what is only kept for followers that are behind and for a snapshot that cannot be read back.
async fn make_room<R: Runtime>(inner: &RaftInner<R>, standing: CompactionState) -> Result<(), Fatal<Types<R>>> {
    if let Err(error) = inner.snapshots.drop_older() {
        tracing::warn!(%error, "an old snapshot cannot be removed to make room");
    }
    purge(inner, standing, 0).await
}

/// Gives the log up to the newest snapshot up, but for its last `trailing` bytes and `raft_trailing_logs` entries,
/// whichever are fewer.
async fn purge<R: Runtime>(inner: &RaftInner<R>, standing: CompactionState, trailing: u64) -> Result<(), Fatal<Types<R>>> {
    let by_bytes = inner.space.last_to_purge(standing.snapshot, trailing);
    let by_entries = standing.snapshot.checked_sub(inner.compaction.load().trailing_logs);
    match by_bytes.max(by_entries) {
        Some(last) => inner.core.trigger().purge_log(last).await,
        None => Ok(()),
    }
}

/// Whether a snapshot of the state as it is now finds room. Begun without, it would wait for room and hold that old
/// state until there is.
async fn fits<R: Runtime>(inner: &RaftInner<R>, standing: CompactionState) -> bool {
    if standing.free >= standing.kept_free() {
        return true;
    }
    let state = inner.published.view().state.clone();
    let Ok(needed) = R::spawn_blocking(move || snapshot::length_of(&state)).await else { return true };
    let free = || inner.snapshots.disk().free_bytes().unwrap_or(u64::MAX);
    if needed <= free() {
        return true;
    }
    // As long as writes are taken the log may need it more.
    let would_help = inner.space.space() == DiskSpace::Short && needed <= free().saturating_add(RESERVE);
    if would_help && lend_reserve(inner) {
        if needed <= free() {
            return true;
        }
        inner.space.take_reserve_back();
    }
    if !inner.stays_short.load(Ordering::Acquire) {
        tracing::warn!(
            needed,
            free = free(),
            "no space for a snapshot of the state, which would shorten the log: free some, or delete keys"
        );
    }
    false
}

/// Has the log give up a segment that it keeps ready. Whether it did.
fn lend_reserve<R: Runtime>(inner: &RaftInner<R>) -> bool {
    inner.space.lend_reserve().unwrap_or_else(|error| {
        tracing::warn!(%error, "a segment kept ready for the log cannot be removed to make room for a snapshot");
        false
    })
}

fn index<R: Runtime>(id: &Option<LogId<R>>) -> Index {
    id.as_ref().map_or(0, |id| id.index())
}

#[cfg(test)]
mod tests {
    use super::{CompactionState, DiskSpace, MIN_LOG_BYTES};

    const MIB: u64 = 1 << 20;

    fn standing(snapshot: u64, log: u64, free: u64) -> CompactionState {
        CompactionState {
            applied: 500,
            snapshot: 100,
            snapshot_bytes: snapshot * MIB,
            log_bytes: log * MIB,
            free: free * MIB,
            under_way: 0,
        }
    }

    #[test]
    fn a_snapshot_is_due_once_the_log_is_as_long_as_the_state_however_few_its_entries() {
        let due = |snapshot, log| standing(snapshot, log, 100_000).is_due(Some(16_384), DiskSpace::Enough);
        assert!(!due(0, 31) && due(0, 32), "{MIN_LOG_BYTES}");
        assert!(!due(1000, 999) && due(1000, 1000), "a large state is not written for little");
        assert!(standing(0, 0, 100_000).is_due(Some(400), DiskSpace::Enough));
        assert!(!standing(0, 0, 100_000).is_due(None, DiskSpace::Enough));
    }

    #[test]
    fn on_a_small_disk_it_is_due_while_there_is_room_for_it() {
        assert!(!standing(0, 16, 70).is_due(None, DiskSpace::Enough));
        assert!(standing(0, 27, 49).is_due(None, DiskSpace::Enough));
        assert!(standing(0, 27, 49).kept_free() < 45 * MIB, "the log has not stopped yet");
        assert!(!standing(400, 90, 100).is_due(None, DiskSpace::Enough) && standing(400, 100, 100).is_due(None, DiskSpace::Enough));
        assert!(standing(400, 1, 1).is_due(None, DiskSpace::Short));
    }

    #[test]
    fn what_is_kept_behind_it_is_bounded_by_the_state_and_by_the_disk() {
        assert_eq!(standing(1, 0, 100_000).trailing_bytes(), MIN_LOG_BYTES);
        assert_eq!(standing(1000, 0, 100_000).trailing_bytes(), 1000 * MIB);
        assert_eq!(standing(1, 0, 80).trailing_bytes(), 20 * MIB);
        assert_eq!(standing(1000, 0, 1000).trailing_bytes(), 0);
    }
}
