//! Answers the integrity RPCs on a running server.

use super::messages::{self, IntegrityRequest, LogReport, ReportedConfiguration, reply};
use super::outline::LogPoint;
use super::peers::PeerAddress;
use crate::handle::Raft;
use crate::network::PeerError;
use crate::replica::ReplicaEvent;
use crate::snapshot::{SnapshotOffer, SnapshotStore, name_at};
use crate::wal::{StoredEntry, WalHandle};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use muster_model::{Index, NodeId};
use muster_runtime::{Disk, DiskFile, Runtime};
use serde::de::DeserializeOwned;
use std::io;

/// The size of a reply with entries or a snapshot chunk: two seconds at 1 Mbit/s. One entry may exceed it.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

impl<R: Runtime> Raft<R> {
    pub(crate) async fn handle_integrity_rpc(&self, body: &[u8]) -> Result<Bytes, String> {
        self.answer_in_task(messages::open_request(self.0.id, body)?)
            .await
    }

    /// Sends a request to a server of the configuration, which may be this one.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        id: NodeId,
        request: IntegrityRequest,
    ) -> Result<T, PeerError> {
        if id != self.0.id {
            return self.0.integrity.peers.ask(self.peer(id)?, request).await;
        }
        let body = self
            .answer_in_task(request)
            .await
            .map_err(PeerError::Refused)?;
        Ok(messages::open_reply(&body).expect("a server reads its own replies"))
    }

    pub(super) fn peer(&self, id: NodeId) -> Result<PeerAddress, PeerError> {
        match self.configuration().servers.get(&id) {
            Some(configured) => Ok((id, configured.server.addr)),
            None => Err(PeerError::Unreachable(format!(
                "server {id} is not in the configuration"
            ))),
        }
    }

    /// Spawned, because a handler holds locks and writes files, and its connection may stall or close.
    fn answer_in_task(
        &self,
        request: IntegrityRequest,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let raft = self.clone();
        let task = R::spawn(
            async move {
                raft.answer(request)
                    .await
                    .map_err(|error| error.to_string())
            }
            .boxed(),
        );
        async { task.await.map_err(|error| error.to_string())? }.boxed()
    }

    async fn answer(&self, request: IntegrityRequest) -> io::Result<Bytes> {
        let integrity = &self.0.integrity;
        match request {
            IntegrityRequest::Report => return Ok(reply(&self.log_report().await?)),
            IntegrityRequest::Entries(first) => {
                let entries = self
                    .wal()?
                    .intact_entries(first.index..Index::MAX, CHUNK_BYTES)
                    .await;
                return Ok(entries_reply(first, entries.iter()));
            }
            IntegrityRequest::Snapshot(index) => {
                self.prepare_snapshot(index).await?;
                return offer_reply(&self.0.snapshots);
            }
            IntegrityRequest::SnapshotChunk { last, offset } => {
                return chunk_reply::<R>(&integrity.disk, last, offset).await;
            }
            IntegrityRequest::Hash { index, may_reuse } => {
                return Ok(reply(&self.hash_reply(index, may_reuse).await?));
            }
            IntegrityRequest::Scrub => return Ok(reply(&self.scrub_on_request().await?)),
            IntegrityRequest::IsQuarantined => return Ok(reply(&self.is_quarantined())),
            IntegrityRequest::LostEntries(lost) => {
                let own = self.0.replica.position();
                self.0
                    .replica
                    .feed(ReplicaEvent::LossReported { lost, own });
                self.0.replica.save_standing().await?;
            }
            IntegrityRequest::Compare => {
                integrity.notes().is_comparison_wanted = true;
                integrity.replica.changed.notify_one();
            }
            IntegrityRequest::Agrees(hash) => self.accept_agreement(hash),
            IntegrityRequest::Differs { hash, donor } => self.accept_divergence(hash, donor),
        }
        Ok(reply(&()))
    }

    pub(super) fn wal(&self) -> io::Result<&WalHandle<R>> {
        let wal = self.0.integrity.wal.as_ref();
        wal.ok_or_else(|| io::Error::other("this server has no write-ahead log"))
    }

    async fn log_report(&self) -> io::Result<LogReport> {
        let inspected = self.inspect_core(|state| {
            (
                state.vote_ref().leader_id.term,
                state.membership_state.effective().clone(),
            )
        });
        let (term, stored) = inspected.await.map_err(io::Error::other)?;
        let has_lost_entries = self.0.replica.standing().lost.is_some();
        let snapshot = self
            .0
            .snapshots
            .current()
            .and_then(|(meta, _)| meta.last_log_id);

        Ok(LogReport {
            id: self.0.id,
            term,
            is_vote_lost: has_lost_entries,
            is_end_lost: has_lost_entries,
            outline: self.wal()?.outline(),
            snapshot: snapshot.map(LogPoint::of::<R>),
            configuration: ReportedConfiguration::new(
                stored.log_id().map(LogPoint::of::<R>),
                stored.membership(),
            ),
        })
    }

    /// Makes sure that the newest snapshot covers `index`.
    async fn prepare_snapshot(&self, index: Index) -> io::Result<()> {
        if self.is_quarantined() {
            return Err(io::Error::other("this server's state is quarantined"));
        }
        self.applied_soon(index).await?;

        // If the file has rotted, it is replaced by the time of the caller's next attempt.
        self.0.integrity.scrub_due.notify_one();
        let _files = self.0.integrity.files.lock().await;
        let newest = self
            .0
            .snapshots
            .current()
            .and_then(|(meta, _)| meta.last_log_id);
        if newest.is_none_or(|last| last.index() < index) {
            self.write_snapshot().await?;
        }
        Ok(())
    }
}

/// The reply to [`IntegrityRequest::Entries`], from the entries at `first`'s index and after it.
pub(super) fn entries_reply<'a>(
    first: LogPoint,
    entries: impl Iterator<Item = &'a StoredEntry>,
) -> Bytes {
    let mut bodies = Vec::new();
    let mut bytes = 0;
    for (entry, index) in entries.zip(first.index..=Index::MAX) {
        bytes += entry.body.len();
        let is_next = entry.id.index == index && entry.id.term == first.term;
        if !is_next || (bytes > CHUNK_BYTES && !bodies.is_empty()) {
            break;
        }
        bodies.push(serde_bytes::Bytes::new(&entry.body));
    }
    reply(&bodies)
}

/// The reply to [`IntegrityRequest::Snapshot`].
pub(super) fn offer_reply<R: Runtime>(snapshots: &SnapshotStore<R>) -> io::Result<Bytes> {
    let (meta, file) = snapshots
        .current()
        .ok_or_else(|| io::Error::other("this server has no snapshot"))?;
    Ok(reply(&SnapshotOffer::<R> {
        last: meta.last_log_id,
        bytes: file.bytes,
        sum: file.sum,
    }))
}

/// The reply to [`IntegrityRequest::SnapshotChunk`].
pub(super) async fn chunk_reply<R: Runtime>(
    disk: &R::Disk,
    last: LogPoint,
    offset: u64,
) -> io::Result<Bytes> {
    let disk = disk.clone();
    R::spawn_blocking(move || {
        let file = disk.open(&name_at(last.index, last.term))?;
        let left = file.size()?.saturating_sub(offset);
        let mut chunk = vec![0; left.min(CHUNK_BYTES as u64) as usize];
        file.read_at(offset, &mut chunk)?;
        Ok(reply(&serde_bytes::Bytes::new(&chunk)))
    })
    .await?
}
