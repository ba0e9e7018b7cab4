//! Restore: the receiving agent reads and verifies the whole archive, then writes it through the Raft log in pieces.

use super::SnapshotArchives;
use super::temporary_files::{TemporaryFile, TemporaryFiles};
use super::watched_reads::{ReadWatch, WatchedReader};
use crate::cluster::requests::CallContext;
use crate::support::request_clock::RequestClock;
use crate::wire::Refusal;
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use muster_api::upgrade::UpgradeOperation;
use muster_consul::{ImportAction, import_archive};
use muster_model::simulation::{bound, reached};
use muster_model::{FormatLevel, Index};
use muster_route::admission::WriteSource;
use muster_runtime::{FileCursor, Runtime};
use muster_state::acl::AclRestoreReport;
use muster_state::archive::{ArchiveError, ArchiveReader, Meta, section_needs};
use muster_state::{Command, Reply, RestoreCommand, RestoreOptions};
use std::io::{self, BufReader};
use std::sync::Arc;

/// Bytes of state per command.
const PIECE: usize = 512 * 1024;
const MAX_ARCHIVE_BYTES: u64 = 16 << 30;
const BUFFER: usize = 256 * 1024;

type RestoreReader<R> =
    ArchiveReader<BufReader<WatchedReader<FileCursor<TemporaryFile<<R as Runtime>::Disk>>>>>;

/// The verified state that a restore sends.
enum RestoreSource<R: Runtime> {
    Archive(Box<RestoreReader<R>>),
    /// Consul's, in Muster's encoding. Servers never see another.
    Converted(std::vec::IntoIter<Vec<u8>>),
}

impl<R: Runtime> SnapshotArchives<R> {
    /// Replaces the cluster's state with the archive's, atomically on all servers. Each step is progress for `clock`,
    /// whose owner ends a restore that hangs.
    pub async fn restore_snapshot(
        &self,
        context: CallContext<'_>,
        body: impl Stream<Item = Result<Bytes, String>> + Send,
        revives_tokens: bool,
        clock: &RequestClock,
    ) -> Result<Option<AclRestoreReport>, Refusal> {
        let temp_file = take_in::<R>(&self.temp_files, body, clock).await?;
        let datacenter = context
            .datacenter
            .unwrap_or(self.router.config().datacenter.as_str())
            .to_owned();
        let (meta, needed, source) = check::<R>(temp_file, datacenter, clock).await?;
        let there = self
            .router
            .other_datacenter(context.datacenter)
            .and_then(|name| {
                self.router
                    .federation()
                    .links()
                    .routes()
                    .choose(R::now(), name, |_| true)
                    .ok()
            });
        let in_force = there.map_or(self.router.format_in_force(), |server| server.format);

        // Servers announce the later levels long before they are in force, so the leader must be asked.
        if needed > FormatLevel::LAST_IMMEDIATE {
            let require = UpgradeOperation::Require(needed);
            Box::pin(self.router.operations().manage_upgrade(context, require)).await?;
        } else if needed > in_force {
            let why = format!(
                "the snapshot needs format level {needed}, and not every server reads more than {in_force}: upgrade all servers first"
            );
            return Err(Refusal::Refused(why));
        }

        let random = u128::from(R::random()) << 64 | u128::from(R::random());
        let options = RestoreOptions {
            is_import: matches!(source, RestoreSource::Converted(_)),
            revives_tokens,
        };
        let restore = options.id(random);
        tracing::info!(id = meta.id, bytes = meta.size, "restoring a snapshot");
        match self
            .send_state(context, source, restore, meta.size, clock)
            .await
        {
            Ok((index, reply)) => {
                tracing::info!(id = meta.id, index, "the snapshot is restored");
                if in_force < FormatLevel::FENCED_RESTORES {
                    tracing::warn!(
                        "the upgrade is not finalized, so the snapshot's locks and fencing tokens are valid again: restart the programs that hold locks"
                    );
                }
                Ok(match reply {
                    Reply::Restored(report) => Some(*report),
                    _ => None,
                })
            }
            Err(refusal) => {
                // If the abort is lost too, the leader discards the restore after a timeout.
                let forget = Command::Restore(RestoreCommand::Forget { restore });
                let _ = self
                    .router
                    .write_for(context, WriteSource::Own, forget)
                    .await;
                Err(refusal)
            }
        }
    }

    async fn send_state(
        &self,
        context: CallContext<'_>,
        mut source: RestoreSource<R>,
        restore: u128,
        bytes: u64,
        clock: &RequestClock,
    ) -> Result<(Index, Reply), Refusal> {
        // A step is repeated until the request's deadline, so that an election does not waste the pieces before it.
        self.restore_step(context, RestoreCommand::Begin { restore, bytes }, clock)
            .await?;

        let mut offset = 0;
        loop {
            let piece;
            (piece, source) = match source {
                RestoreSource::Archive(reader) => turn::<R>(*reader)
                    .await
                    .map(|(next, piece)| (piece, RestoreSource::Archive(next.into())))?,
                RestoreSource::Converted(mut pieces) => {
                    (pieces.next(), RestoreSource::Converted(pieces))
                }
            };
            let Some(piece) = piece else { break };
            let length = piece.len() as u64;
            let piece = RestoreCommand::Piece {
                restore,
                offset,
                bytes: piece.into(),
            };

            self.restore_step(context, piece, clock).await?;
            offset += length;
        }

        self.restore_step(context, RestoreCommand::Commit { restore }, clock)
            .await
    }

