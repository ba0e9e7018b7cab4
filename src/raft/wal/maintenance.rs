//! Access to an open log beside openraft's: scrubbing it, reading around damage, and retiring damaged segments.

use super::errors::WalError;
use super::format::{HEADER, NEXT_NOTE, RECORDS, SegmentSeal, file_name, number_of};
use super::live::EntryId;
use super::read::StoredEntry;
use super::shared::{DIR, SharedLog, path};
use super::storage::{WalReader, WalStorage};
use super::write::Wal;
use crate::entry_checksum;
use crate::integrity::{LogOutline, LogPoint};
use muster_runtime::{Disk, DiskFile, Runtime, is_media_error, sleep};
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A handle that does not keep the log open.
#[derive(Clone)]
pub struct WalHandle<R: Runtime> {
    writer: Weak<tokio::sync::Mutex<Wal<R>>>,
    reader: WalReader<R>,
}

/// The result of a scrub.
#[derive(Default)]
pub(crate) struct ScrubbedLog {
    pub bytes: u64,
    /// The last segment that may be damaged, and what is wrong.
    pub damage: Option<(u64, String)>,
    /// An entry that had changed in memory. The cache has been emptied.
    pub corrupt_in_cache: Option<u64>,
}

/// How far the removal of segments has come.
pub(crate) enum Retirement {
    /// They hold the entries up to this index.
    NeedsPurge(u64),
    Pending,
    Done,
}

impl<R: Runtime> WalStorage<R> {
    /// A handle that does not keep the log's writer alive.
    pub fn handle(&self) -> WalHandle<R> {
        WalHandle {
            writer: Arc::downgrade(&self.wal.0),
            reader: self.reader.clone(),
        }
    }
}

impl<R: Runtime> WalHandle<R> {
    fn shared(&self) -> &Arc<SharedLog<R::Disk>> {
        &self.reader.reader.shared
    }

    fn writer(&self) -> io::Result<Arc<tokio::sync::Mutex<Wal<R>>>> {
        self.writer
            .upgrade()
            .ok_or_else(|| io::Error::other("the log is closed"))
    }

    /// Waits until the background tasks of a log that nobody else holds have left its files alone.
    pub async fn closed(self) {
        while Arc::strong_count(self.shared()) > 1 {
            sleep::<R>(Duration::from_millis(10)).await;
        }
    }

    /// Waits until the log has failed. Only one task may wait.
    pub(crate) async fn failure(&self) -> WalError {
        loop {
            let failed = self.shared().state().failed.clone();
            if let Some(error) = failed {
                return error;
            }
            self.shared().has_failed.notified().await;
        }
    }

    pub(crate) fn outline(&self) -> LogOutline {
        let state = self.shared().state();
        let point = |index| {
            Some(LogPoint {
                term: state.live.place(index)?.term,
                index,
            })
        };
        let purged = state.live.purged.map(LogPoint::from);
        state.live.range().filter_map(point).chain(purged).collect()
    }

    /// About `bound` bytes of entries from the start of `range`, as far as they can be read.
    pub(crate) async fn intact_entries(&self, range: Range<u64>, bound: usize) -> Vec<StoredEntry> {
        match self.reader.reader.read(range.clone(), bound).await {
            Ok(entries) => entries,
            Err(_) => self.reader.read_around_damage(range, bound).await,
        }
    }

    pub(crate) fn is_unreadable(&self, index: u64) -> bool {
        self.reader.is_unreadable(index)
    }

    /// Waits until readers lack entries. From the first call on they wait for a [`patch`](Self::patch), and do not
    /// fail.
    pub(crate) async fn unreadable_entries(&self) -> Vec<EntryId> {
        let patches = &self.reader.patches;
        patches.is_served.store(true, Ordering::Release);
        loop {
            self.drop_unneeded_patches();
            let wanted: Vec<_> = patches
                .bodies()
                .iter()
                .filter(|(_, body)| body.is_none())
                .map(|(id, _)| *id)
                .collect();
            if !wanted.is_empty() {
                return wanted;
            }
            patches.wanted.notified().await;
        }
    }

    /// Supplies copies of entries.
    pub(crate) fn patch(&self, entries: Vec<StoredEntry>) {
        let bodies = entries
            .into_iter()
            .map(|entry| (entry.id, Some(entry.body)));
        self.reader.patches.bodies().extend(bodies);
    }

    fn drop_unneeded_patches(&self) {
        self.reader
            .patches
            .bodies()
            .retain(|id, _| self.reader.reader.id(id.index) == Some(*id));
    }

    /// Continues the log in a new segment. Returns the number of the previous one, up to which none is recycled.
    pub(crate) async fn close_segment(&self) -> io::Result<u64> {
        let writer = self.writer()?;
        let mut wal = writer.lock().await;
        if !wal.has_room() {
            return Err(io::ErrorKind::StorageFull.into());
        }

        let last = wal.active.seal.number;
        self.shared().last_retired.fetch_max(last, Ordering::AcqRel);
        wal.turn_over(0)?;
        Ok(last)
    }

