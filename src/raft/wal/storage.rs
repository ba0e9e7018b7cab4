//! Implements openraft's log storage on the write-ahead log.

use super::errors::WalError;
use super::live::EntryId;
use super::patches::LogPatches;
use super::read::{LogReader, StoredEntry};
use super::recent_entries::LogTail;
use super::write::Wal;
use crate::entry_checksum;
use crate::log_disk::LogDisk;
use crate::types::{LogEntry, LogId, Types, Vote, needs};
use crate::wire::layout::{HasLayout, PayloadLayout};
use futures_util::stream::{iter, try_unfold};
use futures_util::{Stream, TryStreamExt};
use muster_model::simulation::{bound, is_planted, reached};
use muster_model::{FormatLevel, codec};
use muster_runtime::sleep;
use muster_runtime::{Disk, Runtime};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Newest version of a vote's body.
const VERSION: u8 = 1;

/// The byte limit of one read for replication. It returns at least one entry of any size.
const READ_BYTES: usize = 1 << 20;

/// Entries per read when applying, which limits the memory of a replay.
const READ_ENTRIES: u64 = 4096;
/// How often the state machine tries a damaged entry again.
const PATCH_POLL: Duration = Duration::from_millis(200);

/// openraft's log storage on a [`Wal`]. The newest entries are read from memory, decoded.
pub struct WalStorage<R: Runtime, D: Disk = <R as Runtime>::Disk> {
    /// Shared with the scrub, which locks it only for a moment. The wrapper keeps this public type `UnwindSafe`.
    pub(super) wal: AssertUnwindSafe<Arc<tokio::sync::Mutex<Wal<R, D>>>>,
    pub(super) reader: WalReader<R, D>,
}

/// Reads the log for replication and for the state machine.
pub struct WalReader<R: Runtime, D: Disk = <R as Runtime>::Disk> {
    pub(super) reader: LogReader<R, D>,
    pub(super) patches: Arc<LogPatches>,
    tail: Arc<Mutex<LogTail<LogEntry<R>>>>,
}

impl<R: Runtime, D: Disk> Clone for WalReader<R, D> {
    fn clone(&self) -> Self {
        WalReader {
            reader: self.reader.clone(),
            tail: self.tail.clone(),
            patches: self.patches.clone(),
        }
    }
}

impl<R: Runtime, D: Disk> WalStorage<R, D> {
    /// Wraps an open log.
    pub fn new(wal: Wal<R, D>) -> WalStorage<R, D> {
        let reader = WalReader {
            reader: wal.reader(),
            tail: Arc::new(Mutex::new(LogTail::new(&R::ledger()))),
            patches: Arc::default(),
        };
        WalStorage {
            wal: AssertUnwindSafe(Arc::new(wal.into())),
            reader,
        }
    }

    /// A handle to the log's disk space.
    pub fn log_disk(&self) -> Arc<dyn LogDisk> {
        Arc::new(self.reader.reader.clone())
    }
}

fn log_id<R: Runtime>(id: EntryId) -> LogId<R> {
    LogId::<R>::new_term_index(id.term, id.index)
}

fn entry_id<R: Runtime>(id: &LogId<R>) -> EntryId {
    EntryId {
        index: id.index(),
        term: id.committed_leader_id().term,
    }
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

impl<R: Runtime, D: Disk> WalReader<R, D> {
    pub(super) fn tail(&self) -> MutexGuard<'_, LogTail<LogEntry<R>>> {
        self.tail.lock().expect("no panic while held")
    }

    /// Like [`read`](Self::read), but ends before a damaged entry that is being fetched.
    async fn read_available(
        &self,
        range: Range<u64>,
        bound: usize,
    ) -> io::Result<Vec<LogEntry<R>>> {
        match self.read(range.clone(), bound).await {
            Err(_) if self.patches.is_served.load(Ordering::Acquire) => {
                let entries = Box::pin(self.read_around_damage(range, bound)).await;
                entries.into_iter().map(decode::<R>).collect()
            }
            read => read,
        }
    }

    async fn read(&self, range: Range<u64>, bound: usize) -> io::Result<Vec<LogEntry<R>>> {
        let kept = self.tail().read(range.clone(), bound);
        match kept {
            Some(entries) => Ok(entries),
            None => self
                .reader
                .read(range, bound)
                .await?
                .into_iter()
                .map(decode::<R>)
                .collect(),
        }
    }
}

pub(crate) fn decode<R: Runtime>(stored: StoredEntry) -> io::Result<LogEntry<R>> {
    let layout: PayloadLayout =
        codec::decode("log entry", FormatLevel::NEWEST.version(), &stored.body).map_err(invalid)?;
    let payload = layout.into_payload::<R>().map_err(invalid)?;

    Ok(LogEntry::<R> {
        log_id: log_id::<R>(stored.id),
        payload,
    })
}

/// Appends the body of an entry's record, in the layout of the level `layout` or a later one.
pub(super) fn encode_entry<R: Runtime>(
    out: &mut Vec<u8>,
    entry: &LogEntry<R>,
    layout: FormatLevel,
) {
    let version = needs::<R>(&entry.payload).max(layout).version();
    codec::encode_into(out, version, &PayloadLayout::of::<R>(&entry.payload));
}

pub(crate) fn encode_vote<R: Runtime>(vote: &Vote<R>) -> Vec<u8> {
    codec::encode(VERSION, &vote.to_layout())
}

pub(crate) fn decode_vote<R: Runtime>(bytes: &[u8]) -> io::Result<Vote<R>> {
    let layout = codec::decode("vote", VERSION, bytes).map_err(invalid)?;
    Ok(Vote::<R>::from_layout(layout))
}

