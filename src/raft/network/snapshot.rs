//! Sends a snapshot in chunks, and resumes at the receiver's offset.

use super::{Peer, PeerCalls};
use crate::method;
use crate::snapshot::{SnapshotFile, SnapshotOffer};
use crate::types::{Types, Vote};
use crate::wire::{self, PartReply, SnapshotPart};
use muster_model::simulation::{bound, reached};
use muster_runtime::{Disk, DiskFile, Runtime};
use openraft::alias::SnapshotOf;
use openraft::errors::{NetworkError, StreamingError};
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::SnapshotResponse;
use std::io;
use std::time::Duration;

/// Extra time for the last chunk, after which the receiver verifies and installs the snapshot.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(60);

impl<R: Runtime, P: PeerCalls> Peer<R, P> {
    /// Sends a whole snapshot. After an error openraft retries with the newest one, and the transfer resumes if that is
    /// the same.
    pub(super) async fn send_snapshot(
        &self,
        vote: Vote<R>,
        snapshot: SnapshotOf<Types<R>, SnapshotFile>,
    ) -> Result<SnapshotResponse<Types<R>>, StreamingError<Types<R>>> {
        let integrity = &self.shared.integrity;
        if integrity.is_quarantined() {
            return Err(Unreachable::from_string("this server's state is quarantined").into());
        }

        let SnapshotFile {
            name, bytes, sum, ..
        } = snapshot.snapshot;
        let offer = SnapshotOffer::<R> {
            last: snapshot.meta.last_log_id,
            bytes,
            sum,
        };

        // A newer snapshot may have replaced it meanwhile. That fails this attempt, not the server.
        let unreadable = |error: io::Error| {
            integrity.scrub_due.notify_one();
            Unreachable::<Types<R>>::from_string(format!("{name}: {error}"))
        };
        let file = self.shared.disk.open(&name).map_err(unreadable)?;

        // From now on compaction keeps the entries that follow it.
        let last = offer.last.map_or(0, |last| last.index());
        let term = vote.leader_id.term;
        self.shared
            .contacts
            .of(term, R::boot_time())
            .catch_ups
            .snapshots
            .insert(self.id, last);

        // The first chunk is empty, and asks where to resume.
        let mut offset = 0;
        let mut length = 0;

        loop {
            assert!(offset + length <= bytes);
            let is_last = offset + length == bytes;
            let extra_time = if is_last {
                INSTALL_TIMEOUT
            } else {
                Duration::ZERO
            };

            let chunk = read_part(&file, offset, length).map_err(unreadable)?;
            let part = SnapshotPart::<R> {
                vote,
                offer: offer.clone(),
                offset,
                sum: crc32fast::hash(&chunk),
                bytes: chunk,
            };
            let body = wire::request(self.id, &part);

            let reply = self.send_batch(method::SNAPSHOT, body, extra_time).await;
            // The receiver verifies the whole file at its end, and the fault may be in this server's copy.
            if is_last && let Err(RPCError::Unreachable(error)) = &reply {
                tracing::warn!(server = %self.id, %error, "a follower did not accept the snapshot {name}");
                integrity.scrub_due.notify_one();
            }

            offset = match reply? {
                PartReply::<R>::Settled(vote) => return Ok(SnapshotResponse::new(vote)),
                PartReply::<R>::Wants(wanted) => wanted,
            };
            if offset >= bytes {
                let message = format!("{} wants byte {offset} of a snapshot of {bytes}", self.id);
                return Err(NetworkError::from_string(message).into());
            }

            // The small parts double, so that a large snapshot still crosses a slow link in time.
            let usual = self.batch.bytes() as u64;
            let max_length = bound("snapshot-part", usual, offset.max(2_048).min(usual));
            length = max_length.min(bytes - offset);
            reached("snapshot-part", offset > 0);
        }
    }
}

fn read_part(file: &impl DiskFile, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut part = vec![0; length as usize];
    file.read_at(offset, &mut part)?;
    Ok(part)
}
