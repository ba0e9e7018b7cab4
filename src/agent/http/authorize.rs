//! A request's token, and the permission that its route needs.

use super::backend::Backend;
use super::endpoints::RequestContext;
use super::routes::{ROUTES, Verb};
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HeaderName};
use muster_acl::Permission;
use muster_api::ApiError;
use muster_api::params::Params;

/// Which permission a route needs, and where that is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Guard {
    /// No permission.
    Open,
    /// This permission on the agent's own node, or on an unnamed resource. Checked before the endpoint runs.
    First(Permission),
    /// This permission on the name in the path. Checked before the endpoint runs.
    OnPath(Permission),
    /// This permission on each row that is read or written. [`muster_query::access`] checks it where the rows are: on a
    /// server, or in the endpoint for the agent's own rows.
    PerRow(Permission),
}

/// The method, path and required permission of every route.
pub fn route_permissions() -> impl Iterator<Item = (&'static str, &'static str, Option<Permission>)>
{
    let needed = |guard| match guard {
        Guard::Open => None,
        Guard::First(permission) | Guard::OnPath(permission) | Guard::PerRow(permission) => {
            Some(permission)
        }
    };
    ROUTES.iter().flat_map(move |route| {
        route
            .verbs
            .iter()
            .map(move |(verb, guard)| (verb.as_str(), route.path, needed(*guard)))
    })
}

/// The request's token. The precedence is `?token=`, `X-Consul-Token`, `Authorization`.
pub(super) fn token<'a>(params: &'a Params<'_>, headers: &'a HeaderMap) -> Option<&'a str> {
    params.value("token").or_else(|| header_token(headers))
}

/// The token in the headers.
pub(super) fn header_token(headers: &HeaderMap) -> Option<&str> {
    // A header that is not text is an unknown token, not a missing one.
    let text = |name: HeaderName| {
        headers
            .get(name)
            .map(|value| str::from_utf8(value.as_bytes()).unwrap_or("\u{fffd}"))
            .filter(|value| !value.is_empty())
    };
    let bearer = || {
        text(AUTHORIZATION)?
            .split_once(' ')
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
    };
    text(const { HeaderName::from_static("x-consul-token") }).or_else(|| Some(bearer()?.1.trim()))
}

/// Rejects a request whose token lacks the permission that `guard` checks up front.
pub(super) async fn authorize<B: Backend>(
    call: &RequestContext<'_, B>,
    guard: Guard,
) -> Result<(), ApiError> {
    let (permission, name) = match guard {
        Guard::Open | Guard::PerRow(_) => return Ok(()),
        _ if is_checked_elsewhere(call) => return Ok(()),
        Guard::First(permission) => (permission, call.backend.node_name().as_str().as_bytes()),
        Guard::OnPath(permission) => (permission, call.segment),
    };
    Ok(call.rights().await?.require(permission, name)?)
}

/// Whether the request goes to another datacenter, which checks the same permission by its own policies.
fn is_checked_elsewhere<B: Backend>(call: &RequestContext<'_, B>) -> bool {
    let is_passed_on = match call.route {
        // Any server lists its peers without a token.
        "/v1/operator/raft/configuration" => !call.params.switch("stale"),
        // A restore first fills this agent's disk.
        "/v1/snapshot" => call.verb == Verb::Get,
        route => [
            "/v1/operator/raft/",
            "/v1/operator/autopilot/",
            "/v1/operator/usage",
            "/v1/event/fire/",
            "/v1/event/query/",
        ]
        .iter()
        .any(|start| route.starts_with(start)),
    };
    is_passed_on
        && call
            .dc()
            .is_some_and(|name| name != call.backend.datacenter().as_str())
}

#[cfg(test)]
mod tests {
    use super::token;
    use hyper::HeaderMap;
    use muster_api::params::Params;

    #[test]
    fn the_parameter_goes_before_the_header_and_that_before_the_bearer() {
        let mut headers = HeaderMap::new();
        assert_eq!(token(&Params::parse("token="), &headers), None);
        headers.insert("authorization", "Bearer c".parse().unwrap());
        assert_eq!(token(&Params::default(), &headers), Some("c"));
        headers.insert("x-consul-token", "b".parse().unwrap());
        assert_eq!(token(&Params::default(), &headers), Some("b"));
        assert_eq!(token(&Params::parse("token=a"), &headers), Some("a"));
    }
}
