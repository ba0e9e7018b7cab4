//! Key history below `/v1/kv/`: `?at=`, `?history` and `?stream`.

use super::RequestContext;
use super::kv::{list, one};
use crate::http::answer::Stream;
use crate::http::backend::Backend;
use crate::http::reply::{self, HttpReply};
use crate::wire::RequestError;
use bytes::Bytes;
use futures_util::stream;
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use muster_api::ApiError;
use muster_api::history::{self, HistoryRequest};
use muster_api::kv::{self, KvRead};
use muster_model::{Index, Key, Timestamp};
use muster_query::{Query, ReadOptions, Rows};
use muster_runtime::{Runtime, sleep};
use muster_state::kv::HistoryWindow;
use std::time::Duration;

/// The keepalive interval of an idle stream.
pub(super) const ALIVE: Duration = Duration::from_secs(15);
/// Retry delay after a failed read.
pub(super) const AGAIN: Duration = Duration::from_secs(1);

pub(super) async fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    asked: HistoryRequest,
) -> Result<HttpReply, ApiError> {
    // History is immutable, so this never blocks.
    let options = ReadOptions {
        min_index: 0,
        ..call.read_options()?
    };
    match asked {
        HistoryRequest::At(at) => entries::<R, B>(call, at, options).await,
        HistoryRequest::AtTime(time) => {
            let at = index_at(call, time, &options).await?;
            entries::<R, B>(call, at, options).await
        }
        HistoryRequest::Changes => changes::<R, B>(call, options).await,
        HistoryRequest::Stream(after) => follow::<R, B>(call, after, options).await,
    }
}

async fn index_at<B: Backend>(
    call: &RequestContext<'_, B>,
    time: Timestamp,
    options: &ReadOptions,
) -> Result<Index, ApiError> {
    let answered = call.read(Query::KvIndexAt(time), options.clone()).await?;
    match &*answered.answer.rows {
        Rows::OutsideWindow(window) => Err(history::forgotten(time, window)),
        _ => Ok(answered.answer.marks.index),
    }
}

async fn entries<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    at: Index,
    options: ReadOptions,
) -> Result<HttpReply, ApiError> {
    let key = Key::new(call.segment);
    let lookup = kv::lookup(call.segment, call.params)?;
    let query = match &lookup {
        KvRead::Entry { .. } => Query::KvAt { key, at },
        KvRead::Entries => Query::KvListAt { prefix: key, at },
        KvRead::Keys { .. } => {
            return Err(ApiError::bad_request(
                "at= tells what keys held: give recurse instead of keys",
            ));
        }
    };
    let options = ReadOptions {
        takes_pages: matches!(lookup, KvRead::Entries),
        ..options
    };
    let answered = call.read(query, options).await?;
    if let Rows::OutsideWindow(window) = &*answered.answer.rows {
        return Err(history::outside(at, window));
    }
    let reply = match lookup {
        KvRead::Entry { form } => one::<R, B>(call, form, &answered).await?,
        KvRead::Entries | KvRead::Keys { .. } => list::<R, B>(call, &answered, None).await?,
    };
    Ok(reply::mark(reply, &answered))
}

async fn changes<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    options: ReadOptions,
) -> Result<HttpReply, ApiError> {
    if call.segment.is_empty() {
        return Err(ApiError::bad_request("Missing key name"));
    }
    let answered = call
        .read(
            Query::KvHistory {
                key: Key::new(call.segment),
            },
            options,
        )
        .await?;
    let writing = call.write_rows::<R>(answered.answer.rows.clone(), |to, rows, _| {
        let Rows::Changes {
            window, changes, ..
        } = rows
        else {
            return None;
        };
        history::write_document(to, window, changes);
        Some(())
    });
    Ok(reply::mark(writing.await?, &answered))
}

/// The cluster's newest index, if it is below `index`. `None` if it is not, or is unknown. It asks the leader, because
/// a lagging server may be behind the client.
pub(super) async fn never_reached<B: Backend>(
    backend: &B,
    dc: Option<String>,
    index: Index,
) -> Option<Index> {
    let answered = backend
        .read(
            Query::LastChange,
            ReadOptions {
                dc,
                ..ReadOptions::default()
            },
        )
        .await
        .ok()?;
    Some(answered.answer.marks.index).filter(|newest| *newest < index)
}

