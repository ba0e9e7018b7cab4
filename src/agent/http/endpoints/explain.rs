//! `/v1/explain/`.

use super::RequestContext;
use crate::http::backend::Backend;
use crate::http::reply::{self, HttpReply};
use muster_api::ApiError;
use muster_api::explain::{ExplainRequest, ExplainSubject};
use muster_model::past_time::{self, PastTime};
use muster_model::{Timestamp, quote};
use muster_runtime::Runtime;
use std::time::Duration;

pub(super) async fn answer<R: Runtime, B: Backend>(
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
        "timeline" => timeline(call, R::wall())?,
        _ => ExplainSubject::Cluster,
    };
    // A client would mistake the answer for a filtered or a changed one.
    if let Some(name) = ["filter", "index", "node-meta", "passing", "peer"]
        .into_iter()
        .find(|name| call.params.has(name))
    {
        return Err(ApiError::bad_request(format!(
            "?{name} is not supported here: an explanation takes dc, quick, tag for a service, since for the timeline, and accept for the cluster"
        )));
    }
    let accepted = Vec::from_iter(call.params.all("accept").flat_map(|list| list.split(',')));
    if !accepted.is_empty() && subject != ExplainSubject::Cluster {
        return Err(ApiError::bad_request(
            "?accept is only for /v1/explain/cluster",
        ));
    }

    let request = ExplainRequest {
        subject,
        is_quick: call.params.switch("quick"),
        dc: call.dc(),
    };
    let mut diagnosis = call.backend.explain(call.requester, request).await?;
    diagnosis.accept(&accepted);
    Ok(reply::json(call.layout, &diagnosis))
}

fn timeline<B>(call: &RequestContext<'_, B>, now: Timestamp) -> Result<ExplainSubject, ApiError> {
    let Some(text) = call.params.value("since") else {
        return Ok(ExplainSubject::Timeline(Duration::from_hours(1)));
    };

    match PastTime::parse(text, now) {
        Some(PastTime::Ago(ago)) => Ok(ExplainSubject::Timeline(ago)),
        Some(PastTime::At(time)) => Ok(ExplainSubject::TimelineFrom(time)),
        None => Err(ApiError::bad_request(format!(
            "since {} {}",
            quote(text),
            past_time::RULE
        ))),
    }
}
