//! Encodes the documents that are sent whole, each up to a bound. One is encoded and compressed once for all clients
//! with the same rows, and kept for as long as those rows are.

use super::endpoints::unexpected_response;
use super::finish::{COMPRESS_APART_FROM, COMPRESS_FROM};
use super::gzip::gzip;
use crate::reads::Results;
use crate::support::pending_responses::PendingResponses;
use crate::support::side_threads::SideThreads;
use crate::wire::{Refusal, RequestError};
use bytes::Bytes;
use futures_util::TryFutureExt;
use muster_api::ApiError;
use muster_api::document::{Document, DocumentParts};
use muster_api::json::Layout;
use muster_model::simulation::visited;
use muster_query::results::{DocumentForm, Form, FormSource};
use muster_query::{PAGE_BYTES, Rows, RowsIdentity, SharedRows, is_long};
use muster_route::response_budget::ResultTooLarge;
use muster_runtime::Runtime;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A larger document needs room in the budget.
const MAX_UNBUDGETED_BYTES: usize = 2 * PAGE_BYTES;
/// JSON names every field, so that of the catalog is about this many times the [size](Rows::bytes_up_to) of its rows.
const JSON_FACTOR: usize = 2;

/// Writes the document of some rows. `None` for an unexpected kind of rows. It must write the same each time, because
/// it is called for each part of a large document.
pub(super) type DocumentWriter = Arc<dyn Fn(&mut Document, &Rows) -> Option<()> + Send + Sync>;

/// An encoded document.
#[derive(Clone)]
pub(super) struct EncodedDocument {
    pub bytes: Bytes,
    pub is_compressed: bool,
}

/// A document that is yet to be encoded.
#[derive(Clone)]
pub(super) struct DocumentDraft {
    pub rows: SharedRows,
    pub writer: DocumentWriter,
    /// The work, in rows of the usual size.
    pub weight: usize,
}

/// Encodes documents, and keeps them among the forms of their rows.
pub(super) struct Documents {
    pub results: Results,
    pub threads: SideThreads,
    pub responses: PendingResponses,
    bytes_encoded: AtomicU64,
}

/// Why a document is not sent whole.
enum NotWhole {
    TooLarge,
    Failed(ApiError),
}

impl Documents {
    pub fn new<R: Runtime>(responses: PendingResponses, results: Results) -> Documents {
        Documents {
            results,
            threads: SideThreads::new::<R>(),
            responses,
            bytes_encoded: AtomicU64::new(0),
        }
    }

    /// Encodes a document that needs no room in the budget. `None` if it turns out to be larger.
    pub async fn write_small<R: Runtime>(
        &self,
        identity: Option<RowsIdentity>,
        draft: &DocumentDraft,
        form: DocumentForm,
    ) -> Result<Option<EncodedDocument>, ApiError> {
        let expected = expected_bytes(&draft.rows, MAX_UNBUDGETED_BYTES);
        let work = self.encode::<R>(draft, form, expected, MAX_UNBUDGETED_BYTES);
        if_whole(self.once::<R>(identity, form, work).await)
    }

    /// Encodes a large list for all its readers, within the budget. `None` if it must be sent in pages instead.
    pub async fn write_shared<R: Runtime>(
        &self,
        identity: RowsIdentity,
        draft: &DocumentDraft,
        form: DocumentForm,
    ) -> Result<Option<EncodedDocument>, ApiError> {
        if !self.responses.can_share(&draft.rows) {
            return Ok(None);
        }

        let work = async {
            let expected = expected_bytes(&draft.rows, usize::MAX);
            let room = self.responses.reserve_document(expected);
            let room = room.ok_or(NotWhole::TooLarge)?;

            let max_bytes = expected + expected / 2;
            let mut document = self.encode::<R>(draft, form, expected, max_bytes).await?;
            if document.bytes.len() > MAX_UNBUDGETED_BYTES {
                document.bytes = room.fill(document.bytes);
            }
            Ok(document)
        };
        if_whole(self.once::<R>(Some(identity), form, work).await)
    }

    /// Encodes a document that cannot be sent in parts. A large one is measured, and waits for room in the budget.
    pub async fn write_whole<R: Runtime>(
        &self,
        reader: IpAddr,
        draft: &DocumentDraft,
        form: DocumentForm,
    ) -> Result<Bytes, ApiError> {
        let identity = draft.rows.identity();
        if draft.rows.bytes_up_to(PAGE_BYTES) <= PAGE_BYTES
            && let Some(body) = self.write_small::<R>(identity.clone(), draft, form).await?
        {
            return Ok(body.bytes);
        }

        let refused = |refusal: Refusal| NotWhole::Failed(RequestError::from(refusal).into());
        let work = async {
            let length = self.measure::<R>(draft).await.map_err(refused)?;
            let reserving = self
                .responses
                .reserve_reply::<R>(reader, length, Some(&draft.rows));
            let room = reserving.await.map_err(refused)?;

            let document = self.encode::<R>(draft, form, length, usize::MAX).await?;
            Ok(EncodedDocument {
                bytes: room.fill(document.bytes),
                ..document
            })
        };
        let body = if_whole(self.once::<R>(identity, form, work).await)?;
        Ok(body.expect("it was encoded without a bound").bytes)
    }

