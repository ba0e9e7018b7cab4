//! Refuses the requests for which connections have no memory, except those that the reserve is for.

use super::routes::{Catalog, Endpoint, SessionRoute};
use crate::support::connections::ConnectionActivity;
use hyper::Method;
use hyper::http::request::Parts;
use muster_api::ApiError;
use muster_api::params::Params;
use muster_model::ErrorKind;
use muster_model::memory::MemoryOwner;
use muster_route::connection_memory::HttpStage;

/// What a header takes besides its name and value, as far as its copies multiply it.
const HEADER_BYTES: usize = 32;

/// Finds room for a request. `endpoint` tells where it goes, unless it may block.
pub(super) fn admit(
    activity: &ConnectionActivity,
    head: &Parts,
    endpoint: impl FnOnce() -> Option<Endpoint>,
) -> bool {
    let head_bytes = head_bytes(head);
    match activity.fit_http(HttpStage::Buffered { head_bytes }) {
        Ok(MemoryOwner::Reserve) => endpoint().is_some_and(|it| is_vital(it, head)),
        Ok(_) => true,
        Err(_) => false,
    }
}

/// Counts the refusal of a request, and returns its error.
pub(super) fn refusal(activity: &ConnectionActivity) -> ApiError {
    ApiError::of_kind(ErrorKind::Overloaded, activity.refuse_for_memory())
}

fn head_bytes(head: &Parts) -> usize {
    let target = head.uri.path_and_query().map_or(0, |it| it.as_str().len());
    let headers = head.headers.iter();
    let lengths = headers.map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
    target + lengths.sum::<usize>()
}

/// Whether refusing the request would end a session, keep a lock or an instance that has gone, or hide the cause.
fn is_vital(endpoint: Endpoint, head: &Parts) -> bool {
    match endpoint {
        Endpoint::Session(SessionRoute::Renew | SessionRoute::Destroy)
        | Endpoint::AgentCheckPass
        | Endpoint::AgentCheckWarn
        | Endpoint::AgentCheckFail
        | Endpoint::AgentCheckUpdate
        | Endpoint::AgentCheckDeregister
        | Endpoint::AgentServiceDeregister
        | Endpoint::AgentServiceMaintenance
        | Endpoint::AgentMaintenance
        | Endpoint::AgentLeave
        | Endpoint::Catalog(Catalog::Deregister)
        | Endpoint::StatusLeader
        | Endpoint::StatusPeers
        | Endpoint::StatusReady
        | Endpoint::AgentMetrics
        | Endpoint::Explain => true,
        Endpoint::Kv if head.method == Method::PUT => {
            let params = Params::parse(head.uri.query().unwrap_or_default());
            params.value("release").is_some() || params.switch("ttl-refresh")
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_the_requests_for_a_key_only_releases_and_refreshes_are_vital() {
        let vital = |method: &str, query: &str| {
            let request = hyper::Request::builder().method(method);
            let request = request.uri(format!("/v1/kv/a?{query}")).body(()).unwrap();
            is_vital(Endpoint::Kv, &request.into_parts().0)
        };

        assert!(vital("PUT", "release=s") && vital("PUT", "ttl-refresh"));
        assert!(
            !vital("PUT", "acquire=s") && !vital("PUT", "release=") && !vital("GET", "release=s")
        );
    }
}
