//! Group commit: one fsync makes everything durable that was written before it began.

use super::errors::WalError;
use super::format::file_name;
use super::shared::{DurabilityNotice, Segment, SharedLog, Unsynced};
use super::spare::FULL_DISK_BACKOFF;
use muster_model::simulation::{if_planted, takes_rare_turn};
use muster_runtime::{Disk, DiskFile, FileSyncer, Runtime, is_no_room, sleep};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A larger buffer is freed instead of reused.
const KEPT_BUFFER: usize = 1 << 20;
/// The size of the buffer pool.
const KEPT_BUFFERS: usize = 4;

/// The flush loop. It runs until the log fails or closes, and syncs everything written before the close.
pub(super) async fn flush_until_closed<R: Runtime, D: Disk>(shared: Arc<SharedLog<D>>) {
    let mut syncer = shared.disk.syncer();
    loop {
        match flush_once::<R, D>(&shared, &mut syncer).await {
            Flushed::Something => {}
            Flushed::Nothing => shared.to_flush.notified().await,
            Flushed::End => return,
        }
    }
}

enum Flushed {
    Something,
    Nothing,
    End,
}

/// The writes that one fsync covers.
struct SyncBatch<F> {
    writes: Vec<Unsynced<F>>,
    waiting: Vec<DurabilityNotice>,
    /// The last sequence number among them.
    written: u64,
}

async fn flush_once<R: Runtime, D: Disk>(
    shared: &SharedLog<D>,
    syncer: &mut impl FileSyncer<D::File>,
) -> Flushed {
    let mut batch = SyncBatch {
        writes: Vec::new(),
        waiting: Vec::new(),
        written: 0,
    };
    {
        let state = shared.state();
        if state.failed.is_some() {
            return Flushed::End;
        }
        if state.unsynced.is_empty() {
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
    batch.take_all_written(shared);
    let began = R::now();
    shared.syncs.set_running(Some(began));
    while let Err((segment, error)) = batch.make_durable(shared, syncer).await {
        if_planted!("ignored-sync-error" => break);
        if !is_no_room(&error) || shared.state().closed {
            let error = shared.fail(format!("syncing {}", file_name(segment)), &error);
            batch.tell(&Err(error));
            return Flushed::End;
        }
        if !shared.is_sync_refused.swap(true, Ordering::AcqRel) {
            tracing::warn!(%error, "no space to make the write-ahead log durable: writes are refused until there is");
        }
        // The kernel may have dropped the dirty pages, and reports that only once. So everything unsynced is written
        // again.
        shared.refused_syncs.fetch_add(1, Ordering::AcqRel);
        sleep::<R>(FULL_DISK_BACKOFF).await;
        batch.take_all_written(shared);
    }
    if shared.is_sync_refused.swap(false, Ordering::AcqRel) {
        tracing::info!("the write-ahead log is durable again");
    }
    let before = shared.durable.swap(batch.written, Ordering::AcqRel);
    debug_assert!(
        before <= batch.written,
        "what was durable up to {before} is so only up to {}",
        batch.written
    );
    batch.tell(&Ok(()));
    shared.syncs.since::<R>(began);
    shared.syncs.set_running(None);
    let mut state = shared.state();
    for Unsynced { mut bytes, .. } in batch.writes {
        if state.buffers.len() < KEPT_BUFFERS && (1..=KEPT_BUFFER).contains(&bytes.capacity()) {
            bytes.clear();
            state.buffers.push(bytes);
        }
    }
    if state
        .given_back
        .is_some_and(|(_, sequence)| sequence <= batch.written)
    {
        shared.to_tidy.notify_one();
    }
    Flushed::Something
}

impl<F: DiskFile> SyncBatch<F> {
    /// Adds the writes made meanwhile, and their waiters.
    fn take_all_written<D: Disk<File = F>>(&mut self, shared: &SharedLog<D>) {
        let mut state = shared.state();
        self.writes.append(&mut state.unsynced);
        self.waiting.append(&mut state.waiting);
        self.written = state.written;
    }

    /// Syncs each segment once, in order. An error comes with its segment's number.
    async fn make_durable<D: Disk<File = F>>(
        &mut self,
        shared: &SharedLog<D>,
        syncer: &mut impl FileSyncer<F>,
    ) -> Result<(), (u64, io::Error)> {
        let refused_syncs = shared.refused_syncs.load(Ordering::Acquire);
        let mut segments: Vec<Arc<Segment<F>>> = Vec::new();
        for write in &mut self.writes {
            let failed = |error| (write.segment.seal.number, error);
            if write.refused_syncs != refused_syncs {
                write
                    .segment
                    .file
                    .write_at(write.offset, &write.bytes)
                    .map_err(failed)?;
                write.refused_syncs = refused_syncs;
            }
            if segments
                .last()
                .is_none_or(|last| !Arc::ptr_eq(last, &write.segment))
            {
                segments.push(write.segment.clone());
            }
        }
        for segment in segments {
            syncer
                .sync(&segment.file)
                .await
                .map_err(|error| (segment.seal.number, error))?;
        }
        Ok(())
    }

    fn tell(&mut self, outcome: &Result<(), WalError>) {
        for done in std::mem::take(&mut self.waiting) {
            done(outcome.clone());
        }
    }
}
