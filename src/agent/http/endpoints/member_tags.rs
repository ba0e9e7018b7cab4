//! `/v1/agent/tags`, a Muster extension.

use super::{MAX_JSON_BODY, RequestContext};
use crate::http::backend::Backend;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Verb;
use muster_api::ApiError;
use muster_runtime::Runtime;

pub(super) async fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    if call.verb == Verb::Get {
        return Ok(reply::json(call.layout, &call.backend.member_tags().await));
    }
    let body = call.body::<R>(body, MAX_JSON_BODY).await?;
    let edit = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_request(format!("Request decode failed: {error}")))?;
    Ok(reply::json(
        call.layout,
        &call
            .backend
            .edit_member_tags(edit)
            .await
            .map_err(ApiError::bad_request)?,
    ))
}