fn bounds(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&before) => before + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&last) => last.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

type StreamedEntry<R> = io::Result<LogEntry<R>>;

impl<R: Runtime, D: Disk> WalReader<R, D> {
    /// Reads the next batch of entries and removes them from `left`. Empty at the end of the log.
    pub(super) async fn next_part(&self, left: &mut Range<u64>) -> io::Result<Vec<LogEntry<R>>> {
        if left.is_empty() {
            return Ok(Vec::new());
        }

        let range = left.start..left.end.min(left.start + READ_ENTRIES);
        let mut part = self.read_available(range.clone(), READ_BYTES).await?;
        let is_awaited =
            |index| self.reader.id(index).is_some() && !self.reader.shared.state().closed;
        while part.is_empty() && is_awaited(left.start) {
            sleep::<R>(PATCH_POLL).await;
            part = self.read_available(range.clone(), READ_BYTES).await?;
        }

        // A hole must not be mistaken for the end, or later entries would never be applied.
        if part.is_empty()
            && self
                .reader
                .last()
                .is_some_and(|last| last.index >= left.start)
        {
            let text = format!("entry {} is not in the log any more", left.start);
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
        }
        left.start += part.len() as u64;
        Ok(part)
    }

    /// Streams the entries of `range`, one batch in memory at a time.
    fn stream(self, range: Range<u64>) -> impl Stream<Item = StreamedEntry<R>> + Send {
        let start = range.start.max(self.reader.first());
        let parts = try_unfold((self, start..range.end), |(reader, mut left)| async move {
            let part = reader.next_part(&mut left).await?;
            Ok::<_, io::Error>(
                (!part.is_empty()).then(|| (iter(part.into_iter().map(Ok)), (reader, left))),
            )
        });
        parts.try_flatten()
    }
}

impl<R: Runtime, D: Disk> RaftLogReader<Types<R>> for WalReader<R, D> {
    async fn entries_stream<B: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: B,
    ) -> impl Stream<Item = StreamedEntry<R>> + OptionalSend {
        Box::pin(self.clone().stream(bounds(&range)))
    }

    async fn try_get_log_entries<B: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: B,
    ) -> io::Result<Vec<LogEntry<R>>> {
        let Range { start, end } = bounds(&range);
        let start = start.max(self.reader.first());
        self.read(start..end.max(start), usize::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<LogEntry<R>>> {
        let entries = self
            .read_available(start..end, bound("append-bytes", READ_BYTES, 2_048))
            .await?;
        reached("append-bytes", start + (entries.len() as u64) < end);
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote<R>>> {
        let Some(bytes) = self.reader.vote() else {
            return Ok(None);
        };
        decode_vote::<R>(&bytes).map(Some)
    }
}

impl<R: Runtime, D: Disk> RaftLogStorage<Types<R>> for WalStorage<R, D> {
    type LogReader = WalReader<R, D>;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types<R>>> {
        let wal = self.wal.lock().await;
        let purged = wal.purged();
        let last = wal.last();
        Ok(LogState {
            last_purged_log_id: purged.map(log_id::<R>),
            last_log_id: last.map(log_id::<R>),
        })
    }

    async fn get_log_reader(&mut self) -> WalReader<R, D> {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<R>) -> io::Result<()> {
        if is_planted("vote-in-two-writes")
            && let Some(old) = self.reader.read_vote().await?
        {
            self.wal
                .lock()
                .await
                .save_vote(&codec::encode(
                    VERSION,
                    &Vote::<R>::new(vote.leader_id.term, old.leader_id.voted_for).to_layout(),
                ))
                .await?;
        }
        Ok(self
            .wal
            .lock()
            .await
            .save_vote(&encode_vote::<R>(vote))
            .await?)
    }

    async fn save_committed(&mut self, committed: Option<LogId<R>>) -> io::Result<()> {
        if let Some(id) = committed {
            self.wal.lock().await.note_committed(id.index() + 1);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId<R>>> {
        // For purged entries the snapshot has the commit index.
        let last = self
            .wal
            .lock()
            .await
            .committed()
            .checked_sub(1)
            .and_then(|index| self.reader.reader.id(index));
        Ok(last.map(log_id::<R>))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types<R>>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry<R>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<LogEntry<R>> = entries.into_iter().collect();
        let layout = self.reader.reader.layout();
        let mut lengths = vec![0; entries.len()];
        let drafts = entries.iter().zip(&mut lengths).map(|(entry, length)| {
            let write_body = move |out: &mut Vec<u8>| {
                let before = out.len();
                encode_entry::<R>(out, entry, layout);
                *length = out.len() - before;
            };
            (entry_id::<R>(&entry.log_id()), write_body)
        });
        let done = move |outcome: Result<(), WalError>| {
            flushed.io_completed(outcome.map_err(io::Error::from))
        };
        self.wal.lock().await.append_verified(
            drafts,
            entry_checksum::is_body_intact,
            Box::new(done),
        )?;
        let mut tail = self.reader.tail();
        for (entry, length) in entries.into_iter().zip(lengths) {
            tail.push(entry.log_id.index, entry, length);
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId<R>>) -> io::Result<()> {
        let from = last.map_or(0, |id| id.index() + 1);
        reached("log-truncated", true);
        self.wal.lock().await.truncate_from(from).await?;
        self.reader.tail().truncate_from(from);
        Ok(())
    }

    async fn purge(&mut self, last: LogId<R>) -> io::Result<()> {
        self.wal.lock().await.purge(entry_id::<R>(&last)).await?;
        self.reader.tail().purge(last.index);
        Ok(())
    }
}
