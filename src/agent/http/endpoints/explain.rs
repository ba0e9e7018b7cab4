//! `/v1/explain/`.

use super::RequestContext;
use super::identity::is_on;
use crate::http::backend::Backend;
use crate::http::reply::{self, HttpReply};
use muster_api::ApiError;
use muster_api::explain::{ExplainRequest, ExplainSubject};
use muster_model::{duration, quote};
use std::time::Duration;

pub(super) async fn answer<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    call.check_namespace()?;
    let subject = match call.route.trim_start_matches("/v1/explain/") {
        "service/" => ExplainSubject::Service {
            name: call.needed("Missing service name")?,
            tags: call.params.all("tag").map(str::to_owned).collect(),
        },
        "node/" => ExplainSubject::Node(call.needed("Missing node name")?),
        "lock/" => ExplainSubject::Lock(call.needed("Missing key name")?),
        "dns/" => ExplainSubject::Dns(call.needed("Missing DNS name")?),
        "leader" => ExplainSubject::Leader,
        "timeline" => ExplainSubject::Timeline(since(call)?),
        _ => ExplainSubject::Cluster,
    };
    // A client would mistake the answer for a filtered or a changed one.
    if let Some(name) = ["filter", "index", "node-meta", "passing", "peer"]
        .into_iter()
        .find(|name| call.params.has(name))
    {
        return Err(ApiError::bad_request(format!(
            "?{name} is not supported here: an explanation takes dc, quick, tag for a service, and since for the timeline"
        )));
    }
    let request = ExplainRequest {
        subject,
        is_quick: is_on(call, "quick"),
        dc: call.dc(),
    };
    Ok(reply::json(
        call.layout,
        &call.backend.explain(call.requester, request).await?,
    ))
}

fn since<B>(call: &RequestContext<'_, B>) -> Result<Duration, ApiError> {
    let Some(text) = call.params.value("since") else {
        return Ok(Duration::from_hours(1));
    };
    duration::parse(text).map_err(|_| {
        ApiError::bad_request(format!(
            "since {} must be a duration, such as 30m or 24h",
            quote(text)
        ))
    })
}
