//! `/v1/agent/proxies`.

use super::RequestContext;
use crate::http::backend::Backend;
use crate::http::body::ApiBody;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Verb;
use hyper::StatusCode;
use muster_acl::{Resource, Rights};
use muster_api::ApiError;
use muster_api::limit::BodyLimit;
use muster_api::proxy::ProxyStatus;
use muster_runtime::Runtime;

pub(super) async fn answer<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    body: &mut ApiBody,
) -> Result<HttpReply, ApiError> {
    if call.verb == Verb::Get {
        return Ok(reply::json(
            call.layout,
            &visible(call.backend, &call.rights().await?),
        ));
    }
    let status = serde_json::from_slice(&call.body::<R>(body, BodyLimit::fixed(256 << 10)).await?);
    let status: ProxyStatus =
        status.map_err(|error| ApiError::bad_request(format!("Request decode failed: {error}")))?;
    if status.listen.is_empty() || status.service.is_empty() {
        return Err(ApiError::bad_request(
            "the status of a proxy must have Listen and Service",
        ));
    }
    match call.backend.report_proxy(status) {
        true => Ok(reply::empty(StatusCode::OK)),
        false => Err(ApiError::new(
            429,
            "as many proxies report to this agent as it lists",
        )),
    }
}

/// The proxies and upstreams whose services and nodes `rights` may read.
pub(super) fn visible<B: Backend>(backend: &B, rights: &Rights) -> Vec<ProxyStatus> {
    let mut proxies = backend.proxies();
    proxies.retain_mut(|proxy| {
        proxy.instances.retain(|one| {
            rights.allows(
                Resource::Node.read(),
                one.instance.split('/').next().unwrap_or_default(),
            )
        });
        rights.allows(Resource::Service.read(), &proxy.service)
    });
    proxies
}
