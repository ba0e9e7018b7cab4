//! Asks other servers what they hold, and fetches it.

use super::messages::{self, IntegrityRequest, LogReport};
use super::outline::LogPoint;
use super::serve::CHUNK_BYTES;
use crate::network::{PeerCalls, PeerError};
use crate::snapshot::{IncomingSnapshot, PartOutcome, SnapshotFile, SnapshotOffer};
use crate::types::SnapshotMeta;
use crate::wal::{EntryId, StoredEntry, decode_entry};
use crate::{entry_checksum, method};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use muster_model::{Index, NodeId};
use muster_rpc::{FRAME_BYTES, transfer_time};
use muster_runtime::Runtime;
use serde::de::DeserializeOwned;
use serde_bytes::ByteBuf;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// For a request that needs little work. A dead peer is detected sooner, by its silence.
const QUICK_TIMEOUT: Duration = Duration::from_secs(10);
/// For a request that reads or writes the whole state.
const WHOLE_STATE_TIMEOUT: Duration = Duration::from_secs(120);

/// A server's ID and its RPC address.
pub(super) type PeerAddress = (NodeId, SocketAddr);

type PeerResponse = BoxFuture<'static, Result<Bytes, PeerError>>;

/// The client side of the integrity RPCs.
pub(crate) struct PeerClient(
    Box<dyn Fn(PeerAddress, Bytes, Duration) -> PeerResponse + Send + Sync>,
);

impl PeerClient {
    pub(crate) fn new(transport: impl PeerCalls) -> PeerClient {
        PeerClient(Box::new(move |(id, addr), body, timeout| {
            let transport = transport.clone();
            async move {
                transport
                    .call(id, addr, method::INTEGRITY, body, timeout)
                    .await
            }
            .boxed()
        }))
    }

    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        peer: PeerAddress,
        request: IntegrityRequest,
    ) -> Result<T, PeerError> {
        let timeout = match request {
            IntegrityRequest::Entries(_) => QUICK_TIMEOUT + transfer_time(FRAME_BYTES),
            IntegrityRequest::SnapshotChunk { .. } => QUICK_TIMEOUT + transfer_time(CHUNK_BYTES),
            IntegrityRequest::Snapshot(_)
            | IntegrityRequest::Hash { .. }
            | IntegrityRequest::Scrub => WHOLE_STATE_TIMEOUT,
            IntegrityRequest::Report
            | IntegrityRequest::LostEntries(_)
            | IntegrityRequest::Compare
            | IntegrityRequest::IsQuarantined
            | IntegrityRequest::Agrees(_)
            | IntegrityRequest::Differs { .. } => QUICK_TIMEOUT,
        };

        let reply = (self.0)(peer, messages::request(Some(peer.0), &request), timeout).await?;
        messages::open_reply(&reply).map_err(|error| PeerError::Refused(error.to_string()))
    }

    /// The report of whichever server has `addr`.
    pub(super) async fn report_at(&self, addr: SocketAddr) -> Option<LogReport> {
        let body = messages::request(None, &IntegrityRequest::Report);
        let reply = (self.0)((NodeId::default(), addr), body, QUICK_TIMEOUT).await;
        messages::open_reply(&reply.ok()?).ok()
    }

    /// The entry `first` and some that follow it, as far as `peer` has them intact.
    pub(super) async fn entries<R: Runtime>(
        &self,
        peer: PeerAddress,
        first: LogPoint,
    ) -> Result<Vec<StoredEntry>, PeerError> {
        let bodies: Vec<ByteBuf> = self.ask(peer, IntegrityRequest::Entries(first)).await?;

        let entries = (first.index..)
            .zip(bodies)
            .map(|(index, body)| StoredEntry {
                id: EntryId {
                    index,
                    term: first.term,
                },
                body: body.into_vec().into(),
            });
        let is_intact = |entry: &StoredEntry| {
            entry_checksum::is_body_intact(&entry.body) && decode_entry::<R>(entry.clone()).is_ok()
        };
        Ok(entries.take_while(is_intact).collect())
    }

    /// Downloads and verifies a snapshot that covers `index`. It is left in the temporary file of incoming snapshots.
    pub(super) async fn snapshot<R: Runtime>(
        &self,
        peer: PeerAddress,
        index: Index,
        disk: &R::Disk,
    ) -> io::Result<(SnapshotMeta<R>, SnapshotFile)> {
        let offer: SnapshotOffer<R> = self
            .ask(peer, IntegrityRequest::Snapshot(index))
            .await
            .map_err(io::Error::other)?;
        let Some(last) = offer
            .last
            .map(LogPoint::of::<R>)
            .filter(|last| last.index >= index)
        else {
            return Err(io::Error::other(format!(
                "its snapshot ends before entry {index}"
            )));
        };

        let mut incoming = IncomingSnapshot::<R>::begin(disk, offer)?;
        let mut offset = 0;
        loop {
            let request = IntegrityRequest::SnapshotChunk { last, offset };
            let chunk: ByteBuf = self.ask(peer, request).await.map_err(io::Error::other)?;
            match incoming.take(offset, &chunk)? {
                PartOutcome::Whole => return incoming.check(disk).await?.map_err(io::Error::other),
                PartOutcome::Wants(next) if next > offset => offset = next,
                PartOutcome::Wants(_) => {
                    return Err(io::Error::other("its snapshot has changed its length"));
                }
            }
        }
    }
}
