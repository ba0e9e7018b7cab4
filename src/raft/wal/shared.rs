//! State shared by the writer, the readers, the flusher and the task that prepares spares.

use super::errors::WalError;
use super::format::SegmentSeal;
use super::live::{LiveLog, RecordLocation};
use crate::ActiveFormat;
use crate::SharedMeter;
use bytes::Bytes;
use muster_runtime::Disk;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use tokio::sync::Notify;

/// The segment directory, relative to the Raft directory.
pub(crate) const DIR: &str = "wal";

/// A segment. The writer may place records in it before its file exists.
pub(super) struct Segment<F> {
    pub(super) seal: SegmentSeal,
    /// Set once the file and its header are durable. The wrapper keeps the public `Wal` `UnwindSafe`.
    file: AssertUnwindSafe<Arc<OnceLock<F>>>,
    pub(super) size: u64,
}

impl<F> Segment<F> {
    pub(super) fn new(seal: SegmentSeal, file: F, size: u64) -> Segment<F> {
        let file = AssertUnwindSafe(Arc::new(OnceLock::from(file)));
        Segment { seal, file, size }
    }

    pub(super) fn planned(seal: SegmentSeal, size: u64) -> Segment<F> {
        let file = AssertUnwindSafe::default();
        Segment { seal, file, size }
    }

    /// The same segment with another size.
    pub(super) fn resized(&self, size: u64) -> Segment<F> {
        let (seal, file) = (self.seal, AssertUnwindSafe(self.file.clone()));
        Segment { seal, file, size }
    }

    pub(super) fn exists(&self) -> bool {
        self.file.get().is_some()
    }

    pub(super) fn file(&self) -> &F {
        self.file.get().expect("the segment has been created")
    }

    pub(super) fn set_file(&self, file: F) {
        assert!(self.file.set(file).is_ok(), "a segment is created once");
    }
}

/// Called when everything up to its append is durable, or has failed.
pub(super) type DurabilityNotice = Box<dyn FnOnce(Result<(), WalError>) + Send>;

/// A place in the log: a segment's number and an offset.
pub(super) type SegmentOffset = (u64, u64);

/// A write that is not durable yet. Readers take its entries from here.
pub(super) struct Unsynced<F> {
    pub(super) segment: Arc<Segment<F>>,
    pub(super) offset: u64,
    pub(super) bytes: Bytes,
    pub(super) purpose: WritePurpose<F>,
    /// The sequence of the last record up to here.
    pub(super) sequence: u64,
    pub(super) done: Option<DurabilityNotice>,
}

pub(super) enum WritePurpose<F> {
    Records,
    /// The first record of a segment whose file must grow to its size first.
    RecordsAfterGrowing,
    /// The note that the log continues in this segment, which must exist before the note does.
    NoteOfNext(Arc<Segment<F>>),
}

impl<F> Unsynced<F> {
    /// Where the log ends with it. These ascend with the writes.
    pub(super) fn end(&self) -> SegmentOffset {
        let offset = match self.purpose {
            WritePurpose::NoteOfNext(_) => self.segment.size,
            _ => self.offset + self.bytes.len() as u64,
        };
        (self.segment.seal.number, offset)
    }

