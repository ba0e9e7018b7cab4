//! Shared by the catalog and health endpoints: row filters, the read, and encoding the response.

use super::RequestContext;
use crate::http::answer::AnswerBody;
use crate::http::documents::DocumentForm;
use crate::http::finish::takes_gzip;
use crate::http::paged_body::{ListEncoder, ListSource, PagedBody};
use crate::http::reply::{self, HttpReply};
use crate::http::{Backend, QueryAnswer, QueryBackend};
use http::header::{CONTENT_ENCODING, HeaderValue};
use hyper::StatusCode;
use muster_api::ApiError;
use muster_api::document::Document;
use muster_api::json::Layout;
use muster_logic::query::{
    HealthFilter, PAGE_BYTES, Query, ROW_BYTES, ReadMode, ReadOptions, RowFilter, RowShape, Rows,
    SharedRows, is_long, sort_by_distance,
};
use muster_model::{Datacenter, NodeName};
use muster_runtime::Runtime;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Encodes a document of `rows` rows, on a side thread if there are many.
pub(super) async fn write<R: Runtime>(
    rows: usize,
    document: impl FnOnce() -> Vec<u8> + Send + 'static,
) -> Result<HttpReply, ApiError> {
    let document = if !is_long(rows) {
        document()
    } else {
        R::spawn_blocking(document)
            .await
            .map_err(|error| ApiError::internal(error.to_string()))?
    };
    Ok(reply::document(StatusCode::OK, document))
}

/// What encoding needs besides the rows.
pub(super) struct RowContext {
    pub(super) layout: Layout,
    pub(super) datacenter: Datacenter,
}

impl RowContext {
    pub(super) fn of<B: Backend>(call: &RequestContext<'_, B>) -> RowContext {
        RowContext {
            layout: call.layout,
            datacenter: call.asked_datacenter(),
        }
    }

    /// Encodes a list of rows of about `size` bytes each.
    pub(super) fn list<T>(
        &self,
        rows: &[T],
        size: usize,
        mut row: impl FnMut(&mut Document, &T, &Datacenter),
    ) -> Vec<u8> {
        self.document(rows.len() * size, |to| {
            to.list(rows, |to, one| row(to, one, &self.datacenter))
        })
    }

    /// Encodes a document of about `size` bytes.
    pub(super) fn document(&self, size: usize, write: impl FnOnce(&mut Document)) -> Vec<u8> {
        let mut to = Document::with_capacity(size + 64);
        write(&mut to);
        to.finish(self.layout)
    }
}

/// An answer without its rows: the source of the response headers.
pub(super) struct PreparedAnswer {
    answered: QueryAnswer,
}

impl PreparedAnswer {
    fn split(mut answered: QueryAnswer) -> (SharedRows, PreparedAnswer) {
        (
            std::mem::replace(&mut answered.answer.rows, Rows::Absent.into()),
            PreparedAnswer { answered },
        )
    }

    /// Marks the answer as a blocking query, where Consul would not use streaming either.
    pub(super) fn via_blocking_query(self) -> PreparedAnswer {
        PreparedAnswer {
            answered: QueryAnswer {
                query_backend: QueryBackend::BlockingQuery,
                ..self.answered
            },
        }
    }

    pub(super) fn mark(&self, reply: HttpReply) -> HttpReply {
        reply::mark(reply, &self.answered)
    }
}

