//! Service mesh endpoints, which respond like a Consul with the mesh disabled.

use super::RequestContext;
use crate::http::backend::Backend;
use crate::http::reply::{self, HttpReply};
use crate::http::routes::Verb;
use muster_api::ApiError;
use muster_model::quote;
use std::collections::BTreeMap;

/// The kinds of configuration entries Consul knows.
const KINDS: [&str; 9] = [
    "ingress-gateway",
    "mesh",
    "proxy-defaults",
    "service-defaults",
    "service-intentions",
    "service-resolver",
    "service-router",
    "service-splitter",
    "terminating-gateway",
];

pub(super) fn mesh() -> Result<HttpReply, ApiError> {
    Err(ApiError::internal(
        "Connect must be enabled in order to use this endpoint",
    ))
}

/// `/v1/config/:kind[/:name]`: there are no entries, and none can be created.
pub(super) fn config_entries<B: Backend>(
    call: &RequestContext<'_, B>,
) -> Result<HttpReply, ApiError> {
    let name = call.name();
    let (kind, name) = name.split_once('/').unwrap_or((&name, ""));
    match (call.verb, name) {
        (Verb::Put | Verb::Post | Verb::Patch, _) => Err(ApiError::internal(
            "Config entries belong to a service mesh, which this agent does not have",
        )),
        _ if kind.is_empty() => Err(ApiError::new(404, "Must provide a kind")),
        _ if !KINDS.contains(&kind) => Err(ApiError::internal(format!(
            "invalid config entry kind: {kind}"
        ))),
        (Verb::Delete, "") => Err(ApiError::new(
            404,
            "Must provide both a kind and name to delete",
        )),
        (Verb::Delete, _) => Ok(reply::json(call.layout, &BTreeMap::<&str, ()>::new())),
        (Verb::Get, "") => Ok(reply::json(call.layout, &[(); 0])),
        (Verb::Get, name) => Err(ApiError::new(
            404,
            format!(
                "Config entry not found for {} / {}",
                quote(kind),
                quote(name)
            ),
        )),
    }
}
