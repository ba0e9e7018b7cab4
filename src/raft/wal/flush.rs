//! Group commit: the flusher writes all that is queued, and one fsync makes it durable.

use super::durable_mark::DurableMark;
use super::format::file_name;
use super::shared::{Segment, SharedLog, Unsynced, WritePurpose};
use super::spare::FULL_DISK_BACKOFF;
use bytes::Bytes;
use muster_model::simulation::{if_planted, takes_rare_turn};
use muster_runtime::{Disk, DiskFile, FileSyncer, Runtime, is_no_room, sleep};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Notify;

/// A larger buffer is freed instead of reused.
const KEPT_BUFFER: usize = 1 << 20;
/// The size of the buffer pool.
const KEPT_BUFFERS: usize = 4;

/// The durable mark is synced after one or two such times without a write.
const MARK_SYNC_DELAY: Duration = Duration::from_millis(500);

/// The flush loop. It runs until the log fails or closes, and syncs everything queued before the close whose segment
/// exists.
pub(super) async fn flush_until_closed<R: Runtime, D: Disk>(
    shared: Arc<SharedLog<D>>,
    mark_file: Option<D::File>,
) {
    let marked = Notify::new();
    let flushing = async {
        let mut syncer = shared.disk.syncer();
        loop {
            match flush_once::<R, D>(&shared, &mut syncer, mark_file.as_ref()).await {
                Flushed::Something => marked.notify_one(),
                Flushed::Nothing => shared.to_flush.notified().await,
                Flushed::End => return,
            }
        }
    };

    let Some(mark_file) = &mark_file else {
        return flushing.await;
    };
    tokio::select! {
        biased;
        () = flushing => {}
        () = sync_mark_when_idle::<R, D>(&shared, mark_file, &marked) => {}
    }

    if shared.state().failed.is_none() {
        _ = mark_file.sync().await;
    }
}

/// While writes go on, their records mark all but the last batch. It never returns.
async fn sync_mark_when_idle<R: Runtime, D: Disk>(
    shared: &SharedLog<D>,
    mark_file: &D::File,
    marked: &Notify,
) {
    let mut synced = None;
    loop {
        let durable = shared.durable.load(Ordering::Acquire);
        if synced == Some(durable) {
            marked.notified().await;
            continue;
        }

        sleep::<R>(MARK_SYNC_DELAY).await;
        if shared.durable.load(Ordering::Acquire) == durable {
            // After a failure the log recovers by its records alone.
            _ = mark_file.sync().await;
            synced = Some(durable);
        }
    }
}

enum Flushed {
    Something,
    Nothing,
    End,
}

/// The first writes of the queue, which become durable together.
struct SyncBatch<F> {
    segments: Vec<SegmentWrites<F>>,
    count: usize,
}

struct SegmentWrites<F> {
    segment: Arc<Segment<F>>,
    must_grow: bool,
    writes: Vec<(u64, Bytes)>,
    /// The last record up to these.
    sequence: u64,
}

async fn flush_once<R: Runtime, D: Disk>(
    shared: &SharedLog<D>,
    syncer: &mut impl FileSyncer<D::File>,
    mark_file: Option<&D::File>,
) -> Flushed {
    {
        let state = shared.state();
        if state.failed.is_some() {
            return Flushed::End;
        }
        if !state.unsynced.front().is_some_and(Unsynced::is_ready) {
            return if state.closed {
                Flushed::End
            } else {
                Flushed::Nothing
            };
        }
    }
    if takes_rare_turn("late-sync", 16) {
        sleep::<R>(Duration::from_millis(20)).await;
    }

    let began = R::now();
    shared.syncs.set_running(Some(began));
    let count = loop {
        // After a refused fsync the kernel may have dropped the dirty pages. So each attempt writes everything.
        let mut batch = SyncBatch::of(shared.state().unsynced.iter());
        if_planted!("sync-without-rewrite" => if shared.is_blocked.load(Ordering::Acquire) {
            batch.segments.iter_mut().for_each(|part| part.writes.clear());
        });
        let count = batch.count;
        let Err((segment, error)) = batch.make_durable(syncer, mark_file).await else {
            break count;
        };
        if_planted!("ignored-sync-error" => break count);

        if !is_no_room(&error) || shared.state().closed {
            shared.fail(
                format!("writing and syncing {}", file_name(segment)),
                &error,
            );
            return Flushed::End;
        }
        if !shared.is_blocked.swap(true, Ordering::AcqRel) {
            tracing::warn!(%error, "no space to make the write-ahead log durable: writes are refused until there is");
        }
        sleep::<R>(FULL_DISK_BACKOFF).await;
    };
    if shared.is_blocked.swap(false, Ordering::AcqRel) {
        tracing::info!("the write-ahead log is durable again");
    }

    finish(shared, count);
    shared.syncs.since::<R>(began);
    shared.syncs.set_running(None);
    Flushed::Something
}

