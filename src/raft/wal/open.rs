//! Opens a log: replays it, repairs the effects of a crash, and resumes at its end.

use super::durable_mark::{self, DurableMark};
use super::errors::OpenWalError;
use super::flush::flush_until_closed;
use super::format::{HEADER, NEXT_NOTE, RECORDS, SegmentSeal, file_name, number_of};
use super::recover::LogDamage;
use super::recover::{LogScan, Recovered};
use super::shared::{DIR, LogState, Segment, SharedLog, WritePurpose, path};
use super::spare::{IN_THE_MAKING, SPARES, SegmentSpace, make, tidy_until_closed};
use super::write::Wal;
use crate::replaced_files::{self, ReplacedLog};
use muster_model::simulation::{bound, if_planted, is_planted, reached};
use muster_runtime::is_media_error;
use muster_runtime::{Disk, DiskFile, Runtime, is_no_room};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;

/// The default size of a segment file.
pub const SEGMENT_BYTES: u64 = 4 << 20;

/// The log's layout options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// The size of a segment file. A larger batch gets a larger segment.
    pub segment_bytes: u64,
}

impl Default for Options {
    /// 4 MiB segments. Three always exist, and a purge frees older ones.
    fn default() -> Options {
        Options {
            segment_bytes: bound("log-segment", SEGMENT_BYTES, 32 << 10),
        }
    }
}

/// What becomes of a last record that is either torn or damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DoubtfulEnd {
    /// It is cut off like a torn one.
    CutOff,
    /// The log stays as it is, and does not open: [`OpenWalError::DoubtfulEnd`].
    Refuse,
}

type Segments<F> = BTreeMap<u64, Arc<Segment<F>>>;

/// The open segments, the recovered log, and the numbers of stale segments.
type FoundSegments<F> = (Segments<F>, Recovered, Vec<u64>);

fn disk_error(what: &str) -> impl FnOnce(io::Error) -> OpenWalError {
    let what = what.to_owned();
    move |source| OpenWalError::Disk { what, source }
}

impl<R: Runtime, D: Disk> Wal<R, D> {
    /// Opens or creates the log in the directory `wal` of `disk`.
    ///
    /// # Errors
    /// A corrupt log is neither opened nor changed: see [`LogDamage`].
    pub async fn open(disk: D, options: Options) -> Result<Wal<R, D>, OpenWalError> {
        Wal::open_with(disk, options, DoubtfulEnd::CutOff).await
    }

