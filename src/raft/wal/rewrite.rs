//! Replaces a damaged log atomically.
//!
//! The new log is one segment whose number leaves a gap above the old ones. Files below a gap are stale, so the rename
//! switches logs, and opening the log removes the old one.

use super::format::{HEADER, RECORDS, RecordHeader, RecordKind, SegmentSeal, file_name};
use super::live::EntryId;
use super::open::Options;
use super::read::StoredEntry;
use super::shared::{DIR, path};
use super::spare::IN_THE_MAKING;
use super::survey::LogSurvey;
use muster_runtime::{Disk, DiskFile, Runtime};
use std::io;

/// A whole log.
pub(crate) struct LogContents {
    /// Empty if there is none.
    pub vote: Vec<u8>,
    pub purged: Option<EntryId>,
    /// The first index not known to be committed.
    pub committed: u64,
    /// Consecutive, from the one after `purged`.
    pub entries: Vec<StoredEntry>,
}

/// Replaces the log of which `old` is the survey.
pub(crate) async fn rewrite<R: Runtime>(
    disk: &R::Disk,
    old: &LogSurvey,
    contents: LogContents,
) -> io::Result<()> {
    let seal = SegmentSeal {
        number: old.last_segment + 2,
        secret: R::random(),
    };
    let records = records_of(seal, old.last_sequence + 1, &contents);
    let size = Options::default()
        .segment_bytes
        .max(RECORDS + records.len() as u64);

    let temporary = path(IN_THE_MAKING);
    let file = disk.create(&temporary)?;
    file.allocate(size)?;
    file.write_at(0, &seal.front(size))?;
    file.write_at(RECORDS, &records)?;
    file.sync().await?;

    disk.rename(&temporary, &path(&file_name(seal.number)))?;
    disk.sync_dir(DIR).await
}

fn records_of(seal: SegmentSeal, mut sequence: u64, contents: &LogContents) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut push = |kind, index, term, body: &[u8]| {
        let start = bytes.len();
        bytes.resize(start + HEADER, 0);
        bytes.extend_from_slice(body);
        // The file is synced before it counts, so each record can vouch for those before it.
        let header = RecordHeader {
            kind,
            sequence,
            durable: sequence - 1,
            committed: contents.committed,
            index,
            term,
        };
        seal.close(&header, &mut bytes[start..]);
        sequence += 1;
    };

    let mut next = contents.purged.map_or(0, |last| last.index + 1);
    push(
        RecordKind::Checkpoint,
        next,
        contents.purged.map_or(0, |last| last.term),
        &contents.vote,
    );
    for entry in &contents.entries {
        assert_eq!(entry.id.index, next, "a log has no holes");
        push(RecordKind::Entry, next, entry.id.term, &entry.body);
        next += 1;
    }
    // It removes nothing, and vouches for the last entry.
    push(RecordKind::Truncate, next, 0, &[]);
    bytes
}
