//! `/v1/status/`.

use super::RequestContext;
use crate::http::backend::Backend;
use crate::http::reply::{self, HttpReply};
use hyper::StatusCode;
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

/// For a readiness probe, which looks only at the status. It concerns this agent, so `dc` has no effect.
pub(super) async fn ready<B: Backend>(call: &RequestContext<'_, B>) -> Result<HttpReply, ApiError> {
    let readiness = match call.backend.server_readiness() {
        Some(readiness) => readiness,
        None => match call.backend.leader(None).await {
            Ok(Some(_)) => Ok(()),
            Ok(None) | Err(_) => Err("this agent reaches no server that has a leader".to_owned()),
        },
    };

    Ok(match readiness {
        Ok(()) => reply::text(StatusCode::OK, "ready"),
        Err(why) => reply::text(StatusCode::SERVICE_UNAVAILABLE, why),
    })
}
