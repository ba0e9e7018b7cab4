//! Reads request bodies, up to a size limit.

use http_body_util::BodyExt;
use hyper::HeaderMap;
use hyper::body::{Body, Incoming};
use hyper::header::EXPECT;
use muster_api::ApiError;
use muster_api::limit::BodyLimit;
use muster_runtime::{Runtime, timeout};
use std::time::Duration;

/// The body of a request from a client, or of one that the web UI makes within the process.
pub(super) type ApiBody = http_body_util::Either<Incoming, http_body_util::Full<bytes::Bytes>>;

/// How much of an oversized body is drained, so that the client receives the error instead of a connection reset.
const DISCARD: u64 = 4 * 1_024 * 1_024;

/// After this the error is sent anyway.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(500);

/// Reads a body within `limit` into its own allocation, so that a stored value does not pin the connection's buffer.
pub(super) async fn collect<R: Runtime>(
    mut body: ApiBody,
    headers: &HeaderMap,
    limit: BodyLimit,
) -> Result<Vec<u8>, ApiError> {
    let announced = body.size_hint().exact();
    if let Some(length) = announced.filter(|length| *length > limit.bytes) {
        // A client that sent `Expect` has not sent the body yet.
        if !headers.contains_key(EXPECT) {
            discard::<R>(&mut body, DISCARD).await;
        }
        return Err(limit.refusal(length));
    }
    let mut collected = Vec::with_capacity(announced.unwrap_or(0) as usize);
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| ApiError::bad_request(format!("Request body: {error}")))?;
        let Some(chunk) = frame.data_ref() else {
            continue;
        };
        let length = (collected.len() + chunk.len()) as u64;
        if length > limit.bytes {
            let rest = discard::<R>(&mut body, DISCARD).await;
            return Err(limit.refusal(length + rest));
        }
        collected.extend_from_slice(chunk);
    }
    Ok(collected)
}

/// Drains up to `max` bytes until the timeout. Returns how many it read.
async fn discard<R: Runtime>(body: &mut ApiBody, max: u64) -> u64 {
    let mut count = 0;
    let _over = timeout::<R, _>(DISCARD_TIMEOUT, async {
        while count < max {
            match body.frame().await {
                Some(Ok(frame)) => count += frame.data_ref().map_or(0, |chunk| chunk.len() as u64),
                Some(Err(_)) | None => break,
            }
        }
    })
    .await;
    count
}