impl<B: Backend> RequestContext<'_, B> {
    /// The options of a catalog read. Without an explicit mode, the configuration may allow a stale answer.
    pub(super) fn catalog_options(&self) -> Result<ReadOptions, ApiError> {
        let options = self.read_options()?;
        let mode = match (options.mode, self.settings.discovery_max_stale) {
            (ReadMode::Default, Some(age)) if !self.params.has("leader") => {
                ReadMode::Stale { max_age: Some(age) }
            }
            (mode, _) => mode,
        };
        Ok(ReadOptions { mode, ..options })
    }

    /// The path segment after the route, or the error `missing`.
    pub(super) fn needed(&self, missing: &'static str) -> Result<String, ApiError> {
        if self.segment.is_empty() {
            Err(ApiError::bad_request(missing))
        } else {
            Ok(self.name().into_owned())
        }
    }

    /// The row filter from `node-meta` and `filter`.
    pub(super) fn choice(&self, subject: RowShape) -> Result<RowFilter, ApiError> {
        let filter = self.params.value("filter").unwrap_or_default();
        subject.check(filter).map_err(|error| {
            ApiError::internal(format!(
                "Failed to create boolean expression evaluator: {error}"
            ))
        })?;
        let mut node_meta: Vec<(String, String)> = Vec::new();
        for pair in self.params.all("node-meta") {
            let (key, value) = pair.split_once(':').unwrap_or((pair, ""));
            // The last value of a key wins.
            node_meta.retain(|(earlier, _)| earlier != key);
            node_meta.push((key.to_owned(), value.to_owned()));
        }
        let datacenter = self.asked_datacenter().to_string();
        Ok(RowFilter {
            node_meta,
            filter: filter.to_owned(),
            datacenter,
            ..RowFilter::default()
        })
    }

    /// The same, with `tag`.
    pub(super) fn tagged_choice(&self, subject: RowShape) -> Result<RowFilter, ApiError> {
        Ok(RowFilter {
            tags: self.params.all("tag").map(str::to_owned).collect(),
            ..self.choice(subject)?
        })
    }

    /// The same, with `passing`.
    pub(super) fn healthy_choice(&self) -> Result<RowFilter, ApiError> {
        let health = if muster_api::health::passing(self.params)? {
            HealthFilter::Passing
        } else {
            HealthFilter::Any
        };
        Ok(RowFilter {
            health,
            ..self.tagged_choice(RowShape::Instances)?
        })
    }

    /// Sorts rows by distance if `near` names a node (`_agent` is this one), using any server's coordinates.
    /// Sorting at the agent that received the request keeps cached results independent of the caller.
    pub(super) async fn nearest_first<T>(
        &self,
        rows: &mut [T],
        node: impl Fn(&T) -> &NodeName + Sync,
    ) -> Result<(), ApiError>
    where
        T: Sync + Send,
    {
        let Some(near) = self
            .params
            .value("near")
            .filter(|_| rows.len() > 1 && self.settings.coordinates)
        else {
            return Ok(());
        };
        if near == "_agent" && self.asked_datacenter() != *self.backend.datacenter() {
            return Ok(());
        }
        let from = if near == "_agent" {
            self.backend.node_name().as_str()
        } else {
            near
        };
        let names: BTreeSet<&str> = rows
            .iter()
            .map(|row| node(row).as_str())
            .chain([from])
            .collect();
        let nodes = Some(names.into_iter().map(str::to_owned).collect());
        let options = ReadOptions {
            mode: ReadMode::Stale { max_age: None },
            dc: self.dc(),
            ..ReadOptions::default()
        };
        let answered = Box::pin(self.read(Query::Coordinates { nodes }, options)).await?;
        let Rows::Located(located) = &*answered.answer.rows else {
            return Err(unexpected_response());
        };
        sort_by_distance(rows, from, located, |row| node(row).as_str());
        Ok(())
    }

    /// Reads, and splits the answer into rows and metadata.
    pub(super) async fn ask(
        &self,
        query: Query,
        options: ReadOptions,
    ) -> Result<(Rows, PreparedAnswer), ApiError> {
        let (rows, reported) = PreparedAnswer::split(self.read(query, options).await?);
        Ok((rows.into_rows(), reported))
    }

    /// Reads a list of nodes, instances or checks, sorted by `near`.
    pub(super) async fn ask_list<R: Runtime>(
        &self,
        query: Query,
        options: ReadOptions,
    ) -> Result<(SharedRows, PreparedAnswer), ApiError> {
        let waits = options.min_index > 0;
        let (rows, reported) = PreparedAnswer::split(self.read(query, options).await?);
        let Some(near) = self.params.value("near") else {
            return Ok((rows, reported));
        };
        let identity = rows.identity().filter(|_| waits);
        let sorting = Box::pin(self.sorted(rows));
        let rows = match identity {
            // Watchers woken by the same change share one sort.
            Some(identity) => {
                Box::pin(
                    self.documents
                        .sorted
                        .once::<R, _>((identity, near.to_owned(), self.requester.clone()), sorting),
                )
                .await?
            }
            None => sorting.await?.0,
        };
        Ok((rows, reported))
    }

    /// The sorted rows, with their size in bytes.
    async fn sorted(&self, mut rows: SharedRows) -> Result<(SharedRows, usize), ApiError> {
        match &mut *rows {
            Rows::Nodes(nodes) => self.nearest_first(nodes, |node| &node.spec.name).await?,
            Rows::Instances(instances) => {
                let mut sorted = std::mem::take(instances).into_vec();
                self.nearest_first(&mut sorted, |one| &one.node.spec.name)
                    .await?;
                *instances = sorted.into();
            }
            Rows::Checks(checks) => self.nearest_first(checks, |check| check.node()).await?,
            _ => {}
        }
        let bytes = rows.count() * ROW_BYTES;
        Ok((rows, bytes))
    }

    /// Responds with `rows` encoded by `document`, or with the cached encoding for this route. For a large list
    /// `document` may be called with each of its pages.
    pub(super) async fn write_list<R: Runtime>(
        &self,
        rows: SharedRows,
        document: impl Fn(&Rows, &RowContext) -> Option<Vec<u8>> + Send + Sync + 'static,
    ) -> Result<HttpReply, ApiError> {
        self.write_list_from::<R>(rows, None, document).await
    }

    /// The same for a list that can be resumed from its `source`.
    pub(super) async fn write_list_from<R: Runtime>(
        &self,
        rows: SharedRows,
        source: Option<Box<ListSource>>,
        document: impl Fn(&Rows, &RowContext) -> Option<Vec<u8>> + Send + Sync + 'static,
    ) -> Result<HttpReply, ApiError> {
        let context = RowContext::of(self);
        let document = move |rows: &Rows| document(rows, &context);
        if matches!(*rows, Rows::Partial(_)) || rows.exceeds(PAGE_BYTES) {
            return Box::pin(self.write_large_list::<R>(rows, source, Arc::new(document))).await;
        }

        let is_compressed = rows.identity().is_some() && takes_gzip(self.headers);
        let form = self.document_form(is_compressed);
        let body = Box::pin(self.documents.write::<R>(rows, form, document)).await?;
        Ok(list_reply(AnswerBody::Whole(body.into()), is_compressed))
    }

    async fn write_large_list<R: Runtime>(
        &self,
        rows: SharedRows,
        source: Option<Box<ListSource>>,
        encode: ListEncoder,
    ) -> Result<HttpReply, ApiError> {
        let is_compressed = takes_gzip(self.headers);

        if rows.identity().is_some() {
            let (form, encode) = (self.document_form(is_compressed), encode.clone());
            let document = move |rows: &Rows| encode(rows);
            let shared = self
                .documents
                .write_shared::<R>(rows.clone(), form, document);
            if let Some(body) = shared.await? {
                return Ok(list_reply(AnswerBody::Whole(body.into()), is_compressed));
            }
        }

        let (agent, client) = ((self.backend, self.documents), (self.peer, self.activity));
        let body =
            PagedBody::open::<R>(agent, client, (rows, source), encode, is_compressed).await?;
        Ok(list_reply(body, is_compressed))
    }

    fn document_form(&self, is_compressed: bool) -> DocumentForm {
        DocumentForm::Body {
            route: self.route,
            layout: self.layout,
            is_compressed,
        }
    }
}

fn list_reply(body: AnswerBody, is_compressed: bool) -> HttpReply {
    let mut reply = reply::document(StatusCode::OK, Vec::new());
    *reply.body_mut() = body;
    if is_compressed {
        reply
            .headers_mut()
            .insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    reply
}

/// The error for an answer of the wrong kind.
pub(in crate::http) fn unexpected_response() -> ApiError {
    ApiError::internal("rpc error making call: answer of another kind")
}
