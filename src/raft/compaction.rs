//! Log compaction: when to take a snapshot, and how much log to keep after it. Both are limited by entries and by
//! bytes.
//!
//! Entries alone are not enough: overwriting one 500 kB key fills gigabytes before there are 16,384 of them. So a
//! snapshot is also due once the log since the last one is as large as the state, and no more than that is kept for
//! lagging followers. A log below [`MIN_LOG_BYTES`] is left alone. Many small entries replay slowly, so they cause
//! a snapshot too, but by default only of [`MAX_AMPLIFICATION`] times their bytes.
//!
//! A state that has shrunk to a fraction of its files gets a snapshot too, which replaces both earlier ones.
//!
//! A follower that is sent a snapshot needs all entries after it, however many snapshots the leader takes meanwhile.
//! Without them it would get one snapshot after another. They are kept up to [`CATCH_UP_FACTOR`] times those bytes.
//!
//! On a small disk the log must leave space for the next snapshot, because only a snapshot frees the log's space. That
//! snapshot is at most as large as the last one plus the log since. This much is kept free: the log refuses writes at
//! that point ([`DiskSpace::Short`]) until the snapshot, which started earlier, is done. If another process fills the
//! disk, space is freed in this order: the log that the last snapshot covers, the previous snapshot, and a preallocated
//! segment.

use super::handle::{Raft, RaftInner};
use super::log_disk::{DiskSpace, kept_free};
use super::snapshot;
use super::types::{LogId, Types};
use super::wal::SEGMENT_BYTES;
use muster_config::RaftTuning;
use muster_model::simulation::{if_planted, is_planted};
use muster_model::{Index, Instant};
use muster_runtime::{Disk, Elapsed, Runtime, timeout};
use openraft::errors::Fatal;
use openraft::rt::watch::WatchReceiver as _;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A log up to this size triggers no snapshot, and is kept after one.
const MIN_LOG_BYTES: u64 = 32 << 20;
/// The bytes of snapshot for each byte of log, unless a threshold is configured.
const MAX_AMPLIFICATION: u64 = 3;
/// Files this many times as large as the state are worth replacing. In steady state they reach twice its size.
const SHRINK_FACTOR: u64 = 3;
/// The snapshot starts this far before the log must stop. The log grows in 4 MiB segments, each of which may also
/// enlarge the snapshot.
const HEAD_START: u64 = 16 << 20;
/// The space that the log can lend to a snapshot: one segment.
const RESERVE: u64 = SEGMENT_BYTES;

const _: () = assert!(
    HEAD_START >= 2 * SEGMENT_BYTES,
    "the log can grow by a segment, and the snapshot with it, before the log has to stop"
);

/// How much more log is kept for a follower that catches up from a snapshot. One that needs more receives the state
/// far more slowly than clients write, and would never catch up.
const CATCH_UP_FACTOR: u64 = 4;
/// No log is kept for a follower that has answered no heartbeat for this long.
const MAX_FOLLOWER_SILENCE: Duration = Duration::from_secs(30);

/// The poll interval while the disk is full.
const SHORT_PAUSE: Duration = Duration::from_secs(1);

/// Takes snapshots when they are due, and purges the log that they cover.
pub(super) async fn keep_log_short<R: Runtime>(raft: Weak<RaftInner<R>>) {
    let Some((mut interval, grown)) = raft
        .upgrade()
        .map(|inner| (inner.tuning.snapshot_interval, inner.space.grown()))
    else {
        return;
    };
    // Reserves space for a snapshot from the start.
    let _ = raft.upgrade().map(|inner| CompactionState::of(&inner));
    let mut count_at = spread::<R>(interval);
    let mut look_at = count_at;
    let mut measured = 0;
    loop {
        tokio::select! {
            biased;
            () = R::sleep_until(look_at) => {}
            () = grown.notified() => {}
        }
        let Some(inner) = raft.upgrade() else { return };
        let counts = R::now() >= count_at;
        let interval_before =
            std::mem::replace(&mut interval, inner.compaction.load().snapshot_interval);
        if counts || interval != interval_before {
            count_at = spread::<R>(interval);
        }
        let is_shrunk = counts && has_shrunk(&inner, &mut measured).await;
        if look(&inner, counts, is_shrunk).await.is_err() {
            return;
        }
        look_at = match inner.space.space() {
            DiskSpace::Enough => count_at,
            DiskSpace::Short => count_at.min(R::now() + SHORT_PAUSE),
        };
    }
}