    /// [`open`](Wal::open) for a caller that can ask other servers.
    pub async fn open_with(
        disk: D,
        options: Options,
        doubtful_end: DoubtfulEnd,
    ) -> Result<Wal<R, D>, OpenWalError> {
        disk.create_dir(DIR)
            .map_err(disk_error("creating its directory"))?;
        disk.sync_dir("")
            .await
            .map_err(disk_error("syncing its parent directory"))?;
        let replaced =
            replaced_files::read_manifest(&disk).map_err(disk_error("reading raft/replaced"))?;
        let last_kept = replaced.iter().filter_map(ReplacedLog::last_segment).max();
        let (mut segments, recovered, stale) = read_all(&disk, &options)?;
        if recovered.is_doubtful && doubtful_end == DoubtfulEnd::Refuse {
            return Err(OpenWalError::DoubtfulEnd);
        }

        let spares = put_right(&disk, &mut segments, &recovered, stale).await?;
        let minimum = RECORDS + HEADER as u64;
        let (active, offset) = match recovered.end {
            Some(end) => (segments[&end.segment].clone(), end.offset),
            None => {
                let seal = SegmentSeal {
                    number: 1,
                    secret: R::random(),
                };
                let size = options.segment_bytes.max(minimum);
                let made = make(&disk, seal, size, SegmentSpace::Allocated, None).await;
                let (file, size) = made.map_err(disk_error("making its first segment"))?;
                (Arc::new(Segment::new(seal, file, size)), RECORDS)
            }
        };
        segments.insert(active.seal.number, active.clone());
        let written = recovered.next_sequence - 1;

        // A full disk must not keep the server from starting.
        let mark_file = durable_mark::open(&disk, DurableMark::new(active.seal, written)).await;
        let mark_file = mark_file.inspect_err(|error| {
            tracing::warn!(%error, "cannot open raft/durable: damage to the log's last batch would pass for a torn write");
        });
        let (vote, purged) = (
            recovered.live.vote.clone().unwrap_or_default(),
            recovered.live.purged,
        );
        let state = LogState {
            live: recovered.live,
            segments,
            spares,
            last_snapshot: None,
            planned: VecDeque::new(),
            is_deleting_spare: false,
            written,
            durable_end: (active.seal.number, offset),
            unsynced: VecDeque::new(),
            buffers: Vec::new(),
            given_back: Default::default(),
            failed: None,
            closed: false,
        };
        let segment_bytes = options.segment_bytes.max(minimum);
        let shared = Arc::new(SharedLog::new(
            disk,
            state,
            last_kept.unwrap_or(0),
            segment_bytes,
        ));
        drop(R::spawn(flush_until_closed::<R, D>(
            shared.clone(),
            mark_file.ok(),
        )));
        drop(R::spawn(tidy_until_closed::<R, D>(shared.clone())));
        let (sequence, committed) = (recovered.next_sequence, recovered.committed);
        let mut wal = Wal {
            shared,
            active,
            offset,
            sequence,
            committed,
            buffer: Vec::new(),
            runtime: PhantomData,
        };
        if offset == RECORDS {
            let begun = wal.write_checkpoint(&vote, purged, WritePurpose::Records);
            begun.map_err(|e| disk_error("writing its first record")(e.into()))?;
        }
        Ok(wal)
    }
}

/// Reads every segment. Files below a gap in the numbers are stale: segments are deleted from the lowest up, and a
/// power loss may undo some deletions.
fn read_all<D: Disk>(disk: &D, options: &Options) -> Result<FoundSegments<D::File>, OpenWalError> {
    let names = disk
        .list(DIR)
        .map_err(disk_error("listing its directory"))?;
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| number_of(name)).collect();
    let gap = numbers
        .windows(2)
        .rposition(|pair| pair[0] + 1 != pair[1])
        .map_or(0, |at| at + 1);
    let current = numbers.split_off(gap);
    let mut scan = LogScan::new(options.segment_bytes, DurableMark::read(disk));
    let mut segments = BTreeMap::new();
    for number in current {
        let name = path(&file_name(number));
        if_planted!("any-length" => disk.open(&name).and_then(|file| file.allocate(options.segment_bytes)).map_err(disk_error(&name))?);
        let bytes = match disk.read(&name) {
            Err(error) if is_media_error(&error) => {
                return Err(LogDamage::Unreadable {
                    file: file_name(number),
                    error: error.to_string(),
                }
                .into());
            }
            read => read.map_err(disk_error(&name))?,
        };
        let Some(seal) = scan.segment(number, &bytes)? else {
            continue;
        };
        let file = disk.open(&name).map_err(disk_error(&name))?;
        segments.insert(
            number,
            Arc::new(Segment::new(seal, file, bytes.len() as u64)),
        );
    }
    Ok((segments, scan.finish()?, numbers))
}

/// Logs a torn tail. It was never acknowledged, but an operator may look for it.
fn report_torn_end(recovered: &Recovered) {
    let Some(end) = recovered
        .end
        .filter(|_| recovered.torn || recovered.cut_off.is_some())
    else {
        return;
    };
    reached("torn-log-end", true);
    let entries = recovered.cut_off.as_ref().map_or_else(
        || "none".to_owned(),
        |cut_off| format!("{} to {}", cut_off.start(), cut_off.end()),
    );
    tracing::warn!(
        file = file_name(end.segment),
        offset = end.offset,
        entries,
        last = recovered.live.last().map_or(0, |last| last.index),
        "truncating a torn write at the end of the write-ahead log"
    );
}

