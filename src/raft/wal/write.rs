//! The log's single writer: places votes and entries, and queues them for the flusher.

use super::errors::WalError;
use super::format::{HEADER, NEXT_NOTE, RECORDS, RecordHeader, RecordKind};
use super::live::{EntryId, RecordLocation};
use super::read::LogReader;
use super::shared::{DurabilityNotice, LogState, Segment, SharedLog, Unsynced, WritePurpose};
use bytes::Bytes;
use muster_model::simulation::{if_planted, reached};
use muster_runtime::{Disk, Runtime};
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

/// An open write-ahead log, owned by its only writer. Dropping it closes the log, and pending appends are still synced.
/// Wait for those before opening it again.
pub struct Wal<R: Runtime, D: Disk = <R as Runtime>::Disk> {
    pub(super) shared: Arc<SharedLog<D>>,
    pub(super) active: Arc<Segment<D::File>>,
    pub(super) offset: u64,
    /// Sequence of the next record.
    pub(super) sequence: u64,
    pub(super) committed: u64,
    pub(super) buffer: Vec<u8>,
    pub(super) runtime: PhantomData<R>,
}

impl<R: Runtime, D: Disk> Drop for Wal<R, D> {
    fn drop(&mut self) {
        self.shared.close();
    }
}

/// A record about to be written. Its body ends at `end` in the buffer.
struct RecordDraft {
    kind: RecordKind,
    id: EntryId,
    end: usize,
}

impl<R: Runtime, D: Disk> Wal<R, D> {
    /// A handle for concurrent reads.
    pub fn reader(&self) -> LogReader<R, D> {
        LogReader::new(self.shared.clone())
    }

    /// Whether the spare segments are ready or being created. If not, proposals should be refused.
    pub fn has_room(&self) -> bool {
        self.reader().has_room()
    }

    /// The last vote saved.
    pub fn vote(&self) -> Option<Bytes> {
        self.shared.state().live.vote.clone()
    }

    /// The last entry, or the last purged one if the log is empty.
    pub fn last(&self) -> Option<EntryId> {
        self.shared.state().live.last()
    }

    /// The last entry purged.
    pub fn purged(&self) -> Option<EntryId> {
        self.shared.state().live.purged
    }

    /// The first index not known to be committed.
    pub fn committed(&self) -> u64 {
        self.committed
    }

    /// Records that entries below `index` are committed. It is piggybacked on the next write.
    pub fn note_committed(&mut self, index: u64) {
        self.committed = self.committed.max(index);
    }

    /// Appends entries as one batch, each with its ID and a function that writes its body. They are readable at once.
    /// `done` is called when they and all earlier ones are durable.
    ///
    /// It never waits. On a full disk `done` does. Any other error is fatal for the log, and is passed to `done`.
    ///
    /// # Panics
    /// If an entry does not follow the previous one.
    pub async fn append<I, F>(&mut self, entries: I, done: DurabilityNotice) -> Result<(), WalError>
    where
        I: IntoIterator<Item = (EntryId, F)>,
        F: FnOnce(&mut Vec<u8>),
    {
        self.append_verified(entries, |_| true, done)
    }

    /// [`append`](Wal::append), but the log fails instead of writing a body that is not intact.
    pub(super) fn append_verified<I, F>(
        &mut self,
        entries: I,
        is_intact: fn(&[u8]) -> bool,
        done: DurabilityNotice,
    ) -> Result<(), WalError>
    where
        I: IntoIterator<Item = (EntryId, F)>,
        F: FnOnce(&mut Vec<u8>),
    {
        let mut drafts: Vec<RecordDraft> = Vec::new();
        for (id, write_body) in entries {
            let start = drafts.last().map_or(0, |draft| draft.end);
            self.draft(&mut drafts, RecordKind::Entry, id, write_body);
            if !is_intact(&self.buffer[start + HEADER..]) {
                let changed =
                    io::Error::other("it has changed in this host's memory since it was proposed");
                return Err(self
                    .shared
                    .fail(format!("appending entry {}", id.index), &changed));
            }
        }
        self.write(&drafts, Some(done))
    }

    /// Like [`append`](Wal::append), and returns a receiver that completes when the entries are durable.
    pub async fn append_bodies(
        &mut self,
        entries: &[(EntryId, &[u8])],
    ) -> Result<oneshot::Receiver<Result<(), WalError>>, WalError> {
        let (durable, receiver) = oneshot::channel();
        let done = Box::new(move |outcome| drop(durable.send(outcome)));
        let entries = entries
            .iter()
            .map(|&(id, body)| (id, move |out: &mut Vec<u8>| out.extend_from_slice(body)));
        self.append(entries, done).await?;
        Ok(receiver)
    }