/// `interval` plus up to 100 % jitter, so that a cluster's servers do not all write snapshots at once.
fn spread<R: Runtime>(interval: Duration) -> Instant {
    let spread = interval.as_nanos().max(1) as u64;
    R::now() + interval + Duration::from_nanos(R::random() % spread)
}

/// The sizes that compaction decides by.
#[derive(Debug, Clone, Copy)]
struct CompactionState {
    /// The last entry applied.
    applied: Index,
    /// The last entry in the newest snapshot.
    snapshot: Index,
    /// That snapshot's size.
    snapshot_bytes: u64,
    /// The size of the entries after it.
    log_bytes: u64,
    /// Free disk space.
    free: u64,
    /// The size of the proposals in flight.
    under_way: u64,
}

impl CompactionState {
    fn of<R: Runtime>(inner: &RaftInner<R>) -> CompactionState {
        let (applied, snapshot) = {
            let metrics = inner.core.data_metrics();
            let metrics = metrics.borrow_watched();
            (
                index::<R>(&metrics.last_applied),
                index::<R>(&metrics.snapshot),
            )
        };
        let snapshot_bytes = inner.snapshots.current().map_or(0, |(_, file)| file.bytes);
        let log_bytes = inner.space.bytes_after(snapshot);
        // If the free space is unknown, carry on: a write will report a full disk.
        let free = inner.snapshots.disk().free_bytes().unwrap_or(u64::MAX);
        inner.space.keep_room_for_snapshot(snapshot, snapshot_bytes);
        CompactionState {
            applied,
            snapshot,
            snapshot_bytes,
            log_bytes,
            free,
            under_way: inner.under_way.load(Ordering::Acquire),
        }
    }

    /// The number of entries applied since the newest snapshot.
    fn entries(&self) -> u64 {
        self.applied.saturating_sub(self.snapshot)
    }

    /// An upper bound on the next snapshot's size.
    fn next_snapshot(&self) -> u64 {
        self.snapshot_bytes + self.log_bytes
    }

    fn kept_free(&self) -> u64 {
        kept_free(self.free, self.next_snapshot(), self.under_way)
    }

    /// Whether the log will soon have to refuse writes.
    fn is_tight(&self) -> bool {
        self.free < self.kept_free().saturating_add(HEAD_START)
    }

    /// Bytes of log to keep before the snapshot's index, for followers.
    fn trailing_bytes(&self) -> u64 {
        if self.is_tight() {
            0
        } else {
            MIN_LOG_BYTES.max(self.snapshot_bytes).min(self.free / 4)
        }
    }

    /// The same for a follower that catches up from a snapshot.
    fn catch_up_bytes(&self) -> u64 {
        (self.trailing_bytes() * CATCH_UP_FACTOR).min(self.free / 4)
    }

    /// The entries after which a snapshot is due, if any number is enough.
    fn threshold(&self, tuning: &RaftTuning) -> Option<u64> {
        let is_worthwhile = self.log_bytes.saturating_mul(MAX_AMPLIFICATION) >= self.snapshot_bytes;
        (is_worthwhile || !tuning.is_threshold_default).then_some(tuning.snapshot_threshold)
    }

    fn is_due(&self, threshold: Option<u64>, space: DiskSpace) -> bool {
        let entries = self.entries();
        let by_entries = threshold.is_some_and(|threshold| entries >= threshold);
        let by_bytes = self.log_bytes >= MIN_LOG_BYTES.max(self.snapshot_bytes);
        // A large state on a nearly full disk is not rewritten for every segment.
        let by_space = space == DiskSpace::Short
            || (self.is_tight()
                && self.log_bytes >= HEAD_START.min(self.free / 4).max(self.snapshot_bytes / 4));
        entries > 0 && (by_entries || by_bytes || by_space)
    }
}

/// Whether files of `file_bytes` are far larger than a state of `state_bytes`.
fn outweighs(file_bytes: u64, state_bytes: u64) -> bool {
    file_bytes / SHRINK_FACTOR >= state_bytes.max(MIN_LOG_BYTES / 2)
}