/// The state of one client's stream of key changes.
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
    // Read first, so that a failure becomes an HTTP error and not a broken stream.
    let mut answered = call.read(Query::LastChange, options.clone()).await?;
    if call.backend.acl().key_list_policy {
        // The same for a token that may not list the prefix.
        call.read(
            Query::KvChanges {
                prefix: Key::new(call.segment),
                after: Index::MAX,
            },
            options.clone(),
        )
        .await?;
    }
    let newest = answered.answer.marks.index;
    if let Some(after) = after.filter(|after| *after > newest)
        && let Some(newest) = never_reached(call.backend, call.dc(), after).await
    {
        return Err(history::outside(
            after,
            &HistoryWindow {
                oldest: newest,
                newest,
            },
        ));
    }
    let cursor = after.unwrap_or(newest);
    answered.answer.marks.index = cursor;
    let options = ReadOptions {
        wait: Some(ALIVE),
        cached: None,
        requester: call.requester.clone(),
        ..options
    };
    let follower = ChangeFollower {
        backend: call.backend.clone(),
        prefix: Key::new(call.segment),
        cursor,
        options,
        ended: false,
    };
    let parts = stream::unfold(
        follower,
        |follower| async move { follower.next::<R>().await },
    );
    Ok(reply::mark(event_stream::<R, B>(call, parts), &answered))
}

/// A response of server-sent events.
pub(super) fn event_stream<R: Runtime, B>(
    call: &RequestContext<'_, B>,
    parts: impl stream::Stream<Item = Bytes> + Send + 'static,
) -> HttpReply {
    let mut reply = reply::stream(Stream::new(parts, call.activity, R::now));
    reply
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    reply
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    reply
}

impl<B: Backend> ChangeFollower<B> {
    /// The next chunk. It is polled only after the client has taken the previous one, so nothing is buffered for a slow
    /// client. One that falls out of the history window is told so.
    async fn next<R: Runtime>(mut self) -> Option<(Bytes, ChangeFollower<B>)> {
        if self.ended {
            return None;
        }
        let query = Query::KvChanges {
            prefix: self.prefix.clone(),
            after: self.cursor,
        };
        let options = ReadOptions {
            min_index: self.cursor.max(1),
            ..self.options.clone()
        };
        let part = match self
            .backend
            .read(query, options)
            .await
            .map(|answered| answered.answer.rows.into_rows())
        {
            Ok(Rows::Changes { window, .. }) if window.newest < self.cursor => self.behind().await,
            Ok(Rows::Changes {
                changes, through, ..
            }) => {
                self.cursor = self.cursor.max(through);
                if changes.is_empty() {
                    history::alive(self.cursor)
                } else {
                    history::events(&changes)
                }
            }
            Ok(Rows::OutsideWindow(window)) if window.oldest > self.cursor => {
                self.ended = true;
                history::gap(self.cursor, &window)
            }
            // This server lags behind the client.
            Ok(_) => {
                sleep::<R>(AGAIN).await;
                history::waiting("a server that lags behind")
            }
            // The client gets the error when it reconnects.
            Err(RequestError::Denied(_)) => return None,
            Err(e) => {
                sleep::<R>(AGAIN).await;
                history::waiting(&e.to_string())
            }
        };
        Some((part.into(), self))
    }

    /// The event to send when a server is behind the client. Either the server lags, or the cluster was rebuilt and the
    /// client would miss its changes.
    async fn behind(&mut self) -> Vec<u8> {
        match never_reached(&self.backend, self.options.dc.clone(), self.cursor).await {
            Some(newest) => {
                self.ended = true;
                history::gap(
                    self.cursor,
                    &HistoryWindow {
                        oldest: newest,
                        newest,
                    },
                )
            }
            None => history::alive(self.cursor),
        }
    }
}