/// Records that the first `count` writes are durable, and tells those who wait for them.
fn finish<D: Disk>(shared: &SharedLog<D>, count: usize) {
    let mut notices = Vec::new();
    let mut state = shared.state();

    for _ in 0..count {
        let write = state
            .unsynced
            .pop_front()
            .expect("only the flusher takes writes");
        let before = shared.durable.swap(write.sequence, Ordering::AcqRel);
        debug_assert!(
            before <= write.sequence,
            "what was durable up to {before} is so only up to {}",
            write.sequence
        );
        state.durable_end = write.end();
        notices.extend(write.done);

        let bytes = write.bytes.len() as u64;
        shared.unsynced_bytes.fetch_sub(bytes, Ordering::AcqRel);
        if state.buffers.len() < KEPT_BUFFERS && write.bytes.is_unique() {
            let mut buffer = Vec::from(write.bytes);
            buffer.clear();
            if (1..=KEPT_BUFFER).contains(&buffer.capacity()) {
                state.buffers.push(buffer);
            }
        }
    }

    let durable = shared.durable.load(Ordering::Acquire);
    let may_free = state
        .given_back
        .front()
        .is_some_and(|(_, after)| *after <= durable);
    drop(state);

    for done in notices {
        done(Ok(()));
    }
    if may_free {
        shared.to_tidy.notify_one();
    }
}

impl<F: DiskFile> SyncBatch<F> {
    /// It ends before a write that needs more space. The ones before it may be the purge that frees some.
    fn of<'a>(queue: impl Iterator<Item = &'a Unsynced<F>>) -> SyncBatch<F> {
        let mut batch = SyncBatch {
            segments: Vec::new(),
            count: 0,
        };

        for write in queue.take_while(|write| write.is_ready()) {
            let must_grow = matches!(write.purpose, WritePurpose::RecordsAfterGrowing);
            if must_grow && batch.count > 0 {
                break;
            }

            let last = batch.segments.last();
            if last.is_none_or(|last| !Arc::ptr_eq(&last.segment, &write.segment)) {
                batch.segments.push(SegmentWrites {
                    segment: write.segment.clone(),
                    must_grow,
                    writes: Vec::new(),
                    sequence: 0,
                });
            }

            let last = batch.segments.last_mut().expect("it was just added");
            last.sequence = write.sequence;
            if !write.bytes.is_empty() {
                last.writes.push((write.offset, write.bytes.clone()));
            }
            batch.count += 1;
        }
        batch
    }

    /// Writes and syncs each segment, in order. An error comes with its segment's number.
    async fn make_durable(
        self,
        syncer: &mut impl FileSyncer<F>,
        mark_file: Option<&F>,
    ) -> Result<(), (u64, io::Error)> {
        for part in self.segments {
            let failed = |error| (part.segment.seal.number, error);
            let file = part.segment.file();

            if part.must_grow {
                file.allocate(part.segment.size).map_err(failed)?;
            }

            let mark = DurableMark::new(part.segment.seal, part.sequence);
            let note = mark_file.map(|file| (file, Bytes::copy_from_slice(mark.bytes())));
            syncer
                .write_and_sync(file, part.writes, note)
                .await
                .map_err(failed)?;
        }
        Ok(())
    }
}