/// Whether the state has shrunk to a fraction of its files. `measured` is the last index at which it had not.
async fn has_shrunk<R: Runtime>(inner: &RaftInner<R>, measured: &mut Index) -> bool {
    let standing = CompactionState::of(inner);
    let state = inner.published.view().state.clone();

    // Measuring visits every row. The keys alone usually settle it.
    let may_have = standing.entries() > 0
        && standing.applied != *measured
        && outweighs(standing.next_snapshot(), state.kv().bytes());
    if !may_have {
        return false;
    }

    let length = R::spawn_blocking(move || snapshot::length_of(&state)).await;
    let is_shrunk = length.is_ok_and(|bytes| outweighs(standing.next_snapshot(), bytes));
    if !is_shrunk {
        *measured = standing.applied;
    }
    is_shrunk
}

/// Takes a snapshot if one is due. The entry threshold applies only if `counts` is set.
async fn look<R: Runtime>(
    inner: &Arc<RaftInner<R>>,
    counts: bool,
    is_shrunk: bool,
) -> Result<(), Fatal<Types<R>>> {
    let _files = inner.integrity.files.lock().await;
    let mut standing = CompactionState::of(inner);
    if inner.space.space() == DiskSpace::Short && !is_planted("entries-only") {
        make_room(inner, standing).await?;
        standing = CompactionState::of(inner);
    }

    let threshold = standing
        .threshold(&inner.compaction.load())
        .filter(|_| counts);
    let mut is_due =
        standing.is_due(threshold, inner.space.space()) || (is_shrunk && standing.entries() > 0);
    if_planted!("entries-only" => is_due = threshold.is_some_and(|threshold| standing.entries() >= threshold));
    let is_made = is_due && fits(inner, standing).await;
    inner.stays_short.store(
        !is_made && inner.space.space() == DiskSpace::Short,
        Ordering::Release,
    );
    if !is_made {
        return Ok(());
    }

    compact(inner, standing.snapshot).await?;
    let new_bytes = CompactionState::of(inner).snapshot_bytes;
    if outweighs(standing.snapshot_bytes, new_bytes)
        && let Err(error) = inner.snapshots.drop_older()
    {
        tracing::warn!(%error, "the snapshot of a much larger state cannot be removed");
    }
    Ok(())
}

