//! Preallocates spare segments, and frees purged ones.
//!
//! A spare is created under a temporary name, and renamed only when its header and length are durable. So a segment
//! file with an invalid header is always corruption.
//!
//! Two spares are kept, and new entries are accepted while both exist. When the disk has no space for the second, the
//! first takes votes, entries already in flight, and the purge that frees the disk after the next snapshot.

use super::format::{SegmentSeal, file_name};
use super::shared::{DIR, Segment, SharedLog, path};
use crate::log_disk::kept_free;
use crate::replaced_files;
use muster_model::simulation::if_planted;
use muster_runtime::{Disk, DiskFile, Runtime, is_no_room, sleep};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The temporary name of a spare. One found at startup is a leftover.
pub(super) const IN_THE_MAKING: &str = "spare.tmp";

pub(super) const SPARES: usize = 2;

pub(super) const FULL_DISK_BACKOFF: Duration = Duration::from_millis(500);

/// A segment with this many records was filled by small writes.
const MANY_RECORDS: u64 = 4_096;
const ZEROS_BYTES: usize = 256 << 10;

/// How a new segment gets its space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SegmentSpace {
    Allocated,
    /// Also written, so that no later `fsync` has to record that blocks are in use. That writes the segment twice,
    /// which pays only where it takes many `fsync` calls to fill one.
    Zeroed,
}

/// Tells small writes from large ones by the records between two spares.
struct RecordCount {
    at_last_spare: u64,
}

impl RecordCount {
    fn next_spare(&mut self, written: u64) -> SegmentSpace {
        let records = written - std::mem::replace(&mut self.at_last_spare, written);
        if records >= MANY_RECORDS {
            SegmentSpace::Zeroed
        } else {
            SegmentSpace::Allocated
        }
    }
}

/// Creates spares and frees segments, until the log fails or closes.
pub(super) async fn tidy_until_closed<R: Runtime, D: Disk>(shared: Arc<SharedLog<D>>) {
    let mut records = RecordCount {
        at_last_spare: shared.state().written,
    };

    loop {
        let outcome = tidy::<D, R>(&shared, &mut records).await;
        if let Ok(free) = shared.disk.free_bytes() {
            shared.free_bytes.store(free, Ordering::Release);
        }

        let is_full = matches!(&outcome, Err(e) if is_no_room(e));
        if is_full != shared.is_short.swap(is_full, Ordering::AcqRel) {
            match is_full {
                true => {
                    tracing::warn!(
                        "no space for the next segment of the write-ahead log: writes are refused until there is"
                    );
                    shared.grown.notify_one();
                }
                false => tracing::info!("there is space for the write-ahead log again"),
            }
        }
        match outcome {
            Ok(()) => shared.to_tidy.notified().await,
            Err(_) if is_full => {
                // Space may be freed externally, or by a purge.
                tokio::select! {
                    biased;
                    () = shared.to_tidy.notified() => {}
                    () = sleep::<R>(FULL_DISK_BACKOFF) => {}
                }
            }
            Err(e) => return drop(shared.fail("making a segment".to_owned(), &e)),
        }
        let state = shared.state();
        if state.closed || state.failed.is_some() {
            return;
        }
    }
}

