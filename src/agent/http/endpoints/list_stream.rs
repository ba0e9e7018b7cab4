//! `?stream` for the instances of a service, and for service names.
//!
//! The catalog keeps no history, so each event has the whole list. A slow or reconnecting client gets the newest list
//! and skips those in between.

use super::RequestContext;
use super::history::{AGAIN, ALIVE, event_stream, never_reached};
use super::rows::RowContext;
use crate::http::documents::{DocumentForm, Documents};
use crate::http::reply::{self, HttpReply};
use crate::http::{Backend, QueryAnswer};
use crate::wire::RequestError;
use bytes::Bytes;
use futures_util::stream;
use muster_api::ApiError;
use muster_api::catalog::EmptyList;
use muster_api::health::write_instance;
use muster_api::history::{self, HistoryRequest};
use muster_api::json::Layout;
use muster_logic::query::{Query, ReadMode, ReadOptions, Rows, SharedRows};
use muster_model::{Datacenter, Index};
use muster_runtime::{Runtime, sleep};
use muster_state::kv::HistoryWindow;
use std::sync::Arc;

/// Precedes an event that a response would mark with `X-Muster-Own-Checks`.
const OWN_CHECKS: &[u8] = b": own checks\n\n";

struct ListFollower<B> {
    backend: B,
    datacenter: Datacenter,
    documents: Arc<Documents>,
    query: Query,
    options: ReadOptions,
    /// The client has the list as of this index; 0 if it has none.
    cursor: Index,
    /// The list at `cursor`, if known. Its rows are shared with the state.
    sent: Option<SharedRows>,
    /// The stream's first event.
    first: Option<QueryAnswer>,
}

pub(super) async fn follow<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    query: Query,
    options: ReadOptions,
) -> Result<HttpReply, ApiError> {
    if call.params.has("near") {
        return Err(ApiError::bad_request(
            "Conflicting parameters: stream and near",
        ));
    }
    let last_event = call
        .headers
        .get("last-event-id")
        .and_then(|value| value.to_str().ok());
    let cursor = match HistoryRequest::parse(call.params, last_event)? {
        Some(HistoryRequest::Stream(Some(after))) => after,
        Some(_) | None => 0,
    };
    let options = ReadOptions {
        min_index: 0,
        wait: Some(ALIVE),
        requester: call.requester.clone(),
        ..options
    };
    // Read first, so that a failure becomes an HTTP error and not a broken stream.
    let first = call.read(query.clone(), options.clone()).await?;
    let follower = ListFollower {
        backend: call.backend.clone(),
        datacenter: call.asked_datacenter(),
        documents: call.documents.clone(),
        query,
        options,
        cursor,
        sent: None,
        first: Some(first.clone()),
    };
    let parts = stream::unfold(follower, |mut follower| async move {
        Some((follower.next::<R>().await?, follower))
    });
    Ok(reply::mark(event_stream::<R, B>(call, parts), &first))
}

impl<B: Backend> ListFollower<B> {
    /// The next chunk; `None` ends the stream.
    async fn next<R: Runtime>(&mut self) -> Option<Bytes> {
        let read = match self.first.take() {
            Some(first) => Ok(first),
            None => {
                self.backend
                    .read(
                        self.query.clone(),
                        ReadOptions {
                            min_index: self.cursor,
                            ..self.options.clone()
                        },
                    )
                    .await
            }
        };
        let QueryAnswer {
            answer,
            has_own_verdicts,
            ..
        } = match read {
            Ok(answered) => answered,
            Err(RequestError::Denied(_)) => return None,
            Err(error) => {
                sleep::<R>(AGAIN).await;
                return Some(history::waiting(&error.to_string()).into());
            }
        };
        let (index, mut part) = (answer.marks.index.max(1), Vec::new());
        if index < self.cursor {
            // Either this answer is from a server that lags, or the client's index is from another cluster.
            let Some(newest) =
                never_reached(&self.backend, self.options.dc.clone(), self.cursor).await
            else {
                return Some(history::alive(self.cursor).into());
            };
            part = history::gap(
                self.cursor,
                &HistoryWindow {
                    oldest: newest,
                    newest,
                },
            );
            (self.cursor, self.sent) = (0, None);
        }
        let rows = answer.rows;
        // The client's list may have included this agent's local check results, which its index does not reflect.
        let may_be_old =
            self.options.cached.is_some() || matches!(self.options.mode, ReadMode::Stale { .. });
        let is_news = match self.sent.replace(rows.clone()) {
            Some(sent) => sent.fingerprint_differs(&rows) || sent != rows,
            None => self.cursor == 0 || answer.marks.changed > self.cursor || may_be_old,
        };
        self.cursor = index;
        if !is_news {
            return Some(history::alive(index).into());
        }

        if has_own_verdicts {
            part.extend_from_slice(OWN_CHECKS);
        }

        let context = RowContext {
            layout: Layout::Compact,
            datacenter: self.datacenter.clone(),
        };
        let written = self
            .documents
            .write::<R>(rows, DocumentForm::Event(index), move |rows| {
                let mut event = Vec::new();
                history::event(
                    &mut event,
                    "change",
                    index,
                    &document(&context, index, rows),
                );
                Some(event)
            });
        let event = written.await.ok()?;
        Some(if part.is_empty() {
            event
        } else {
            [&part[..], &event].concat().into()
        })
    }
}

fn document(context: &RowContext, index: Index, rows: &Rows) -> Vec<u8> {
    context.document(0, |to| {
        to.raw("{\"Index\":");
        to.index(index);
        if let Rows::Instances(instances) = rows {
            to.raw(",\"Instances\":");
            to.list(instances.iter(), |to, one| {
                write_instance(
                    to,
                    &one.node,
                    &one.service,
                    &one.checks,
                    &context.datacenter,
                    EmptyList::List,
                )
            });
        } else if let Rows::ServiceNames(names) = rows {
            to.raw(",\"Services\":");
            to.object(
                names.iter().map(|(name, tags)| (&**name, tags)),
                |to, tags| to.texts(tags.iter().map(|tag| &**tag)),
            );
        }
        to.raw("}");
    })
}
