//! State shared by the writer, the readers, the flusher and the task that prepares spares.

use super::errors::WalError;
use super::format::{RECORDS, SegmentSeal};
use super::live::LiveLog;
use crate::ActiveFormat;
use crate::SharedMeter;
use muster_runtime::Disk;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use tokio::sync::Notify;

/// The segment directory, relative to the Raft directory.
pub(crate) const DIR: &str = "wal";

/// An open segment.
pub(super) struct Segment<F> {
    pub(super) seal: SegmentSeal,
    pub(super) file: F,
    pub(super) size: u64,
}

/// Called when everything up to its append is durable, or has failed.
pub(super) type DurabilityNotice = Box<dyn FnOnce(Result<(), WalError>) + Send>;

/// A write that is not durable yet. Its bytes are kept, because an fsync that fails on a full disk may drop them.
pub(super) struct Unsynced<F> {
    pub(super) segment: Arc<Segment<F>>,
    pub(super) offset: u64,
    pub(super) bytes: Vec<u8>,
    /// [`SharedLog::refused_syncs`] before it was written.
    pub(super) refused_syncs: u64,
}

impl<F> Unsynced<F> {
    /// Whether a write at `offset` of `segment` may come next: directly after this one, or in a later segment.
    pub(super) fn is_followed_by(&self, segment: &Segment<F>, offset: u64) -> bool {
        match segment.seal.number == self.segment.seal.number {
            true => offset == self.offset + self.bytes.len() as u64,
            false => segment.seal.number > self.segment.seal.number && offset == RECORDS,
        }
    }
}

pub(super) struct SharedLog<D: Disk> {
    pub(super) disk: D,
    pub(super) state: Mutex<LogState<D::File>>,
    /// Last sequence known durable.
    pub(super) durable: AtomicU64,
    /// Segments up to this one are not recycled: they may have bad sectors, or a recovery has replaced them.
    pub(super) last_retired: AtomicU64,
    /// A spare could not be created: the disk is full, or the rest is reserved for a snapshot.
    pub(super) is_short: AtomicBool,
    /// The writer is blocked by a full disk.
    pub(super) is_blocked: AtomicBool,
    /// The flusher is blocked by a full disk.
    pub(super) is_sync_refused: AtomicBool,
    /// The number of fsyncs that failed on a full disk. Writes from before one must be repeated.
    pub(super) refused_syncs: AtomicU64,
    /// The bytes of the proposals in flight.
    pub(super) under_way: Arc<AtomicU64>,
    /// Unset until Raft has opened the log.
    pub(super) format: OnceLock<ActiveFormat>,
    /// A spare was deleted to make space for a snapshot, and must not be recreated until that is written.
    pub(super) is_spare_lent: AtomicBool,
    /// Wakes the flusher.
    pub(super) to_flush: Notify,
    /// Signals that a spare is needed, or that segments can be freed.
    pub(super) to_tidy: Notify,
    /// Signals that a spare is ready, or that none will come.
    pub(super) spare_ready: Notify,
    /// Signals that the log has failed.
    pub(super) has_failed: Notify,
    /// Signals that the log rolled over to a new segment, or had no space for one.
    pub(super) grown: Arc<Notify>,
    /// How long each group commit took.
    pub(super) syncs: SharedMeter,
}

pub(super) struct LogState<F> {
    pub(super) live: LiveLog,
    /// Every segment with records, by number.
    pub(super) segments: BTreeMap<u64, Arc<Segment<F>>>,
    /// The preallocated segments after those.
    pub(super) spares: VecDeque<Arc<Segment<F>>>,
    /// The last index and the size of the newest snapshot. Spares must leave space for the next one, because only a
    /// snapshot frees the log's space.
    pub(super) last_snapshot: Option<(u64, u64)>,
    /// The writer is waiting for a spare.
    pub(super) needs_spare: bool,
    /// Last sequence written.
    pub(super) written: u64,
    /// What was written since the last sync, in order.
    pub(super) unsynced: Vec<Unsynced<F>>,
    /// A pool of buffers from durable writes.
    pub(super) buffers: Vec<Vec<u8>>,
    pub(super) waiting: Vec<DurabilityNotice>,
    /// Segments below `.0` may be deleted once sequence `.1` is durable.
    pub(super) given_back: Option<(u64, u64)>,
    pub(super) failed: Option<WalError>,
    pub(super) closed: bool,
}

impl<D: Disk> SharedLog<D> {
    /// Starts from `state`, all of which is durable.
    pub(super) fn new(disk: D, state: LogState<D::File>, last_retired: u64) -> SharedLog<D> {
        SharedLog {
            disk,
            durable: AtomicU64::new(state.written),
            last_retired: AtomicU64::new(last_retired),
            state: Mutex::new(state),
            is_short: AtomicBool::new(false),
            is_blocked: AtomicBool::new(false),
            is_sync_refused: AtomicBool::new(false),
            refused_syncs: AtomicU64::new(0),
            under_way: Arc::default(),
            format: OnceLock::new(),
            is_spare_lent: AtomicBool::new(false),
            to_flush: Notify::new(),
            to_tidy: Notify::new(),
            spare_ready: Notify::new(),
            has_failed: Notify::new(),
            grown: Arc::default(),
            syncs: SharedMeter::default(),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, LogState<D::File>> {
        self.state.lock().expect("no panic while held")
    }

    /// Whether new entries are accepted: see [`Wal::has_room`](super::Wal::has_room).
    pub(super) fn has_room(&self) -> bool {
        [&self.is_short, &self.is_blocked, &self.is_sync_refused]
            .iter()
            .all(|flag| !flag.load(Ordering::Acquire))
    }

    /// Marks the log as failed, and fails all current and future waiters.
    pub(super) fn fail(&self, what: String, source: &io::Error) -> WalError {
        let mut state = self.state();
        let error = state
            .failed
            .get_or_insert_with(|| WalError {
                what,
                why: source.to_string(),
            })
            .clone();
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        tracing::error!(%error, "the log has failed");
        for done in waiting {
            done(Err(error.clone()));
        }
        self.wake_all();
        self.has_failed.notify_one();
        error
    }

    pub(super) fn close(&self) {
        self.state().closed = true;
        self.wake_all();
    }

    fn wake_all(&self) {
        for notify in [&self.to_flush, &self.to_tidy, &self.spare_ready] {
            notify.notify_one();
        }
    }
}

/// A segment's path on the log's disk.
pub(super) fn path(name: &str) -> String {
    format!("{DIR}/{name}")
}
