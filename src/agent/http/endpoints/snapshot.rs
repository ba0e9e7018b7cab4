//! `/v1/snapshot`.

use super::RequestContext;
use crate::http::answer::Stream;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Verb;
use crate::http::{Backend, CacheStatus, QueryAnswer, QueryBackend};
use crate::support::connection_charge::MAX_BUFFER_BYTES;
use futures_util::{TryStreamExt, stream};
use hyper::StatusCode;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use muster_api::ApiError;
use muster_query::{Answer, Rows};
use muster_runtime::Runtime;
use muster_state::IndexMarks;

pub(super) async fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    match call.verb {
        Verb::Get => save::<R, B>(call).await,
        Verb::Put | Verb::Post | Verb::Delete | Verb::Patch => restore(call, body).await,
    }
}

async fn save<R: Runtime, B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let options = call.read_options()?;
    let mode = options.mode;
    let saved = call
        .supervised(call.backend.save_snapshot(call.requester, mode, options.dc))
        .await?;
    let (answer, bytes) = (
        Answer::new(IndexMarks::at(saved.index), Rows::Absent),
        saved.bytes,
    );
    let (known_leader, last_contact) = (saved.known_leader, saved.last_contact);
    let answered = QueryAnswer {
        has_own_verdicts: false,
        min_token_index: 0,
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

async fn restore<B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    call.activity.grow_buffer(MAX_BUFFER_BYTES);
    let parts = stream::poll_fn(|cx| body.poll_chunk(cx)).map_err(|error| error.to_string());
    let revives_tokens = call.params.switch("revive-tokens");
    let clock = &call.activity.clock;

    let restoring =
        call.backend
            .restore_snapshot(call.requester, parts, call.dc(), revives_tokens, clock);
    Ok(match restoring.await? {
        Some(report) => reply::json(call.layout, &report),
        None => reply::empty(StatusCode::OK),
    })
}