    async fn restore_step(
        &self,
        context: CallContext<'_>,
        step: RestoreCommand,
        clock: &RequestClock,
    ) -> Result<(Index, Reply), Refusal> {
        let (index, reply) = self.router.write_restore_step(context, step, clock).await?;
        clock.note_progress(R::now());

        let rejected = |why| Refusal::Refused(format!("failed to restore snapshot: {why}"));
        reply.clone().settled().map_err(rejected)?;
        Ok((index, reply))
    }
}

/// Writes the request body to a file. If that fails the body is still read to its end, because a client that is sending
/// would see a closed connection instead of the error.
async fn take_in<R: Runtime>(
    temp_files: &TemporaryFiles<R::Disk>,
    body: impl Stream<Item = Result<Bytes, String>> + Send,
    clock: &RequestClock,
) -> Result<Arc<TemporaryFile<R::Disk>>, Refusal> {
    let mut temp_file = temp_files.create::<R>().await;
    let mut body = std::pin::pin!(body);
    let mut length = 0;
    while let Some(bytes) = body.next().await {
        let bytes = bytes
            .map_err(|why| Refusal::Refused(format!("failed to decompress snapshot: {why}")))?;
        if length + bytes.len() as u64 > MAX_ARCHIVE_BYTES {
            return Err(Refusal::Refused(format!(
                "the snapshot is longer than {MAX_ARCHIVE_BYTES} bytes, the most that is taken"
            )));
        }

        clock.note_progress(R::now());

        let offset = length;
        length += bytes.len() as u64;
        if let Ok(file) = &temp_file
            && let Err(error) = file.write_at::<R>(offset, bytes).await
        {
            temp_file = Err(error);
        }
    }
    temp_file.map_err(|error| Refusal::Full(format!("cannot restore a snapshot: {error}")))
}

/// Verifies the whole archive, so that a corrupt one never starts a restore.
async fn check<R: Runtime>(
    temp_file: Arc<TemporaryFile<R::Disk>>,
    datacenter: String,
    clock: &RequestClock,
) -> Result<(Meta, FormatLevel, RestoreSource<R>), Refusal> {
    let reads = ReadWatch::default();
    let mut reader = begin::<R>(temp_file.clone(), reads.clone()).await?;
    let meta = reader.meta().clone();
    if meta.is_consul() {
        let converted = R::spawn_blocking(move || {
            let snapshot = import_archive(reader).map_err(|error| error.to_string())?;
            snapshot.check(&datacenter)?;
            snapshot
                .report
                .texts(ImportAction::LeftOut)
                .for_each(|rows| tracing::warn!(rows, "left out of Consul's snapshot"));
            snapshot.rows.encode()
        });
        let sections = reads
            .report::<R, _>(clock, converted)
            .await
            .map_err(|e| lost(&e))?
            .map_err(|why| Refusal::Refused(format!("failed to restore snapshot: {why}")))?;
        let needed = sections
            .iter()
            .map(|section| section_needs(section))
            .max()
            .unwrap_or_default();
        let size = sections.iter().map(|section| section.len() as u64).sum();
        return Ok((
            Meta { size, ..meta },
            needed,
            RestoreSource::Converted(restore_pieces(sections).into_iter()),
        ));
    }
    loop {
        let (next, piece) = turn::<R>(reader).await?;
        reader = next;
        clock.note_progress(R::now());

        if piece.is_none() {
            return Ok((
                meta.clone(),
                meta.needs(),
                RestoreSource::Archive(begin::<R>(temp_file, reads).await?.into()),
            ));
        }
    }
}

/// Cuts encoded sections into the pieces of a restore.
pub fn restore_pieces(sections: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let (max, mut pieces) = (bound("restore-piece", PIECE, 1_024), Vec::<Vec<u8>>::new());
    for section in sections {
        let room = pieces.last().map_or(0, |last| max - last.len());
        let (head, rest) = section.split_at(room.min(section.len()));
        pieces
            .last_mut()
            .into_iter()
            .for_each(|last| last.extend_from_slice(head));
        pieces.extend(rest.chunks(max).map(<[u8]>::to_vec));
    }
    pieces
}

async fn begin<R: Runtime>(
    temp_file: Arc<TemporaryFile<R::Disk>>,
    reads: ReadWatch,
) -> Result<RestoreReader<R>, Refusal> {
    let opened = R::spawn_blocking(move || {
        ArchiveReader::open(BufReader::with_capacity(
            BUFFER,
            reads.watch(FileCursor::start(temp_file)),
        ))
    })
    .await;
    opened.map_err(|e| lost(&e))?.map_err(refused)
}

/// Decompresses the next piece on a blocking thread.
async fn turn<R: Runtime>(
    mut reader: RestoreReader<R>,
) -> Result<(RestoreReader<R>, Option<Vec<u8>>), Refusal> {
    let max = bound("restore-piece", PIECE, 1_024);
    let turned = R::spawn_blocking(move || {
        let piece = reader.piece(max);
        (reader, piece)
    });
    let (reader, piece) = turned.await.map_err(|e| lost(&e))?;
    reached(
        "restore-piece",
        matches!(&piece, Ok(Some(piece)) if piece.len() == max),
    );
    Ok((reader, piece.map_err(refused)?))
}

fn refused(error: ArchiveError) -> Refusal {
    Refusal::Refused(error.to_string())
}

fn lost(error: &io::Error) -> Refusal {
    Refusal::Refused(format!("failed to read snapshot file: {error}"))
}
