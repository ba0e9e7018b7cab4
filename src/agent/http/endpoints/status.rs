//! `/v1/status/`.

use super::RequestContext;
use crate::http::backend::Backend;
use crate::http::reply::{self, HttpReply};
use muster_api::ApiError;

pub(super) async fn leader<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let leader = call.backend.leader(call.dc()).await?;
    Ok(reply::json(
        call.layout,
        &leader.map_or_else(String::new, |leader| leader.to_string()),
    ))
}

pub(super) async fn peers<B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let peers = call.backend.peers(call.dc()).await?;
    let peers: Vec<String> = peers.iter().map(ToString::to_string).collect();
    Ok(reply::json(call.layout, &peers))
}
