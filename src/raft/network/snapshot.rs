//! Sends a snapshot in pipelined chunks, and resumes at the receiver's offset.

use super::{Peer, PeerCalls, disowned};
use crate::method;
use crate::snapshot::{SnapshotFile, SnapshotOffer};
use crate::types::{Types, Vote};
use crate::wire::{self, PartReply, SnapshotPart};
use futures_util::FutureExt;
use futures_util::stream::{FuturesOrdered, StreamExt};
use muster_model::simulation::{bound, reached};
use muster_runtime::{Disk, DiskFile, Runtime};
use openraft::alias::SnapshotOf;
use openraft::errors::{NetworkError, StreamingError};
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::SnapshotResponse;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Extra time for the last chunk, after which the receiver verifies and installs the snapshot.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Which bytes of a snapshot are sent next.
#[derive(Debug)]
struct ChunkCursor {
    bytes: u64,
    /// The bytes in flight, which begin where the receiver is. `None` until it has said where that is.
    unconfirmed: Option<Range<u64>>,
    has_asked: bool,
}

impl ChunkCursor {
    fn new(bytes: u64) -> ChunkCursor {
        ChunkCursor {
            bytes,
            unconfirmed: None,
            has_asked: false,
        }
    }

    /// The next chunk and the bytes ahead of it, unless a reply must come first. The first chunk is empty, and asks
    /// where to resume.
    fn next(&mut self, chunk_bytes: u64, window_bytes: u64) -> Option<(Range<u64>, u64)> {
        let Some(unconfirmed) = &mut self.unconfirmed else {
            let has_asked = std::mem::replace(&mut self.has_asked, true);
            return (!has_asked).then_some((0..0, 0));
        };

        let (offset, ahead) = (unconfirmed.end, unconfirmed.end - unconfirmed.start);
        if offset == self.bytes || ahead >= window_bytes {
            return None;
        }

        // The small parts double, so that a large snapshot still crosses a slow link in time.
        let small = offset.max(2_048).min(chunk_bytes);
        let length = bound("snapshot-part", chunk_bytes, small);
        unconfirmed.end = self.bytes.min(offset + length);
        Some((offset..unconfirmed.end, ahead))
    }

    /// Records the reply to the oldest chunk, which ends at `end`. Returns whether the later ones are still of use.
    fn wants(&mut self, end: u64, wanted: u64) -> bool {
        assert!(wanted < self.bytes);

        match &mut self.unconfirmed {
            Some(unconfirmed) if wanted == end => {
                unconfirmed.start = end;
                true
            }
            Some(_) | None => {
                self.unconfirmed = Some(wanted..wanted);
                false
            }
        }
    }
}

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
        // openraft's core waits for this task when it ends the transfer, so only other threads call the disk.
        let (disk, path) = (self.shared.disk.clone(), name.clone());
        let opened = R::spawn_blocking(move || disk.open(&path)).await;
        let file = Arc::new(opened.flatten().map_err(unreadable)?);

        // From now on compaction keeps the entries that follow it.
        let last = offer.last.map_or(0, |last| last.index());
        let term = vote.leader_id.term;
        self.shared
            .contacts
            .of(term, R::boot_time())
            .catch_ups
            .snapshots
            .insert(self.id, last);

        let mut cursor = ChunkCursor::new(bytes);
        let mut in_flight = FuturesOrdered::new();

        loop {
            let (chunk_bytes, window_bytes) = (self.batch.bytes(), self.batch.window_bytes());
            while let Some((range, ahead)) = cursor.next(chunk_bytes as u64, window_bytes as u64) {
                reached("snapshot-part", range.start > 0);
                let (file, wanted) = (file.clone(), range.clone());
                let read = R::spawn_blocking(move || read_part(&*file, &wanted)).await;
                let chunk = read.flatten().map_err(unreadable)?;
                let part = SnapshotPart::<R> {
                    vote,
                    offer: offer.clone(),
                    offset: range.start,
                    sum: crc32fast::hash(&chunk),
                    bytes: chunk,
                };
                let body = wire::request(self.id, &part);

                let extra_time = if range.end == bytes {
                    INSTALL_TIMEOUT
                } else {
                    Duration::ZERO
                };
                let sending = self.send_batch(method::SNAPSHOT, body, ahead as usize, extra_time);
                in_flight.push_back(sending.map(move |batch| (range.end, batch)));
            }

            let (end, batch) = in_flight.next().await.expect("a chunk is in flight");
            let reply = self.settle_batch(batch, end > 0);

            // The receiver verifies the whole file at its end, and the fault may be in this server's copy.
            if end == bytes
                && let Err(RPCError::Unreachable(error)) = &reply
            {
                tracing::warn!(server = %self.id, %error, "a follower did not accept the snapshot {name}");
                integrity.scrub_due.notify_one();
            }

            let wanted = match reply? {
                PartReply::<R>::Settled(theirs) => {
                    return Ok(SnapshotResponse::new(disowned::<R>(theirs, &vote)));
                }
                PartReply::<R>::Wants(wanted) => wanted,
            };
            if wanted >= bytes {
                let message = format!("{} wants byte {wanted} of a snapshot of {bytes}", self.id);
                return Err(NetworkError::from_string(message).into());
            }

            if !cursor.wants(end, wanted) {
                in_flight.clear();
            }
        }
    }
}

fn read_part(file: &impl DiskFile, range: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut part = vec![0; (range.end - range.start) as usize];
    file.read_at(range.start, &mut part)?;
    Ok(part)
}

#[cfg(test)]
mod tests {
    use super::{ChunkCursor, Range};

    fn sent(cursor: &mut ChunkCursor) -> Vec<(Range<u64>, u64)> {
        std::iter::from_fn(|| cursor.next(10, 20)).collect()
    }

    #[test]
    fn chunks_fill_the_window_from_where_the_receiver_is() {
        let mut cursor = ChunkCursor::new(45);
        assert_eq!(sent(&mut cursor), [(0..0, 0)]);

        cursor.wants(0, 7);
        assert_eq!(sent(&mut cursor), [(7..17, 0), (17..27, 10)]);
        assert!(cursor.wants(17, 17));
        assert_eq!(sent(&mut cursor), [(27..37, 10)]);

        assert!(!cursor.wants(27, 0), "the receiver has restarted");
        assert_eq!(sent(&mut cursor), [(0..10, 0), (10..20, 10)]);

        assert!(!cursor.wants(10, 40));
        assert_eq!(sent(&mut cursor), [(40..45, 0)]);
    }
}