    /// Whether the files that it needs exist.
    pub(super) fn is_ready(&self) -> bool {
        match &self.purpose {
            WritePurpose::NoteOfNext(next) => next.exists(),
            _ => self.segment.exists(),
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
    /// The disk's free bytes when segments were last created or freed.
    pub(super) free_bytes: AtomicU64,
    /// The flusher is blocked by a full disk.
    pub(super) is_blocked: AtomicBool,
    /// The bytes of the writes that are not durable yet.
    pub(super) unsynced_bytes: AtomicU64,
    /// The size of a new segment.
    pub(super) segment_bytes: u64,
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
    /// The segments whose files are to be created, in order. The writer may have taken the first ones already.
    pub(super) planned: VecDeque<Arc<Segment<F>>>,
    /// A lent spare's file is being deleted, so none of that name may be created.
    pub(super) is_deleting_spare: bool,
    /// Last sequence queued.
    pub(super) written: u64,
    /// Where the durable records end.
    pub(super) durable_end: SegmentOffset,
    /// The writes after them, in order.
    pub(super) unsynced: VecDeque<Unsynced<F>>,
    /// A pool of buffers from durable writes.
    pub(super) buffers: Vec<Vec<u8>>,
    /// Segments below `.0` may be deleted once sequence `.1` is durable. Oldest first: a later purge may be waiting for
    /// the space that an earlier one frees.
    pub(super) given_back: VecDeque<(u64, u64)>,
    pub(super) failed: Option<WalError>,
    pub(super) closed: bool,
}

impl<F> LogState<F> {
    /// The bytes at `place`, if their write is not durable yet.
    pub(super) fn unsynced_record(&self, place: &RecordLocation) -> Option<Bytes> {
        let start = (place.segment, place.offset);
        if start < self.durable_end {
            return None;
        }

        let write = &self.unsynced[self.unsynced.partition_point(|it| it.end() <= start)];
        let offset = (place.offset - write.offset) as usize;
        Some(write.bytes.slice(offset..offset + place.length as usize))
    }

    /// Whether records wait for a segment's file.
    pub(super) fn awaits_segment(&self) -> bool {
        let first = self.planned.front();
        first.is_some_and(|it| self.segments.contains_key(&it.seal.number))
    }

    /// The segment after the active one, which is planned if there is none yet.
    pub(super) fn take_next_segment(
        &mut self,
        size: u64,
        secret: impl FnOnce() -> u64,
    ) -> Arc<Segment<F>> {
        let is_unused = |it: &&Arc<Segment<F>>| !self.segments.contains_key(&it.seal.number);
        let planned = self.planned.iter().find(is_unused).cloned();

        let next = self.spares.pop_front().or(planned);
        let next = next.unwrap_or_else(|| self.plan_segment(size, secret()));
        self.segments.insert(next.seal.number, next.clone());
        next
    }

    pub(super) fn plan_segment(&mut self, size: u64, secret: u64) -> Arc<Segment<F>> {
        let later = [self.spares.back(), self.planned.back()]
            .into_iter()
            .flatten();
        let numbers = later.map(|it| it.seal.number);
        let last = numbers
            .chain(self.segments.keys().next_back().copied())
            .max();

        let number = last.unwrap_or(0) + 1;
        let segment = Arc::new(Segment::planned(SegmentSeal { number, secret }, size));
        self.planned.push_back(segment.clone());
        segment
    }

    /// The notices of all unsynced writes.
    fn take_notices(&mut self) -> Vec<DurabilityNotice> {
        let writes = self.unsynced.iter_mut();
        writes.filter_map(|write| write.done.take()).collect()
    }
}

impl<D: Disk> SharedLog<D> {
    /// Starts from `state`, all of which is durable.
    pub(super) fn new(
        disk: D,
        state: LogState<D::File>,
        last_retired: u64,
        segment_bytes: u64,
    ) -> SharedLog<D> {
        SharedLog {
            disk,
            durable: AtomicU64::new(state.written),
            last_retired: AtomicU64::new(last_retired),
            state: Mutex::new(state),
            is_short: AtomicBool::new(false),
            free_bytes: AtomicU64::new(u64::MAX),
            is_blocked: AtomicBool::new(false),
            unsynced_bytes: AtomicU64::new(0),
            segment_bytes,
            under_way: Arc::default(),
            format: OnceLock::new(),
            is_spare_lent: AtomicBool::new(false),
            to_flush: Notify::new(),
            to_tidy: Notify::new(),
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
        [&self.is_short, &self.is_blocked]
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
        let waiting = state.take_notices();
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
        for notify in [&self.to_flush, &self.to_tidy] {
            notify.notify_one();
        }
    }
}

/// A segment's path on the log's disk.
pub(super) fn path(name: &str) -> String {
    format!("{DIR}/{name}")
}