    /// Takes the next step to remove the segments up to `last`. They are never recycled.
    pub(crate) async fn retire_through(&self, last: u64) -> io::Result<Retirement> {
        let writer = self.writer()?;
        let mut wal = writer.lock().await;
        self.shared().last_retired.fetch_max(last, Ordering::AcqRel);

        if wal.active.seal.number <= last {
            // On a full disk the spare is needed for the purge that frees it.
            if !wal.has_room() {
                return Ok(Retirement::Pending);
            }
            wal.turn_over(0)?;
        }
        wal.give_back_segments();
        self.drop_unneeded_patches();

        let state = self.shared().state();
        let is_in_them = |index: &u64| {
            state
                .live
                .place(*index)
                .is_some_and(|place| place.segment <= last)
        };
        Ok(match state.live.range().rfind(is_in_them) {
            Some(index) => Retirement::NeedsPurge(index),
            None if state.segments.range(..=last).next().is_some() => Retirement::Pending,
            None => Retirement::Done,
        })
    }

    /// Verifies every durable record, as the next start would.
    pub(crate) async fn scrub(
        &self,
        note_progress: impl Fn() + Send + 'static,
    ) -> io::Result<ScrubbedLog> {
        self.writer()?;
        let (end, durable) = {
            let state = self.shared().state();
            (
                state.durable_end,
                self.shared().durable.load(Ordering::Acquire),
            )
        };

        let handle = self.clone();
        R::spawn_blocking(move || {
            let mut scrubbed = handle.scrub_segments(end, durable, note_progress)?;
            scrubbed.corrupt_in_cache = handle.scrub_cache();
            Ok(scrubbed)
        })
        .await?
    }

    fn scrub_segments(
        &self,
        (active, offset): (u64, u64),
        durable: u64,
        note_progress: impl Fn(),
    ) -> io::Result<ScrubbedLog> {
        let shared = self.shared();
        let segments: Vec<_> = shared
            .state()
            .segments
            .range(..=active)
            // The first record of a new log may not be written yet.
            .filter(|(number, _)| (**number, RECORDS) < (active, offset))
            .map(|(_, segment)| (segment.seal, segment.size))
            .collect();
        let mut scrubbed = ScrubbedLog::default();

        // From the newest down, because only the next segment tells where the records of one must end.
        let mut end = durable + 1;
        for (seal, size) in segments.into_iter().rev() {
            let length = if seal.number == active { offset } else { size };
            scrubbed.bytes += length;
            note_progress();

            let fault = match read_segment(&shared.disk, seal, size, length) {
                Ok(bytes) => match verify_records(seal, &bytes, end) {
                    Ok(first) => {
                        end = end.min(first);
                        continue;
                    }
                    Err(offset) => format!("the record at offset {offset} is damaged"),
                },
                Err(error) if is_media_error(&error) || error.kind() == io::ErrorKind::NotFound => {
                    error.to_string()
                }
                Err(error) => return Err(error),
            };

            // It may have been purged during the read.
            if shared.state().segments.contains_key(&seal.number) {
                scrubbed.damage = Some((
                    seal.number,
                    format!("raft/{}: {fault}", path(&file_name(seal.number))),
                ));
            }
            break;
        }
        Ok(scrubbed)
    }

    /// Followers would reject a cached entry that has changed each time it is sent, although the disk has it intact.
    fn scrub_cache(&self) -> Option<u64> {
        let cached = self.reader.tail().range();
        let is_corrupt = |index: &u64| {
            let entries = self.reader.tail().read(*index..index + 1, 0);
            !entries.iter().flatten().all(entry_checksum::is_intact::<R>)
        };
        let corrupt = cached.into_iter().find(is_corrupt)?;
        self.reader.tail().purge(u64::MAX);
        Some(corrupt)
    }
}

/// The number of the segment `name`, which is relative to the Raft directory.
pub(crate) fn segment_at(name: &str) -> Option<u64> {
    number_of(name.strip_prefix(DIR)?.strip_prefix('/')?)
}

/// Erases the note in the segment `name` that another one follows. A reader would take that one for lost.
pub(crate) async fn end_log_in(disk: &impl Disk, name: &str) -> io::Result<()> {
    let file = disk.open(name)?;
    file.write_at(NEXT_NOTE, &[0; 4])?;
    file.sync().await
}

/// Reads the first `length` bytes from the device. It opens the file by name, to notice one that was deleted.
fn read_segment(
    disk: &impl Disk,
    seal: SegmentSeal,
    size: u64,
    length: u64,
) -> io::Result<Vec<u8>> {
    let file = disk.open(&path(&file_name(seal.number)))?;
    if file.size()? < size {
        return Err(io::Error::other("its end is cut off"));
    }

    let mut bytes = vec![0; length as usize];
    file.evict(length);
    file.read_at(0, &mut bytes)?;
    if SegmentSeal::read(seal.number, &bytes) != Ok(seal) {
        return Err(io::Error::other("the header is damaged"));
    }
    Ok(bytes)
}

/// Checks a segment's records below the sequence `end`. Returns the first one's sequence, or the offset of a bad one.
fn verify_records(seal: SegmentSeal, bytes: &[u8], end: u64) -> Result<u64, usize> {
    let mut offset = RECORDS as usize;
    let (first, _) = seal.open(&bytes[offset..]).ok_or(offset)?;
    for sequence in first.sequence..end {
        let (_, length) = seal
            .open(&bytes[offset..])
            .filter(|(record, _)| record.sequence == sequence)
            .ok_or(offset)?;
        offset += HEADER + length;
    }
    Ok(first.sequence)
}
