//! Receives a snapshot in chunks. The received part is kept if the sender stalls, so that the transfer can resume.

use super::file::SnapshotDamage;
use super::store::{self, DIRECTORY, ReceivedState, SnapshotFile, name_of};
use crate::types::{LogId, SnapshotMeta};
use crate::wire::layout;
use muster_model::memory::MemoryOwner;
use muster_runtime::{Disk, DiskFile, Runtime};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

/// The temporary file, removed at startup.
const NAME: &str = "incoming.tmp";

/// Identifies one snapshot of one server: equal offers have equal bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct SnapshotOffer<R: Runtime> {
    /// The last entry that it covers.
    #[serde(with = "layout")]
    pub(crate) last: Option<LogId<R>>,
    pub(crate) bytes: u64,
    /// The checksum at its end.
    pub(crate) sum: u32,
}

/// A partially received snapshot.
pub(crate) struct IncomingSnapshot<R: Runtime> {
    offer: SnapshotOffer<R>,
    file: <R::Disk as Disk>::File,
    have: u64,
}

/// The result of receiving a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PartOutcome {
    /// The chunk at this offset is needed next.
    Wants(u64),
    /// The snapshot is complete.
    Whole,
}

impl<R: Runtime> IncomingSnapshot<R> {
    /// Starts a new transfer and discards any earlier one. Fails with `StorageFull` if the whole snapshot would not
    /// fit.
    pub(crate) fn begin(
        disk: &R::Disk,
        offer: SnapshotOffer<R>,
    ) -> io::Result<IncomingSnapshot<R>> {
        let file = disk.create(&format!("{DIRECTORY}/{NAME}"))?;
        if disk.free_bytes()? < offer.bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(IncomingSnapshot {
            offer,
            file,
            have: 0,
        })
    }

    /// Whether `offer` is the snapshot being received.
    pub(crate) fn is(&self, offer: &SnapshotOffer<R>) -> bool {
        self.offer == *offer
    }

    /// Writes a chunk. Out-of-order chunks and bytes beyond the end are ignored.
    pub(crate) fn take(&mut self, offset: u64, part: &[u8]) -> io::Result<PartOutcome> {
        if offset == self.have && part.len() as u64 <= self.offer.bytes - self.have {
            self.file.write_at(offset, part)?;
            self.have += part.len() as u64;
        }
        Ok(if self.have == self.offer.bytes {
            PartOutcome::Whole
        } else {
            PartOutcome::Wants(self.have)
        })
    }

    /// Reads the file back and verifies it. The outer error is an I/O error, the inner one corruption.
    pub(crate) async fn check(
        self,
        disk: &R::Disk,
    ) -> io::Result<Result<(SnapshotMeta<R>, SnapshotFile), SnapshotDamage>> {
        // Some file systems report a full disk only at fsync. Later that would be fatal for the server, not just for
        // this attempt.
        self.file.sync().await?;

        // Its rows are not measured. It is larger than its file, and most often like the state that it replaces.
        let ledger = R::ledger();
        let estimate = ledger
            .used(MemoryOwner::State)
            .max(self.offer.bytes as usize);
        let charge = ledger.charge(MemoryOwner::Restore, estimate);

        let name = format!("{DIRECTORY}/{NAME}");
        let parsed = match store::check::<R>(disk, &name).await? {
            Ok(parsed) => parsed,
            Err(damage) => return Ok(Err(damage)),
        };
        if parsed.sum != self.offer.sum || parsed.meta.last_log_id != self.offer.last {
            return Ok(Err(SnapshotDamage::Checksum {
                found: parsed.sum,
                computed: self.offer.sum,
            }));
        }
        let file = SnapshotFile {
            name,
            bytes: self.offer.bytes,
            sum: parsed.sum,
            state: Some(Box::new(ReceivedState {
                state: parsed.state,
                _charge: Arc::new(charge),
            })),
        };
        Ok(Ok((parsed.meta, file)))
    }
}

/// The file name of a received snapshot.
pub(crate) fn final_name<R: Runtime>(meta: &SnapshotMeta<R>) -> String {
    name_of::<R>(meta)
}