async fn tidy<D: Disk, R: Runtime>(
    shared: &SharedLog<D>,
    records: &mut RecordCount,
) -> io::Result<()> {
    let mut unneeded = {
        let mut state = shared.state();
        let durable = shared.durable.load(Ordering::Acquire);
        let mut below = 0;
        while let Some((purged, _)) = state
            .given_back
            .pop_front_if(|(_, after)| *after <= durable)
        {
            below = purged;
        }
        let kept = state.segments.split_off(&below);
        std::mem::replace(&mut state.segments, kept)
            .into_keys()
            .rev()
            .collect::<Vec<u64>>()
    };
    let last_retired = shared.last_retired.load(Ordering::Acquire);
    let mut old = unneeded.pop_if(|number| *number > last_retired && lacks_segment(shared));
    // Before creating anything, because these may be what fills the disk.
    for number in unneeded {
        let name = path(&file_name(number));
        let disposed = if number > last_retired {
            shared.disk.remove(&name)
        } else {
            replaced_files::dispose(&shared.disk, &name)
        };
        match disposed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    while lacks_segment(shared) {
        let is_new = old.is_none();
        if let Err(short) = leave_room(shared, is_new) {
            // Recycling takes no extra space, but it keeps space that the next snapshot needs.
            let Some(old) = old.take() else {
                return Err(short);
            };
            shared.disk.remove(&path(&file_name(old)))?;
            continue;
        }
        let planned = next_planned::<R, D>(shared)?;
        let space = records.next_spare(shared.state().written);
        let made = make(&shared.disk, planned.seal, planned.size, space, old.take()).await;
        if made.is_err() {
            // Frees the partial file on a full disk. It may not exist, if even creating it failed.
            let _ = shared.disk.remove(&path(IN_THE_MAKING));
        }
        let (file, size) = made?;

        let mut state = shared.state();
        planned.set_file(file);
        if !state.awaits_segment() {
            state.spares.push_back(Arc::new(planned.resized(size)));
        }
        state.planned.pop_front();
        drop(state);
        shared.to_flush.notify_one();
    }
    Ok(())
}

/// Deletes the last spare, unless it is the only one, to make space for a snapshot. Returns whether it did.
pub(super) fn lend_spare<D: Disk>(shared: &SharedLog<D>) -> io::Result<bool> {
    let mut state = shared.state();
    if state.spares.len() < SPARES {
        return Ok(false);
    }
    let Some(spare) = state.spares.pop_back() else {
        return Ok(false);
    };
    // With a spare missing, entries are refused until the snapshot is written.
    shared.is_spare_lent.store(true, Ordering::Release);
    shared.is_short.store(true, Ordering::Release);
    state.is_deleting_spare = true;
    drop(state);

    let deleted = shared.disk.remove(&path(&file_name(spare.seal.number)));
    shared.state().is_deleting_spare = false;
    shared.to_tidy.notify_one();
    deleted.map(|()| true)
}

fn lacks_segment<D: Disk>(shared: &SharedLog<D>) -> bool {
    let state = shared.state();
    state.spares.len() < SPARES || !state.planned.is_empty()
}

/// The segment to create next.
fn next_planned<R: Runtime, D: Disk>(shared: &SharedLog<D>) -> io::Result<Arc<Segment<D::File>>> {
    let mut state = shared.state();
    if state.is_deleting_spare {
        return Err(io::ErrorKind::StorageFull.into());
    }

    let planned = state.planned.front().cloned();
    Ok(planned.unwrap_or_else(|| state.plan_segment(shared.segment_bytes, R::random())))
}

/// Refuses a spare that would take the next snapshot's space, unless records wait for it. One that
/// `is_new` needs extra space.
fn leave_room<D: Disk>(shared: &SharedLog<D>, is_new: bool) -> io::Result<()> {
    let segment_bytes = shared.segment_bytes;
    let next_snapshot = {
        let state = shared.state();
        if state.awaits_segment() {
            return Ok(());
        }
        // At most the last snapshot plus the log since, which grows by a segment before the next check.
        state
            .last_snapshot
            .map(|(last, bytes)| bytes + state.live.bytes_after(last) + segment_bytes)
    };
    let taken = if is_new { segment_bytes } else { 0 };
    let free = shared.disk.free_bytes()?;
    let kept = next_snapshot.map_or(0, |bytes| {
        kept_free(free, bytes, shared.under_way.load(Ordering::Acquire))
    });
    match shared.is_spare_lent.load(Ordering::Acquire) || free < kept.saturating_add(taken) {
        true => Err(io::ErrorKind::StorageFull.into()),
        false => Ok(()),
    }
}

/// Creates segment `seal.number` with at least `size` bytes, by recycling `old` if given. Returns it with its size.
pub(super) async fn make<D: Disk>(
    disk: &D,
    seal: SegmentSeal,
    size: u64,
    space: SegmentSpace,
    old: Option<u64>,
) -> io::Result<(D::File, u64)> {
    let beside = path(IN_THE_MAKING);
    let file = match old {
        Some(old) => {
            disk.rename(&path(&file_name(old)), &beside)?;
            // The old name must be durably gone before the contents change.
            disk.sync_dir(DIR).await?;
            disk.open(&beside)?
        }
        None => disk.create(&beside)?,
    };
    let size = size.max(file.size()?);
    file.allocate(size)?;
    if space == SegmentSpace::Zeroed && old.is_none() {
        write_zeros(&file, size)?;
    }
    file.write_at(0, &seal.front(size))?;
    file.sync().await?;
    disk.rename(&beside, &path(&file_name(seal.number)))?;
    if_planted!("unsynced-rename" => return Ok((file, size)));
    disk.sync_dir(DIR).await?;
    Ok((file, size))
}

fn write_zeros(file: &impl DiskFile, size: u64) -> io::Result<()> {
    let zeros = vec![0; ZEROS_BYTES];
    for offset in (0..size).step_by(ZEROS_BYTES) {
        let length = (size - offset).min(ZEROS_BYTES as u64);
        file.write_at(offset, &zeros[..length as usize])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{RecordCount, SegmentSpace};

    #[test]
    fn only_small_writes_get_zeroed_segments() {
        let mut records = RecordCount {
            at_last_spare: 50_000,
        };
        let spaces = [50_000, 70_000, 70_040].map(|written| records.next_spare(written));

        use SegmentSpace::{Allocated, Zeroed};
        assert_eq!(spaces, [Allocated, Zeroed, Allocated]);
    }
}
