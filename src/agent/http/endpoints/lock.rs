//! `/v1/lock/`.

use super::RequestContext;
use super::rows::unexpected_response;
use crate::http::backend::Backend;
use crate::http::reply::{self, HttpReply};
use hyper::StatusCode;
use muster_api::ApiError;
use muster_api::json::to_vec;
use muster_api::lock::{Verified, parse_token};
use muster_query::{Query, ReadMode, ReadOptions, Rows};
use muster_state::kv::token_holds;

/// Whether a fencing token's lock is still held. Always linearizable. With `index` it blocks until the locked key
/// changes, so a holder learns of a lost lock at once.
pub(super) async fn verify<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let options = call.read_options()?;
    let mode = match options.mode {
        ReadMode::Consistent => ReadMode::Consistent,
        ReadMode::Default | ReadMode::Stale { .. } => ReadMode::Default,
    };
    let token = parse_token(
        call.params
            .value("token")
            .ok_or_else(|| ApiError::bad_request("Missing token"))?,
    )?;
    let answered = call
        .read(
            Query::KvGet {
                key: token.key.clone(),
            },
            ReadOptions {
                mode,
                cached: None,
                ..options
            },
        )
        .await?;
    let Rows::Entry(entry) = &*answered.answer.rows else {
        return Err(unexpected_response());
    };
    let held = token_holds(entry.as_deref(), &token, answered.min_token_index);
    let status = if held.is_ok() {
        StatusCode::OK
    } else {
        StatusCode::CONFLICT
    };
    let verified = Verified {
        valid: held.is_ok(),
        reason: held.err().map_or_else(String::new, |lost| lost.to_string()),
        key: String::from_utf8_lossy(&token.key).into_owned(),
        session: token.session.to_string(),
        lock_index: token.lock_index,
    };
    Ok(reply::mark(
        reply::document(status, to_vec(call.layout, &verified)),
        &answered,
    ))
}
