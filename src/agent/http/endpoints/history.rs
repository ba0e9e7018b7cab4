//! `/v1/kv/`'s past: `?at=`, `?history` and `?stream`.

use super::RequestContext;
use super::kv::{list, one};
use super::rows::unexpected_response;
use crate::acl::Denial;
use crate::agent::http::answer::Stream;
use crate::agent::http::backend::Backend;
use crate::agent::http::reply::{self, HttpReply};
use crate::api::ApiError;
use crate::api::history::{self, HistoryRequest};
use crate::api::kv::{self, KvRead};
use crate::logic::query::{Query, ReadOptions, Rows};
use crate::model::{Index, Key};
use crate::runtime::{Runtime, sleep};
use crate::state::kv::HistoryWindow;
use bytes::Bytes;
use futures_util::stream;
use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use std::time::Duration;

/// How often a stream shows that it is alive when nothing changes.
pub(super) const ALIVE: Duration = Duration::from_secs(15);
/// Pause before what cannot be read is asked for again.
pub(super) const AGAIN: Duration = Duration::from_secs(1);

pub(super) async fn answer<R: Runtime, B: Backend>(call: &RequestContext<'_, B>, asked: HistoryRequest) -> Result<HttpReply, ApiError> {
    // Nothing of the past changes.
    let options = ReadOptions { min_index: 0, ..call.read_options()? };
    match asked {
        HistoryRequest::At(at) => entries::<R, B>(call, at, options).await,
        HistoryRequest::Changes => changes(call, options).await,
        HistoryRequest::Stream(after) => follow::<R, B>(call, after, options).await,
    }
}

async fn entries<R: Runtime, B: Backend>(call: &RequestContext<'_, B>, at: Index, options: ReadOptions) -> Result<HttpReply, ApiError> {
    let key = Key::new(call.segment);
    let lookup = kv::lookup(call.segment, call.params)?;
    let query = match &lookup {
        KvRead::Entry { .. } => Query::KvAt { key, at },
        KvRead::Entries => Query::KvListAt { prefix: key, at },
        KvRead::Keys { .. } => return Err(ApiError::bad_request("at= tells what keys held: give recurse instead of keys")),
    };
    let answered = call.read(query, options).await?;
    if let Rows::OutsideWindow(window) = &*answered.answer.rows {
        return Err(history::outside(at, window));
    }
    let reply = match lookup {
        KvRead::Entry { form } => one(call.layout, form, &answered),
        KvRead::Entries | KvRead::Keys { .. } => list::<R, B>(call, &answered).await?,
    };
    Ok(reply::mark(reply, &answered))
}

async fn changes<B: Backend>(call: &RequestContext<'_, B>, options: ReadOptions) -> Result<HttpReply, ApiError> {
    if call.segment.is_empty() {
        return Err(ApiError::bad_request("Missing key name"));
    }
    let answered = call.read(Query::KvHistory { key: Key::new(call.segment) }, options).await?;
    let Rows::Changes { window, changes, .. } = &*answered.answer.rows else { return Err(unexpected_response()) };
    let document = history::document(call.layout, window, changes);
    Ok(reply::mark(reply::document(StatusCode::OK, document), &answered))
}

/// How far the cluster is, if it never came to `index`; `None` if it did, or if nobody can tell. A server that lags may
/// know less than a client has seen, so the leader is asked.
pub(super) async fn never_reached<B: Backend>(backend: &B, dc: Option<String>, index: Index) -> Option<Index> {
    let answered = backend.read(Query::LastChange, ReadOptions { dc, ..ReadOptions::default() }).await.ok()?;
    Some(answered.answer.marks.index).filter(|newest| *newest < index)
}

/// Who follows the changes of keys.
struct ChangeFollower<B> {
    backend: B,
    prefix: Key,
    /// Everything up to this index has been sent.
    cursor: Index,
    options: ReadOptions,
    ended: bool,
}

async fn follow<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    after: Option<Index>,
    options: ReadOptions,
) -> Result<HttpReply, ApiError> {
    // Should nobody be able to answer, that is better said now.
    let mut answered = call.read(Query::LastChange, options.clone()).await?;
    if call.backend.acl().key_list_policy {
        // A token that may not list is refused now, too.
        call.read(Query::KvChanges { prefix: Key::new(call.segment), after: Index::MAX }, options.clone()).await?;
    }
    let newest = answered.answer.marks.index;
    if let Some(after) = after.filter(|after| *after > newest)
        && let Some(newest) = never_reached(call.backend, call.dc(), after).await
    {
        return Err(history::outside(after, &HistoryWindow { oldest: newest, newest }));
    }
    let cursor = after.unwrap_or(newest);
    answered.answer.marks.index = cursor;
    let options = ReadOptions { wait: Some(ALIVE), cached: None, requester: call.requester.clone(), ..options };
    let follower = ChangeFollower { backend: call.backend.clone(), prefix: Key::new(call.segment), cursor, options, ended: false };
    let parts = stream::unfold(follower, |follower| async move { follower.next::<R>().await });
    Ok(reply::mark(event_stream::<R, B>(call, parts), &answered))
}

/// An answer of server-sent events.
pub(super) fn event_stream<R: Runtime, B>(
    call: &RequestContext<'_, B>,
    parts: impl stream::Stream<Item = Bytes> + Send + 'static,
) -> HttpReply {
    let mut reply = reply::stream(Stream::new(parts, call.activity, R::now));
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    reply.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    reply
}

impl<B: Backend> ChangeFollower<B> {
    /// What is sent next. It is asked for only when the client has taken what came before: nothing gathers for a slow
    /// one, which falls behind the window at last and is told so.
    async fn next<R: Runtime>(mut self) -> Option<(Bytes, ChangeFollower<B>)> {
        if self.ended {
            return None;
        }
        let query = Query::KvChanges { prefix: self.prefix.clone(), after: self.cursor };
        let options = ReadOptions { min_index: self.cursor.max(1), ..self.options.clone() };
        let part = match self.backend.read(query, options).await.map(|answered| answered.answer.rows.into_rows()) {
            Ok(Rows::Changes { window, .. }) if window.newest < self.cursor => self.behind().await,
            Ok(Rows::Changes { changes, through, .. }) => {
                self.cursor = self.cursor.max(through);
                if changes.is_empty() { history::alive(self.cursor) } else { history::events(&changes) }
            }
            Ok(Rows::OutsideWindow(window)) if window.oldest > self.cursor => {
                self.ended = true;
                history::gap(self.cursor, &window)
            }
            // A server that lags: it has not seen what this client has.
            Ok(_) => {
                sleep::<R>(AGAIN).await;
                history::waiting("a server that lags behind")
            }
            // The client learns why when it connects again.
            Err(e) if Denial::is_text_of(&e.to_string()) => return None,
            Err(e) => {
                sleep::<R>(AGAIN).await;
                history::waiting(&e.to_string())
            }
        };
        Some((part.into(), self))
    }

    /// What is sent when a server has not seen what this client has: it lags, or it is another cluster's, whose changes
    /// the client would miss.
    async fn behind(&mut self) -> Vec<u8> {
        match never_reached(&self.backend, self.options.dc.clone(), self.cursor).await {
            Some(newest) => {
                self.ended = true;
                history::gap(self.cursor, &HistoryWindow { oldest: newest, newest })
            }
            None => history::alive(self.cursor),
        }
    }
}
