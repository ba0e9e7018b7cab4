//! Builds responses: bodies, and the headers that report a read's index and staleness.

use super::answer::{AnswerBody, Stream};
use super::{CacheStatus, QueryAnswer, QueryBackend};
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{
    AGE, CONNECTION, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER,
};
use hyper::{Response, StatusCode};
use muster_api::ApiError;
use muster_api::json::{Layout, to_vec};
use muster_api::read::ReadMode;
use muster_model::ErrorKind;
use muster_runtime::panics::RequestPanic;
use serde::Serialize;

pub(super) type HttpReply = Response<AnswerBody>;

/// Capacity for the headers of any response, so that the map never grows.
const HEADERS: usize = 16;

pub(super) const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");
const QUERY_BACKEND: HeaderName = HeaderName::from_static("x-consul-query-backend");
const EFFECTIVE_CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");
const FILTERED: HeaderName = HeaderName::from_static("x-consul-results-filtered-by-acls");
const CONSISTENCY: HeaderName = HeaderName::from_static("x-muster-consistency");
const OWN_CHECKS: HeaderName = HeaderName::from_static("x-muster-own-checks");
const CACHE: HeaderName = HeaderName::from_static("x-cache");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const JSON: HeaderValue = HeaderValue::from_static("application/json");

fn with_body(status: StatusCode, content_type: Option<HeaderValue>, body: Bytes) -> HttpReply {
    let mut reply = Response::new(AnswerBody::Whole(Full::new(body)));
    *reply.status_mut() = status;
    *reply.headers_mut() = HeaderMap::with_capacity(HEADERS);
    if let Some(content_type) = content_type {
        reply.headers_mut().insert(CONTENT_TYPE, content_type);
    }
    reply
}

pub(super) fn empty(status: StatusCode) -> HttpReply {
    with_body(status, None, Bytes::new())
}

/// A plain text response.
pub(super) fn text(status: StatusCode, text: impl Into<Bytes>) -> HttpReply {
    with_body(status, Some(TEXT), text.into())
}

/// A response with another content type.
pub(super) fn of_type(content_type: &'static str, body: Bytes) -> HttpReply {
    with_body(
        StatusCode::OK,
        Some(HeaderValue::from_static(content_type)),
        body,
    )
}

/// A response with JSON that is already encoded.
pub(super) fn document(status: StatusCode, document: impl Into<Bytes>) -> HttpReply {
    with_body(status, Some(JSON), document.into())
}

/// A streamed response without a content type.
pub(super) fn stream(stream: Stream) -> HttpReply {
    let mut reply = empty(StatusCode::OK);
    *reply.body_mut() = AnswerBody::Stream(Box::new(stream));
    reply
}

pub(super) fn json<T: Serialize + ?Sized>(layout: Layout, value: &T) -> HttpReply {
    document(StatusCode::OK, to_vec(layout, value))
}

/// An error response.
pub(super) fn refusal(error: ApiError) -> HttpReply {
    let status = StatusCode::from_u16(error.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut reply = text(status, error.text.into_owned());

    // Without the header a client would take this for Consul, and read the message.
    let name = error.kind.map_or("other", ErrorKind::name);
    reply
        .headers_mut()
        .insert(ErrorKind::HEADER, HeaderValue::from_static(name));

    if let Some(kind) = error.kind {
        let outcome = hyper::header::HeaderValue::from_static(kind.outcome().as_str());
        reply.headers_mut().insert("x-muster-outcome", outcome);
        // For the web UI, which calls the API within the process.
        reply.extensions_mut().insert(kind);
    }
    if matches!(
        error.kind,
        Some(ErrorKind::RateLimited | ErrorKind::Overloaded)
    ) {
        reply
            .headers_mut()
            .insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }

    reply
}

/// The response to a request whose handler panicked. It closes the connection, whose body may be half read.
pub(super) fn after_panic(panic: RequestPanic) -> HttpReply {
    let mut reply = refusal(ApiError::of_kind(
        ErrorKind::UnknownOutcome,
        panic.to_string(),
    ));
    reply
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));

    reply
}

/// Whether `reply` tells its client that the connection takes no further request.
pub(super) fn closes_connection(reply: &HttpReply) -> bool {
    let connection = reply.headers().get(CONNECTION);
    connection.is_some_and(|value| value == "close")
}

/// The value of `X-Consul-Effective-Consistency`.
pub(super) fn word_of(mode: ReadMode) -> &'static str {
    match mode {
        ReadMode::Default => "leader",
        ReadMode::Consistent => "consistent",
        ReadMode::Stale { .. } => "stale",
    }
}

/// Adds a read's index and staleness headers.
pub(super) fn mark(mut reply: HttpReply, answered: &QueryAnswer) -> HttpReply {
    let headers = reply.headers_mut();
    if answered.has_own_verdicts {
        headers.insert(OWN_CHECKS, HeaderValue::from_static("true"));
    }
    headers.insert(INDEX, HeaderValue::from(answered.answer.marks.index.max(1)));
    insert_contact(headers, answered);
    let backend = match answered.query_backend {
        QueryBackend::BlockingQuery => "blocking-query",
        QueryBackend::Streaming => "streaming",
    };
    headers.insert(QUERY_BACKEND, HeaderValue::from_static(backend));
    mark_origin(headers, answered.origin);
    reply
}

/// Adds the staleness headers only, for a transaction, which has no index of its own.
pub(super) fn mark_contact(mut reply: HttpReply, answered: &QueryAnswer) -> HttpReply {
    insert_contact(reply.headers_mut(), answered);
    reply
}

fn insert_contact(headers: &mut HeaderMap, answered: &QueryAnswer) {
    headers.insert(
        KNOWN_LEADER,
        HeaderValue::from_static(if answered.known_leader {
            "true"
        } else {
            "false"
        }),
    );
    let millis = u64::try_from(answered.last_contact.as_millis()).unwrap_or(u64::MAX);
    headers.insert(
        LAST_CONTACT,
        if millis == 0 {
            const { HeaderValue::from_static("0") }
        } else {
            HeaderValue::from(millis)
        },
    );
    // Consul's header has no value for the agent's cache.
    let is_cached =
        answered.origin != CacheStatus::Servers && matches!(answered.mode, ReadMode::Stale { .. });
    headers.insert(
        EFFECTIVE_CONSISTENCY,
        HeaderValue::from_static(word_of(answered.mode)),
    );
    headers.insert(
        CONSISTENCY,
        HeaderValue::from_static(if is_cached {
            "cached"
        } else {
            word_of(answered.mode)
        }),
    );
    mark_filtered(headers, answered.answer.filtered);
}

/// Sets `X-Consul-Results-Filtered-By-ACLs` if rows were hidden.
pub(super) fn mark_filtered(headers: &mut HeaderMap, filtered: bool) {
    if filtered {
        headers.insert(FILTERED, HeaderValue::from_static("true"));
    }
}

/// Sets the cache headers: hit or miss, and the age.
pub(super) fn mark_origin(headers: &mut HeaderMap, origin: CacheStatus) {
    match origin {
        CacheStatus::Servers => {}
        CacheStatus::Fetched => {
            headers.insert(CACHE, HeaderValue::from_static("MISS"));
        }
        CacheStatus::Held { age } => {
            headers.insert(CACHE, HeaderValue::from_static("HIT"));
            headers.insert(AGE, HeaderValue::from(age.as_secs()));
        }
    }
}