    /// Compresses a key's `value` once for all readers of its rows. `None` if it is too small, or the budget is full.
    pub async fn compress_value<R: Runtime>(
        &self,
        identity: RowsIdentity,
        value: Bytes,
    ) -> Result<Option<EncodedDocument>, ApiError> {
        if value.len() < COMPRESS_FROM {
            return Ok(None);
        }

        let work = async {
            // Compression may gain nothing.
            let room = match value.len() {
                ..=MAX_UNBUDGETED_BYTES => None,
                length => Some(
                    self.responses
                        .reserve_document(length)
                        .ok_or(NotWhole::TooLarge)?,
                ),
            };

            let is_long = value.len() >= COMPRESS_APART_FROM;
            let packing = self.threads.run::<R, _>(is_long, move || gzip(&value));
            let bytes = packing
                .await
                .map_err(|error| NotWhole::Failed(ApiError::internal(error)))?;

            let bytes = match room.filter(|_| bytes.len() > MAX_UNBUDGETED_BYTES) {
                Some(room) => room.fill(bytes),
                None => bytes,
            };
            Ok(EncodedDocument {
                bytes,
                is_compressed: true,
            })
        };
        if_whole(
            self.once::<R>(Some(identity), DocumentForm::Value, work)
                .await,
        )
    }

    /// The length of the compact document, if it may be sent whole.
    async fn measure<R: Runtime>(&self, draft: &DocumentDraft) -> Result<usize, Refusal> {
        let DocumentDraft { rows, writer, .. } = draft.clone();
        // The last one is cached while the next is encoded.
        let max_bytes = self.responses.max_reply_bytes() / 2;

        let measuring = self.threads.run::<R, _>(true, move || {
            visited(rows.count());

            let mut parts = DocumentParts::new(Layout::Compact);
            let mut length = 0;
            while !parts.is_complete() && length <= max_bytes {
                let part = parts.next(PAGE_BYTES, PAGE_BYTES, |to| _ = writer(to, &rows));
                length += part.len();
            }
            length
        });
        let length = measuring.await.map_err(Refusal::Full)?;

        if length > max_bytes {
            return Err(ResultTooLarge { max_bytes }.into());
        }
        Ok(length)
    }

    async fn once<R: Runtime>(
        &self,
        identity: Option<RowsIdentity>,
        form: DocumentForm,
        work: impl Future<Output = Result<EncodedDocument, NotWhole>>,
    ) -> Result<EncodedDocument, NotWhole> {
        let Some(identity) = identity else {
            return work.await;
        };

        let measured = work.map_ok(|document| {
            let bytes = document.bytes.len();
            (document, bytes)
        });
        let key = (FormSource::Rows(identity), Form::Document(form));
        self.results.form::<R, _, _>(key, measured).await
    }

    /// It gives up soon after `max_bytes`.
    async fn encode<R: Runtime>(
        &self,
        draft: &DocumentDraft,
        form: DocumentForm,
        expected_bytes: usize,
        max_bytes: usize,
    ) -> Result<EncodedDocument, NotWhole> {
        let (layout, is_compressed) = match form {
            DocumentForm::Body {
                layout,
                is_compressed,
                ..
            } => (layout, is_compressed),
            DocumentForm::Event(_) | DocumentForm::Value => (Layout::Compact, false),
        };

        let DocumentDraft { rows, writer, .. } = draft.clone();
        let is_slow =
            is_long(draft.weight) || (is_compressed && expected_bytes >= COMPRESS_APART_FROM);
        let written = self.threads.run::<R, _>(is_slow, move || {
            visited(rows.count());

            let mut parts = DocumentParts::new(layout);
            let mut outcome = None;
            let plain = parts.next(max_bytes, expected_bytes, |to| outcome = writer(to, &rows));
            outcome.ok_or_else(|| NotWhole::Failed(unexpected_response()))?;
            if !parts.is_complete() {
                return Err(NotWhole::TooLarge);
            }

            let length = plain.len();
            let is_compressed = is_compressed && length >= COMPRESS_FROM;
            let bytes = if is_compressed {
                gzip(&plain)
            } else {
                plain.into_boxed_slice().into()
            };
            Ok((
                EncodedDocument {
                    bytes,
                    is_compressed,
                },
                length,
            ))
        });

        let stopping = |error| NotWhole::Failed(ApiError::internal(error));
        let (document, length) = written.await.map_err(stopping)??;
        self.count_encoded(length);
        Ok(document)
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

/// About the length of the JSON of `rows`, up to `max`.
fn expected_bytes(rows: &SharedRows, max: usize) -> usize {
    let bytes = rows.bytes_up_to(max);
    let json = if rows.is_of_keys() || matches!(**rows, Rows::Entry(_)) {
        bytes + bytes / 3
    } else {
        bytes * JSON_FACTOR
    };
    json.min(max)
}

fn if_whole(
    written: Result<EncodedDocument, NotWhole>,
) -> Result<Option<EncodedDocument>, ApiError> {
    match written {
        Ok(body) => Ok(Some(body)),
        Err(NotWhole::TooLarge) => Ok(None),
        Err(NotWhole::Failed(error)) => Err(error),
    }
}
