//! Caches the JSON of large lists, so that it is encoded and compressed once for all clients with the same rows.

use super::finish::gzip;
use crate::support::pending_responses::PendingResponses;
use crate::support::shared_work::{SharedWork, SideThreads};
use bytes::Bytes;
use muster_api::ApiError;
use muster_api::json::Layout;
use muster_logic::query::{Rows, RowsIdentity, SharedRows, is_long};
use muster_model::{Index, Requester};
use muster_runtime::Runtime;
use std::sync::atomic::{AtomicU64, Ordering};

/// The part of the cache key besides the rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DocumentForm {
    /// The response body of this route.
    Body {
        route: &'static str,
        layout: Layout,
        is_compressed: bool,
    },
    /// An event of a `?stream` response.
    Event(Index),
}

/// The recently encoded large documents.
pub(super) struct Documents {
    written: SharedWork<(RowsIdentity, DocumentForm), Bytes>,
    /// Rows sorted by distance from a node, using the coordinates that the requester may read.
    pub sorted: SharedWork<(RowsIdentity, String, Requester), SharedRows>,
    pub threads: SideThreads,
    pub responses: PendingResponses,
    bytes_encoded: AtomicU64,
}

impl Documents {
    pub fn new<R: Runtime>(responses: PendingResponses) -> Documents {
        let (written, sorted, bytes_encoded) = Default::default();
        Documents {
            written,
            sorted,
            threads: SideThreads::new::<R>(),
            responses,
            bytes_encoded,
        }
    }

    /// Encodes `rows` with `document`, which returns `None` for an unexpected kind of rows.
    pub async fn write<R: Runtime>(
        &self,
        rows: SharedRows,
        form: DocumentForm,
        document: impl FnOnce(&Rows) -> Option<Vec<u8>> + Send + 'static,
    ) -> Result<Bytes, ApiError> {
        let identity = rows.identity();
        let work = self.encode::<R>(rows, form, document);
        match identity {
            Some(identity) => self.written.once::<R, _>((identity, form), work).await,
            None => work.await.map(|(body, _)| body),
        }
    }

    /// The same for a large list, within the budget. `None` if it must be sent in pages instead.
    pub async fn write_shared<R: Runtime>(
        &self,
        rows: SharedRows,
        form: DocumentForm,
        document: impl FnOnce(&Rows) -> Option<Vec<u8>> + Send + 'static,
    ) -> Result<Option<Bytes>, ApiError> {
        let Some(identity) = rows.identity().filter(|_| self.responses.can_share(&rows)) else {
            return Ok(None);
        };

        // It fails with `None` if there is no room.
        let work = async {
            let room = self
                .responses
                .reserve_document(rows.bytes_up_to(usize::MAX));
            let room = room.ok_or(None)?;
            let (body, encoded) = self.encode::<R>(rows, form, document).await?;
            Ok((room.fill(body), encoded))
        };
        match self.written.once::<R, _>((identity, form), work).await {
            Ok(body) => Ok(Some(body)),
            Err(None) => Ok(None),
            Err(Some(error)) => Err(error),
        }
    }

    /// The document, and its length before compression.
    async fn encode<R: Runtime>(
        &self,
        rows: SharedRows,
        form: DocumentForm,
        document: impl FnOnce(&Rows) -> Option<Vec<u8>> + Send + 'static,
    ) -> Result<(Bytes, usize), ApiError> {
        let is_compressed = matches!(
            form,
            DocumentForm::Body {
                is_compressed: true,
                ..
            }
        );
        let written = self.threads.run::<R, _>(is_long(rows.weight()), move || {
            let plain = document(&rows)?;
            let length = plain.len();
            let body = if is_compressed {
                gzip(&plain)
            } else {
                plain.into()
            };
            Some((body, length))
        });

        let (body, length) = written
            .await
            .map_err(ApiError::internal)?
            .ok_or_else(super::endpoints::unexpected_response)?;
        self.count_encoded(length);
        Ok((body, length))
    }

    pub fn count_encoded(&self, bytes: usize) {
        self.bytes_encoded
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// How many bytes of JSON have been encoded for lists.
    pub fn bytes_encoded(&self) -> u64 {
        self.bytes_encoded.load(Ordering::Relaxed)
    }
}