/// Takes a snapshot beyond entry `before`, and purges the log except for what followers may need.
pub(super) async fn compact<R: Runtime>(
    inner: &Arc<RaftInner<R>>,
    before: Index,
) -> Result<(), Fatal<Types<R>>> {
    inner.core.trigger().snapshot().await?;
    let mut metrics = inner.core.data_metrics();
    // The log keeps growing meanwhile and may run out of space. A quota may also stop the snapshot although the disk
    // has space.
    while let Err(Elapsed) = timeout::<R, _>(
        SHORT_PAUSE,
        metrics.wait_until(|now| index::<R>(&now.snapshot) > before),
    )
    .await
    {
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
    if let Some(last) = last_to_purge(inner, standing, trailing) {
        let last = spare_catch_ups(inner, last, standing.catch_up_bytes());
        inner.core.trigger().purge_log(last).await?;
    }
    inner.space.take_reserve_back();
    Ok(())
}

/// Purges the log up to `last` if that is applied, after a snapshot if one is needed. It keeps nothing for followers.
pub(super) async fn purge_through<R: Runtime>(
    inner: &Arc<RaftInner<R>>,
    last: Index,
) -> Result<(), Fatal<Types<R>>> {
    let standing = CompactionState::of(inner);
    if standing.applied < last {
        return Ok(());
    }
    if standing.snapshot < last && fits(inner, standing).await {
        compact(inner, standing.snapshot).await?;
    }
    inner.core.trigger().purge_log(last).await
}

/// Frees the trailing log kept for followers, and the previous snapshot.
async fn make_room<R: Runtime>(
    inner: &RaftInner<R>,
    standing: CompactionState,
) -> Result<(), Fatal<Types<R>>> {
    if let Err(error) = inner.snapshots.drop_older() {
        tracing::warn!(%error, "an old snapshot cannot be removed to make room");
    }
    match last_to_purge(inner, standing, 0) {
        Some(last) => inner.core.trigger().purge_log(last).await,
        None => Ok(()),
    }
}

/// How far to purge the log that the newest snapshot covers. The last `trailing` bytes or `raft_trailing_logs` entries
/// stay, whichever is less.
fn last_to_purge<R: Runtime>(
    inner: &RaftInner<R>,
    standing: CompactionState,
    trailing: u64,
) -> Option<Index> {
    let by_bytes = inner.space.last_to_purge(standing.snapshot, trailing);
    let by_entries = standing
        .snapshot
        .checked_sub(inner.compaction.load().trailing_logs);
    by_bytes.max(by_entries)
}

/// Lowers `last` so that the followers which catch up from a snapshot find their next entries, if those after theirs
/// take at most `max_bytes`.
fn spare_catch_ups<R: Runtime>(inner: &Arc<RaftInner<R>>, last: Index, max_bytes: u64) -> Index {
    let raft = Raft(inner.clone());
    let leadership = raft.leadership();
    if !leadership.is_us() {
        return last;
    }

    let peers = raft.peers();
    let mut spared = last;
    let mut contacts = inner.contacts.of(leadership.term, R::boot_time());

    contacts.catch_ups.snapshots.retain(|follower, snapshot| {
        let Some(peer) = peers.get(follower) else {
            return false;
        };
        let held = peer.matched.unwrap_or(0).max(*snapshot);
        let is_answering = peer.last_contact.is_some_and(|age| age < MAX_FOLLOWER_SILENCE);
        if peer.matched >= Some(last) || !is_answering {
            return false;
        }

        if inner.space.bytes_after(held) > max_bytes {
            tracing::warn!(
                server = %follower,
                max_bytes,
                "a follower is too slow to catch up from its snapshot, and will need another: check its link and its disk"
            );
            return false;
        }

        spared = spared.min(held);
        true
    });
    spared
}

/// Whether a snapshot of the current state fits on the disk. One that does not would pin that state in memory until it
/// does.
async fn fits<R: Runtime>(inner: &RaftInner<R>, standing: CompactionState) -> bool {
    if standing.free >= standing.kept_free() {
        return true;
    }
    let state = inner.published.view().state.clone();
    let Ok(needed) = R::spawn_blocking(move || snapshot::length_of(&state)).await else {
        return true;
    };
    let free = || inner.snapshots.disk().free_bytes().unwrap_or(u64::MAX);
    if needed <= free() {
        return true;
    }
    // While writes are accepted, the log may need the reserve itself.
    let would_help =
        inner.space.space() == DiskSpace::Short && needed <= free().saturating_add(RESERVE);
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

/// Deletes a preallocated segment. Returns whether there was one.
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
        let due = |snapshot, log| {
            standing(snapshot, log, 100_000).is_due(Some(16_384), DiskSpace::Enough)
        };
        assert!(!due(0, 31) && due(0, 32), "{MIN_LOG_BYTES}");
        assert!(
            !due(1000, 999) && due(1000, 1000),
            "a large state is not written for little"
        );
        assert!(standing(0, 0, 100_000).is_due(Some(400), DiskSpace::Enough));
        assert!(!standing(0, 0, 100_000).is_due(None, DiskSpace::Enough));
    }

    #[test]
    fn small_writes_rewrite_a_large_state_only_for_a_configured_threshold() {
        let threshold = |log, is_threshold_default| {
            let tuning = super::RaftTuning {
                multiplier: 5,
                snapshot_threshold: 16_384,
                is_threshold_default,
                snapshot_interval: std::time::Duration::MAX,
                trailing_logs: 1,
                repairs_state: true,
                has_read_lease: false,
            };
            standing(900, log, 100_000).threshold(&tuning).is_some()
        };
        assert!(!threshold(299, true) && threshold(300, true));
        assert!(threshold(0, false));
    }

    #[test]
    fn files_outweigh_only_a_state_that_has_shrunk() {
        let outweighs = |files, state| super::outweighs(files * MIB, state * MIB);
        assert!(outweighs(1_500, 0) && outweighs(1_500, 400));
        assert!(!outweighs(2_000, 1_000) && !outweighs(47, 0));
    }

    #[test]
    fn on_a_small_disk_it_is_due_while_there_is_room_for_it() {
        assert!(!standing(0, 16, 70).is_due(None, DiskSpace::Enough));
        assert!(standing(0, 27, 49).is_due(None, DiskSpace::Enough));
        assert!(
            standing(0, 27, 49).kept_free() < 45 * MIB,
            "the log has not stopped yet"
        );
        assert!(
            !standing(400, 90, 100).is_due(None, DiskSpace::Enough)
                && standing(400, 100, 100).is_due(None, DiskSpace::Enough)
        );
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