    /// Saves a vote; it is durable when this returns.
    pub async fn save_vote(&mut self, vote: &[u8]) -> Result<(), WalError> {
        let mut drafts = Vec::new();
        self.draft(
            &mut drafts,
            RecordKind::Vote,
            EntryId { index: 0, term: 0 },
            |out| out.extend_from_slice(vote),
        );
        let (durable, receiver) = oneshot::channel();
        let done = Box::new(move |outcome| drop(durable.send(outcome)));
        self.write(&drafts, Some(done))?;
        if_planted!("unsynced-vote" => return Ok(()));
        let closed = || {
            Err(WalError {
                what: "waiting for a sync".to_owned(),
                why: "the log was closed".to_owned(),
            })
        };
        receiver.await.unwrap_or_else(|_| closed())
    }

    /// Drops the entries from `index` on. That is durable no later than the next append.
    pub async fn truncate_from(&mut self, index: u64) -> Result<(), WalError> {
        let mut drafts = Vec::new();
        self.draft(
            &mut drafts,
            RecordKind::Truncate,
            EntryId { index, term: 0 },
            |_| (),
        );
        self.write(&drafts, None)
    }

    /// Drops the entries up to `last`. Their files are freed in the background once that is durable.
    pub async fn purge(&mut self, last: EntryId) -> Result<(), WalError> {
        let mut drafts = Vec::new();
        self.draft(&mut drafts, RecordKind::Purge, last, |_| ());
        self.write(&drafts, None)?;
        self.give_back_segments();
        Ok(())
    }

    /// Lets the segments before the first entry be freed, once all that is written is durable.
    pub(super) fn give_back_segments(&self) {
        let mut state = self.shared.state();
        let below = state
            .live
            .first_segment()
            .unwrap_or(self.active.seal.number)
            .min(self.active.seal.number);
        state.given_back.push_back((below, self.sequence - 1));
        // It may already be durable, and there may be no further write for a long time.
        self.shared.to_tidy.notify_one();
    }

    fn draft(
        &mut self,
        drafts: &mut Vec<RecordDraft>,
        kind: RecordKind,
        id: EntryId,
        write_body: impl FnOnce(&mut Vec<u8>),
    ) {
        if drafts.is_empty() {
            self.buffer.clear();
        }
        self.buffer.resize(self.buffer.len() + HEADER, 0);
        write_body(&mut self.buffer);
        drafts.push(RecordDraft {
            kind,
            id,
            end: self.buffer.len(),
        });
    }

    /// Queues the drafts, as one write per segment.
    fn write(
        &mut self,
        drafts: &[RecordDraft],
        done: Option<DurabilityNotice>,
    ) -> Result<(), WalError> {
        if drafts.is_empty() {
            self.buffer.clear();
            return self.write_here(&[], WritePurpose::Records, done);
        }
        let (mut left, mut done, mut start) = (drafts, done, 0);
        while !left.is_empty() {
            let room = self.active.size.saturating_sub(self.offset);
            let fitting = left
                .iter()
                .take_while(|draft| (draft.end - start) as u64 <= room)
                .count();
            if fitting == 0 {
                self.turn_over((left[0].end - start) as u64)?;
                continue;
            }
            let (now, later) = left.split_at(fitting);
            let end = now[fitting - 1].end;
            let rest = if later.is_empty() {
                Vec::new()
            } else {
                self.buffer.split_off(end - start)
            };
            let now: Vec<RecordDraft> = now
                .iter()
                .map(|draft| RecordDraft {
                    end: draft.end - start,
                    ..*draft
                })
                .collect();
            let reported = if later.is_empty() { done.take() } else { None };
            self.write_here(&now, WritePurpose::Records, reported)?;
            if !later.is_empty() {
                self.buffer = rest;
            }
            (left, start) = (later, end);
        }
        Ok(())
    }

    /// Places the drafts, which fill the buffer, in the active segment.
    fn write_here(
        &mut self,
        drafts: &[RecordDraft],
        purpose: WritePurpose<D::File>,
        done: Option<DurabilityNotice>,
    ) -> Result<(), WalError> {
        let first = self.sequence;
        let durable = self.shared.durable.load(Ordering::Acquire);
        debug_assert!(
            durable < first,
            "sequence {durable} is durable, and {first} is yet to be written"
        );
        debug_assert_eq!(
            drafts.last().map_or(0, |draft| draft.end),
            self.buffer.len(),
            "the buffer holds the drafts and nothing else"
        );
        self.assert_fits();
        let mut start = 0;
        for (draft, sequence) in drafts.iter().zip(first..) {
            let RecordDraft {
                kind,
                id: EntryId { index, term },
                end,
            } = *draft;
            let record = RecordHeader {
                kind,
                sequence,
                durable,
                committed: self.committed,
                index,
                term,
            };
            self.active
                .seal
                .close(&record, &mut self.buffer[start..end]);
            start = end;
        }
        let offset = self.offset;
        self.offset += self.buffer.len() as u64;
        self.sequence += drafts.len() as u64;
        self.publish(drafts, offset, purpose, done)
    }

    /// Recovery reads contiguous records from [`RECORDS`] to the end of the file. A record elsewhere would be lost, or
    /// overwrite a note.
    fn assert_fits(&self) {
        let (start, end) = (self.offset, self.offset + self.buffer.len() as u64);
        debug_assert!(
            start >= RECORDS && end <= self.active.size,
            "records at {start}..{end} of a segment of {} bytes",
            self.active.size
        );
    }

