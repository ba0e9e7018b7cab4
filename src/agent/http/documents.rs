//! The documents of long lists: written once, and compressed once, for all who get the same rows.

use super::finish::gzip;
use crate::agent::support::shared_work::{SharedWork, SideThreads};
use crate::api::ApiError;
use crate::api::json::Layout;
use crate::logic::query::{Rows, RowsIdentity, SharedRows, is_long};
use crate::model::{Index, Requester};
use crate::runtime::Runtime;
use bytes::Bytes;
use std::sync::atomic::{AtomicU64, Ordering};

/// What a document depends on beside its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DocumentForm {
    /// The body of an answer of the route with this path.
    Body { route: &'static str, layout: Layout, is_compressed: bool },
    /// An event of a stream.
    Event(Index),
}

/// The long documents that were written lately.
pub(super) struct Documents {
    written: SharedWork<(RowsIdentity, DocumentForm), Bytes>,
    /// Rows in the order of their distance from a node, as far as the requester may know it.
    pub sorted: SharedWork<(RowsIdentity, String, Requester), SharedRows>,
    pub threads: SideThreads,
    bytes_encoded: AtomicU64,
}

impl Documents {
    pub fn new<R: Runtime>() -> Documents {
        let (written, sorted, bytes_encoded) = Default::default();
        Documents { written, sorted, threads: SideThreads::new::<R>(), bytes_encoded }
    }

    /// What `document` makes of `rows`. It gives `None` for rows of a kind that it does not expect.
    pub async fn write<R: Runtime>(
        &self,
        rows: SharedRows,
        form: DocumentForm,
        document: impl FnOnce(&Rows) -> Option<Vec<u8>> + Send + 'static,
    ) -> Result<Bytes, ApiError> {
        let identity = rows.identity();
        let work = async {
            let is_compressed = matches!(form, DocumentForm::Body { is_compressed: true, .. });
            let written = self.threads.run::<R, _>(is_long(rows.count()), move || {
                document(&rows).map(|plain| (plain.len(), if is_compressed { gzip(&plain) } else { plain.into() }))
            });
            let (encoded, body) = written.await.map_err(ApiError::internal)?.ok_or_else(super::endpoints::unexpected_response)?;
            self.bytes_encoded.fetch_add(encoded as u64, Ordering::Relaxed);
            Ok((body, encoded))
        };
        match identity {
            Some(identity) => self.written.once::<R, _>((identity, form), work).await,
            None => work.await.map(|(body, _)| body),
        }
    }

    /// Bytes of JSON that lists have become so far.
    pub fn bytes_encoded(&self) -> u64 {
        self.bytes_encoded.load(Ordering::Relaxed)
    }
}
