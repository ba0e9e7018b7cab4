//! `/v1/explain/`.

use super::RequestContext;
use super::identity::is_on;
use crate::agent::http::backend::Backend;
use crate::agent::http::reply::{self, HttpReply};
use crate::api::ApiError;
use crate::api::explain::{ExplainRequest, ExplainSubject};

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
        _ => ExplainSubject::Cluster,
    };
    // A client would mistake the answer for a filtered or a changed one.
    if let Some(name) = ["filter", "index", "node-meta", "passing", "peer"]
        .into_iter()
        .find(|name| call.params.has(name))
    {
        return Err(ApiError::bad_request(format!(
            "?{name} is not supported here: an explanation takes dc, quick, and tag for a service"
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
