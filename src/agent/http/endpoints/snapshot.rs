//! `/v1/snapshot`.

use super::RequestContext;
use crate::http::answer::Stream;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Verb;
use crate::http::{Backend, CacheStatus, QueryAnswer, QueryBackend};
use crate::support::connections::ConnectionPhase;
use futures_util::StreamExt;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use muster_api::ApiError;
use muster_query::{Answer, Rows};
use muster_runtime::Runtime;
use muster_state::IndexMarks;

pub(super) async fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: ApiBody,
) -> Result<HttpReply, ApiError> {
    match call.verb {
        Verb::Get => save::<R, B>(call).await,
        Verb::Put | Verb::Post | Verb::Delete | Verb::Patch => restore::<R, B>(call, body).await,
    }
}

async fn save<R: Runtime, B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let options = call.read_options()?;
    let mode = options.mode;
    let saved = call
        .backend
        .save_snapshot(call.requester, mode, options.dc)
        .await?;
    let (answer, bytes) = (
        Answer::new(IndexMarks::at(saved.index), Rows::Absent),
        saved.bytes,
    );
    let (known_leader, last_contact) = (saved.known_leader, saved.last_contact);
    let answered = QueryAnswer {
        has_own_verdicts: false,
        answer,
        mode,
        known_leader,
        last_contact,
        origin: CacheStatus::Servers,
        query_backend: QueryBackend::BlockingQuery,
    };
    let mut reply = reply::stream(Stream::new(saved.parts, call.activity, R::now));
    reply
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/x-gzip"));
    // Lets the client detect a truncated archive.
    reply
        .headers_mut()
        .insert(CONTENT_LENGTH, HeaderValue::from(bytes));
    Ok(reply::mark(reply, &answered))
}

async fn restore<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: ApiBody,
) -> Result<HttpReply, ApiError> {
    let activity = call.activity.clone();
    let parts = body.into_data_stream().map(move |part| {
        // The upload may take any time in total, but must not stall.
        activity.enter(ConnectionPhase::Arriving, R::now());
        part.map_err(|e| e.to_string())
    });
    let activity = call.activity.clone();
    let arrived = futures_util::stream::poll_fn(move |_| {
        activity.enter(ConnectionPhase::Answering, R::now());
        std::task::Poll::Ready(None)
    });
    let restored = call
        .backend
        .restore_snapshot(call.requester, parts.chain(arrived), call.dc())
        .await;
    call.activity.enter(ConnectionPhase::Answering, R::now());
    restored?;
    Ok(reply::empty(StatusCode::OK))
}
