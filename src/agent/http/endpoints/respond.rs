//! Responds with a document whose size depends on the state: whole if it is small or shared, and otherwise streamed.

use super::RequestContext;
use crate::http::answer::AnswerBody;
use crate::http::documents::{DocumentDraft, EncodedDocument};
use crate::http::finish::takes_gzip;
use crate::http::paged_body::{DocumentEncoding, ListSource, PagedBody};
use crate::http::reply::{self, HttpReply};
use crate::http::{Backend, RequestError};
use http::header::{CONTENT_ENCODING, HeaderValue};
use hyper::StatusCode;
use muster_api::ApiError;
use muster_api::document::Document;
use muster_model::Datacenter;
use muster_query::results::DocumentForm;
use muster_query::{PAGE_BYTES, Rows, RowsIdentity, SharedRows, is_worth_sharing};
use muster_runtime::Runtime;
use std::sync::Arc;

impl<B: Backend> RequestContext<'_, B> {
    /// Responds with `rows` as `write` encodes them, or with the cached encoding for this route. For a large list it is
    /// called with each page, and for a large page several times. It returns `None` for another kind of rows.
    pub(super) async fn write_rows<R: Runtime>(
        &self,
        rows: SharedRows,
        write: impl Fn(&mut Document, &Rows, &Datacenter) -> Option<()> + Send + Sync + 'static,
    ) -> Result<HttpReply, ApiError> {
        self.write_rows_from::<R>(rows, None, write).await
    }

    /// The same for a list that can be resumed from its `source`.
    pub(super) async fn write_rows_from<R: Runtime>(
        &self,
        rows: SharedRows,
        source: Option<Box<ListSource>>,
        write: impl Fn(&mut Document, &Rows, &Datacenter) -> Option<()> + Send + Sync + 'static,
    ) -> Result<HttpReply, ApiError> {
        let datacenter = self.asked_datacenter();
        let draft = DocumentDraft {
            weight: rows.weight(),
            writer: Arc::new(move |to, rows| write(to, rows, &datacenter)),
            rows,
        };
        Box::pin(self.respond::<R>(draft, source)).await
    }

    /// The same for large rows with many readers. `None` if the budget has no room for the document.
    pub(super) async fn write_shared_rows<R: Runtime>(
        &self,
        (identity, rows): (RowsIdentity, SharedRows),
        write: impl Fn(&mut Document, &Rows) -> Option<()> + Send + Sync + 'static,
    ) -> Result<Option<HttpReply>, ApiError> {
        let draft = DocumentDraft {
            weight: rows.weight(),
            writer: Arc::new(write),
            rows,
        };
        let form = self.document_form(takes_gzip(self.headers));

        let document = self
            .documents
            .write_shared::<R>(identity, &draft, form)
            .await?;
        Ok(document.map(whole_reply))
    }

    /// The same for rows that are known to be large.
    pub(super) async fn stream_rows<R: Runtime>(
        &self,
        rows: SharedRows,
        write: impl Fn(&mut Document, &Rows) -> Option<()> + Send + Sync + 'static,
    ) -> Result<HttpReply, ApiError> {
        let draft = DocumentDraft {
            weight: rows.weight(),
            writer: Arc::new(write),
            rows,
        };
        self.respond_large::<R>(None, draft, None).await
    }

    /// The same for about `count` rows that `write` holds itself.
    pub(super) async fn write_document<R: Runtime>(
        &self,
        count: usize,
        write: impl Fn(&mut Document) + Send + Sync + 'static,
    ) -> Result<HttpReply, ApiError> {
        let draft = DocumentDraft {
            rows: Rows::Absent.into(),
            writer: Arc::new(move |to, _| {
                write(to);
                Some(())
            }),
            weight: count,
        };
        Box::pin(self.respond::<R>(draft, None)).await
    }

    async fn respond<R: Runtime>(
        &self,
        draft: DocumentDraft,
        source: Option<Box<ListSource>>,
    ) -> Result<HttpReply, ApiError> {
        let identity = draft.rows.identity();
        let is_large = matches!(*draft.rows, Rows::Partial(_)) || draft.rows.exceeds(PAGE_BYTES);
        if !is_large {
            let is_compressed = identity.is_some() && takes_gzip(self.headers);
            let form = self.document_form(is_compressed);
            let writing = self
                .documents
                .write_small::<R>(identity.clone(), &draft, form);
            if let Some(body) = writing.await? {
                return Ok(whole_reply(body));
            }
        }

        Box::pin(self.respond_large::<R>(identity, draft, source)).await
    }

    async fn respond_large<R: Runtime>(
        &self,
        identity: Option<RowsIdentity>,
        draft: DocumentDraft,
        source: Option<Box<ListSource>>,
    ) -> Result<HttpReply, ApiError> {
        let is_compressed = takes_gzip(self.headers);

        // A few large values are worth the memory of their whole document only if one change wakes many readers.
        let has_many_readers = is_worth_sharing(draft.rows.count()) || self.params.has("index");
        if let Some(identity) = identity.filter(|_| has_many_readers) {
            let form = self.document_form(is_compressed);
            if let Some(body) = self
                .documents
                .write_shared::<R>(identity, &draft, form)
                .await?
            {
                return Ok(whole_reply(body));
            }
        }

        let encoding = DocumentEncoding {
            writer: draft.writer,
            layout: self.layout,
            is_compressed,
        };
        let (agent, client) = ((self.backend, self.documents), (self.peer, self.activity));
        let opening = PagedBody::open::<R>(agent, client, (draft.rows, source), encoding);
        let body = opening.await.map_err(RequestError::from)?;
        Ok(document_reply(body, is_compressed))
    }

    fn document_form(&self, is_compressed: bool) -> DocumentForm {
        DocumentForm::Body {
            route: self.route,
            layout: self.layout,
            is_compressed,
            shows_ttls: self.shows_ttls(),
        }
    }

    /// Whether a list of entries includes their TTLs.
    pub(super) fn shows_ttls(&self) -> bool {
        self.params.has("at") || self.params.switch("with-ttl")
    }
}

fn whole_reply(document: EncodedDocument) -> HttpReply {
    document_reply(
        AnswerBody::Whole(document.bytes.into()),
        document.is_compressed,
    )
}

fn document_reply(body: AnswerBody, is_compressed: bool) -> HttpReply {
    let mut reply = reply::document(StatusCode::OK, Vec::new());
    *reply.body_mut() = body;
    if is_compressed {
        reply
            .headers_mut()
            .insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    reply
}