/// Zeroes the data after `offset`, and no more: on a full disk, blocks that were never written may be unavailable.
fn wipe_from<F: DiskFile>(offset: u64, segment: &Segment<F>) -> io::Result<()> {
    let mut rest = vec![0; segment.size.saturating_sub(offset) as usize];
    segment.file().read_at(offset, &mut rest)?;
    let written = rest
        .iter()
        .rposition(|&byte| byte != 0)
        .map_or(0, |last| last + 1);
    rest.truncate(written);
    rest.fill(0);
    segment.file().write_at(offset, &rest)
}

/// Durably makes the disk hold exactly what was recovered. Returns the existing spares.
async fn put_right<D: Disk>(
    disk: &D,
    segments: &mut Segments<D::File>,
    recovered: &Recovered,
    stale: Vec<u64>,
) -> Result<VecDeque<Arc<Segment<D::File>>>, OpenWalError> {
    report_torn_end(recovered);
    let tidying = disk_error("putting right what a crash left");
    let outcome = async {
        // First, because the segment that this note refers to may be deleted below.
        if let Some(end) = recovered.end.filter(|_| recovered.is_next_noted) {
            let file = segments[&end.segment].file();
            file.write_at(NEXT_NOTE, &[0; 4])?;
            file.sync().await?;
        }
        let ready = recovered
            .beyond
            .iter()
            .take(SPARES)
            .take_while(|beyond| beyond.is_clean)
            .count();
        // From the highest down, each durably, because a gap must mean that the files below it are stale.
        for beyond in recovered.beyond[ready..].iter().rev() {
            segments.remove(&beyond.number);
            disk.remove(&path(&file_name(beyond.number)))?;
            disk.sync_dir(DIR).await?;
        }
        let spares = recovered.beyond[..ready]
            .iter()
            .filter_map(|beyond| segments.remove(&beyond.number))
            .collect();
        for number in stale {
            replaced_files::dispose(disk, &path(&file_name(number)))?;
        }
        if disk.list(DIR)?.iter().any(|name| name == IN_THE_MAKING) {
            disk.remove(&path(IN_THE_MAKING))?;
        }
        if let Some(end) = recovered.end.filter(|_| recovered.torn) {
            wipe_from(end.offset, &segments[&end.segment])?;
        }
        if !is_planted("trusted-page-cache") {
            // A full copy-on-write file system refuses even this. The server must still start, to free space.
            write_again(segments, recovered).or_else(|error| {
                if is_no_room(&error) {
                    Ok(())
                } else {
                    Err(error)
                }
            })?;
        }

        // The records read may be unsynced, if the previous process died without a power loss. So may
        // the note that leads to their segment. Earlier segments are known to be durable, and syncing
        // them too would make each start as slow as the log is long.
        let first_unsynced = recovered
            .unconfirmed
            .map_or(0, |record| record.segment.saturating_sub(1));
        for (_, segment) in segments.range(first_unsynced..) {
            segment.file().sync().await?;
        }
        disk.sync_dir(DIR).await?;
        Ok(spares)
    };
    outcome.await.map_err(tidying)
}

/// Rewrites the records that no later record marks as durable.
///
/// After a failed fsync Linux keeps the pages in its cache but marks them clean. The next process then reads records
/// that no fsync will ever write. It would acknowledge them, and a power loss would leave a hole.
fn write_again<F: DiskFile>(segments: &Segments<F>, recovered: &Recovered) -> io::Result<()> {
    let Some((first, end)) = recovered.unconfirmed.zip(recovered.end) else {
        return Ok(());
    };
    for (&number, segment) in segments.range(first.segment..=end.segment) {
        let from = if number == first.segment {
            first.offset
        } else {
            RECORDS
        };
        let to = if number == end.segment {
            end.offset
        } else {
            segment.size
        };
        let mut bytes = vec![0; (to - from) as usize];
        segment.file().read_at(from, &mut bytes)?;
        segment.file().write_at(from, &bytes)?;
    }
    Ok(())
}