    /// Publishes the records placed at `offset` to readers and the flusher.
    fn publish(
        &mut self,
        drafts: &[RecordDraft],
        offset: u64,
        purpose: WritePurpose<D::File>,
        done: Option<DurabilityNotice>,
    ) -> Result<(), WalError> {
        let mut state = self.shared.state();
        if let Some(error) = state.failed.clone() {
            return Err(error);
        }
        // Recovery treats the first gap in sequence numbers or between records as the end of the log.
        debug_assert_eq!(
            state.written + drafts.len() as u64,
            self.sequence - 1,
            "each record has the sequence after the one before"
        );
        let (segment, end) = state
            .unsynced
            .back()
            .map_or(state.durable_end, Unsynced::end);
        debug_assert_eq!(
            offset,
            if segment == self.active.seal.number {
                end
            } else {
                RECORDS
            },
            "a gap before this record"
        );
        let mut start = 0;
        for draft in drafts {
            let length = (draft.end - start) as u32;
            let place = RecordLocation {
                term: draft.id.term,
                segment: self.active.seal.number,
                offset: offset + start as u64,
                length,
            };
            match draft.kind {
                RecordKind::Entry => state
                    .live
                    .append(draft.id.index, place)
                    .expect("entries are appended in order"),
                RecordKind::Vote => {
                    state.live.vote = Some(Bytes::copy_from_slice(
                        &self.buffer[start + HEADER..draft.end],
                    ))
                }
                RecordKind::Truncate => state.live.truncate_from(draft.id.index),
                RecordKind::Purge => state.live.purge(draft.id),
                RecordKind::Checkpoint => {}
            }
            start = draft.end;
        }
        state.written = self.sequence - 1;
        let next = state.buffers.pop().unwrap_or_default();
        let bytes = std::mem::replace(&mut self.buffer, next);
        self.enqueue(&mut state, offset, bytes, purpose, done);
        drop(state);

        self.shared.to_flush.notify_one();
        Ok(())
    }

    fn enqueue(
        &self,
        state: &mut LogState<D::File>,
        offset: u64,
        bytes: Vec<u8>,
        purpose: WritePurpose<D::File>,
        done: Option<DurabilityNotice>,
    ) {
        let length = bytes.len() as u64;
        self.shared
            .unsynced_bytes
            .fetch_add(length, Ordering::AcqRel);

        state.unsynced.push_back(Unsynced {
            segment: self.active.clone(),
            offset,
            bytes: bytes.into(),
            purpose,
            sequence: state.written,
            done,
        });
    }

    /// Rolls over to the next segment, and starts it with a checkpoint. The next record has `length` bytes. The buffer
    /// is kept.
    pub(super) fn turn_over(&mut self, length: u64) -> Result<(), WalError> {
        reached("log-segment", true);

        let shared = self.shared.clone();
        let mut state = shared.state();
        if let Some(error) = state.failed.clone() {
            return Err(error);
        }

        let mut next = state.take_next_segment(shared.segment_bytes, R::random);
        reached("planned-segment", !next.exists());
        debug_assert_eq!(
            next.seal.number,
            self.active.seal.number + 1,
            "a gap in the numbers makes all segments below it stale"
        );

        // Segments are synced in order, so the note is durable before anything in the next one.
        let note = self.active.seal.next_note().to_vec();
        let purpose = WritePurpose::NoteOfNext(next.clone());
        self.enqueue(&mut state, NEXT_NOTE, note, purpose, None);

        let vote = state.live.vote.clone().unwrap_or_default();
        let purged = state.live.purged;
        let needed = RECORDS + (HEADER + vote.len()) as u64 + length;
        let mut purpose = WritePurpose::Records;
        if needed > next.size {
            next = Arc::new(next.resized(needed));
            state.segments.insert(next.seal.number, next.clone());
            purpose = WritePurpose::RecordsAfterGrowing;
        }
        drop(state);

        (self.active, self.offset) = (next, RECORDS);
        shared.to_tidy.notify_one();
        shared.grown.notify_one();

        let batch = std::mem::take(&mut self.buffer);
        self.write_checkpoint(&vote, purged, purpose)?;
        self.buffer = batch;
        Ok(())
    }

    /// Writes the active segment's first record, which makes the earlier segments' vote and purge records unnecessary.
    pub(super) fn write_checkpoint(
        &mut self,
        vote: &[u8],
        purged: Option<EntryId>,
        purpose: WritePurpose<D::File>,
    ) -> Result<(), WalError> {
        let unpurged = purged.map_or(EntryId { index: 0, term: 0 }, |last| EntryId {
            index: last.index + 1,
            term: last.term,
        });

        let mut drafts = Vec::new();
        self.draft(&mut drafts, RecordKind::Checkpoint, unpurged, |out| {
            out.extend_from_slice(vote)
        });
        self.write_here(&drafts, purpose, None)
    }
}
