//! Reads entries concurrently with the writer.

use super::format::{HEADER, RecordKind, file_name};
use super::live::{EntryId, RecordLocation};
use super::shared::{Segment, SharedLog};
use super::spare::lend_spare;
use crate::ActiveFormat;
use crate::SharedMeter;
use crate::log_disk::{DiskSpace, LogDisk};
use bytes::{Buf, Bytes};
use muster_model::FormatLevel;
use muster_model::Index;
use muster_runtime::{Disk, DiskFile, Runtime};
use std::io;
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// An entry read from the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEntry {
    /// The entry's index and term.
    pub id: EntryId,
    /// The encoded payload.
    pub body: Bytes,
}

/// A read handle to the log, cheap to clone.
pub struct LogReader<R: Runtime, D: Disk = <R as Runtime>::Disk> {
    pub(super) shared: Arc<SharedLog<D>>,
    runtime: PhantomData<R>,
}

impl<R: Runtime, D: Disk> Clone for LogReader<R, D> {
    fn clone(&self) -> Self {
        LogReader::new(self.shared.clone())
    }
}

/// Consecutive entries in one segment.
struct EntrySpan<F> {
    segment: Arc<Segment<F>>,
    first: u64,
    places: Vec<RecordLocation>,
    /// The record of its only entry, if that may not be in the file yet.
    unsynced: Option<Bytes>,
}

impl<R: Runtime, D: Disk> LogReader<R, D> {
    pub(super) fn new(shared: Arc<SharedLog<D>>) -> Self {
        LogReader {
            shared,
            runtime: PhantomData,
        }
    }

    /// See [`Wal::has_room`](super::Wal::has_room).
    pub fn has_room(&self) -> bool {
        self.shared.has_room()
    }

    /// Index and term of entry `index`, if it is in the log.
    pub fn id(&self, index: u64) -> Option<EntryId> {
        let place = self.shared.state().live.place(index)?;
        Some(EntryId {
            index,
            term: place.term,
        })
    }

    /// The format level whose layout new entries get.
    pub(super) fn layout(&self) -> FormatLevel {
        self.shared
            .format
            .get()
            .map_or(FormatLevel::FIRST, ActiveFormat::layout)
    }

    /// The log's first index, or the next one if it is empty.
    pub fn first(&self) -> u64 {
        self.shared.state().live.range().start
    }

    /// The last entry, or the last purged one if the log is empty.
    pub fn last(&self) -> Option<EntryId> {
        self.shared.state().live.last()
    }

    /// The last vote saved.
    pub fn vote(&self) -> Option<Bytes> {
        self.shared.state().live.vote.clone()
    }

    /// Consecutive entries from the start of `range`, up to `bound` bytes of records. At least one, if any exists.
    pub async fn read(&self, range: Range<u64>, bound: usize) -> io::Result<Vec<StoredEntry>> {
        let runs = self.runs(range, bound);
        if runs.is_empty() {
            return Ok(Vec::new());
        }
        let shared = self.shared.clone();
        R::spawn_blocking(move || {
            let mut entries = Vec::new();
            for run in runs {
                read_run(&shared, &run, &mut entries)?;
            }
            Ok(entries)
        })
        .await?
    }

    fn runs(&self, range: Range<u64>, bound: usize) -> Vec<EntrySpan<D::File>> {
        let state = self.shared.state();
        let mut runs: Vec<EntrySpan<D::File>> = Vec::new();
        let mut bytes = 0;
        for index in range {
            let Some(place) = state.live.place(index) else {
                break;
            };
            if bytes > 0 && bytes + place.length as usize > bound {
                break;
            }
            bytes += place.length as usize;
            let follows = |last: &RecordLocation| {
                last.segment == place.segment
                    && last.offset + u64::from(last.length) == place.offset
            };
            let unsynced = state.unsynced_record(&place);
            match runs.last_mut().filter(|_| unsynced.is_none()) {
                Some(run) if run.places.last().is_some_and(follows) => run.places.push(place),
                Some(_) | None => {
                    let segment = state
                        .segments
                        .get(&place.segment)
                        .expect("a segment with a live entry is kept")
                        .clone();
                    runs.push(EntrySpan {
                        segment,
                        first: index,
                        places: vec![place],
                        unsynced,
                    });
                }
            }
        }
        runs
    }
}

impl<R: Runtime, D: Disk> LogDisk for LogReader<R, D> {
    fn space(&self) -> DiskSpace {
        if self.has_room() {
            DiskSpace::Enough
        } else {
            DiskSpace::Short
        }
    }

    fn is_exhausted(&self) -> bool {
        !self.has_room() && self.shared.state().spares.is_empty()
    }

    fn can_grow_by(&self, bytes: u64) -> bool {
        // It measures again, for the next attempt.
        self.shared.to_tidy.notify_one();
        bytes < self.shared.free_bytes.load(Ordering::Acquire)
    }

    fn unsynced_bytes(&self) -> u64 {
        self.shared.unsynced_bytes.load(Ordering::Acquire)
    }

    fn bytes_after(&self, index: Index) -> u64 {
        self.shared.state().live.bytes_after(index)
    }

    fn last_to_purge(&self, end: Index, bytes: u64) -> Option<Index> {
        self.shared.state().live.last_to_purge(end, bytes)
    }

    fn keep_room_for_snapshot(&self, last: Index, bytes: u64) {
        self.shared.state().last_snapshot = Some((last, bytes));
    }

    fn follow_format(&self, active: ActiveFormat) {
        self.shared.format.get_or_init(|| active);
    }

    fn under_way(&self) -> Arc<AtomicU64> {
        self.shared.under_way.clone()
    }

    fn lend_reserve(&self) -> io::Result<bool> {
        lend_spare(&self.shared)
    }

    fn take_reserve_back(&self) {
        if self.shared.is_spare_lent.swap(false, Ordering::AcqRel) {
            self.shared.to_tidy.notify_one();
        }
    }

    fn syncs(&self) -> Option<&SharedMeter> {
        Some(&self.shared.syncs)
    }

    fn grown(&self) -> Arc<Notify> {
        self.shared.grown.clone()
    }
}

impl<F: DiskFile> EntrySpan<F> {
    fn records(&self) -> io::Result<Bytes> {
        if let Some(record) = &self.unsynced {
            return Ok(record.clone());
        }

        let length = self.places.iter().map(|place| place.length as usize).sum();
        let mut bytes = vec![0; length];
        self.segment
            .file()
            .read_at(self.places[0].offset, &mut bytes)?;
        Ok(bytes.into())
    }
}

fn read_run<D: Disk>(
    shared: &SharedLog<D>,
    run: &EntrySpan<D::File>,
    entries: &mut Vec<StoredEntry>,
) -> io::Result<()> {
    let mut bytes = run.records()?;
    for (place, index) in run.places.iter().zip(run.first..) {
        let mut record = bytes.split_to(place.length as usize);
        let id = EntryId {
            index,
            term: place.term,
        };
        match run.segment.seal.open(&record) {
            Some((found, _))
                if found.kind == RecordKind::Entry
                    && EntryId {
                        index: found.index,
                        term: found.term,
                    } == id => {}
            // It was purged during the read, and its segment was recycled.
            Some(_) | None if shared.state().live.place(index) != Some(*place) => return Ok(()),
            Some(_) | None => {
                let text = format!(
                    "{}: the entry {index} at offset {} is damaged",
                    file_name(place.segment),
                    place.offset
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
        }
        record.advance(HEADER);
        entries.push(StoredEntry { id, body: record });
    }
    Ok(())
}
