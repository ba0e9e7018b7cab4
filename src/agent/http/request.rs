//! Takes a request from its head to its endpoint.

use super::Backend;
use super::answer::AnswerBody;
use super::audit::{AuditClass, RequestTrail, WebActor, log_request};
use super::authorize::{Guard, authorize, header_token, token};
use super::body::ApiBody;
use super::endpoints::{self, RequestContext};
use super::parking::is_blocking;
use super::rebinding::{self, RequestOrigin};
use super::reply::{self, HttpReply};
use super::routes::{
    Catalog, Endpoint, EndpointRoute, HealthRoute, ROUTES, RoutePattern, Verb, find,
};
use super::{SharedHttp, browser, finish, reserve, web};
use crate::support::connections::{ConnectionActivity, ConnectionPhase, ConnectionSignal};
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONNECTION, HeaderValue, LOCATION};
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode, Uri, Version};
use muster_api::json::Layout;
use muster_api::params::Params;
use muster_api::{ApiError, path};
use muster_config::{AgentTokenKind, DefaultPolicy};
use muster_model::{Requester, Secret};
use muster_runtime::Runtime;
use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;

/// Answers one HTTP request of `client`. Either its body is read to the end, or the response closes the connection.
pub fn answer<R: Runtime, B: Backend>(
    shared: &Arc<SharedHttp<B>>,
    activity: &Arc<ConnectionActivity>,
    client: IpAddr,
    request: Request<Incoming>,
) -> impl Future<Output = HttpReply> {
    let waits = is_blocking(&request);
    let (head, body) = request.into_parts();
    let head = if waits { of_its_own(head) } else { head };
    let mut body = ApiBody::of_client(body, &head.headers);

    // An `async fn` would hold the request beside its parts, for every blocking query.
    async move {
        let began = R::now();
        activity.enter(ConnectionPhase::Answering, began);
        if !waits {
            activity.clock.start(began);
        } else if !body.is_complete() {
            // A blocking query has no deadline, so its endpoint must not wait for a body.
            Box::pin(body.discard_rest::<R>()).await;
        }

        let endpoint = || match way(shared, &head.method, &head.uri) {
            PathTarget::To { route, .. } if !waits => Some(ROUTES[route].endpoint),
            _ => None,
        };
        let has_memory = reserve::admit(activity, &head, endpoint);

        let peer = SocketAddr::new(client, activity.peer_port());
        let mut reply = match way(shared, &head.method, &head.uri) {
            _ if !has_memory => reply::refusal(reserve::refusal(activity)),
            _ if let Err(foreign) = check_host(shared, activity, client, &head) => {
                let reply = reply::refusal(foreign);
                Box::pin(record_unrouted::<R, B>(shared, peer, &head, reply)).await
            }
            _ if let Some(ui) = shared.web.as_ref().filter(|ui| ui.serves(&head)) => {
                let page = web::answer::<R, B>(ui, shared, activity, client, &head, &mut body);
                let reply = Box::pin(page).await;
                // A form's writes have records of their own, with the token.
                let is_read = shared.settings.audit_scope.includes_reads
                    && reply.extensions().get::<WebActor>().is_some();
                if is_read || head.method == Method::POST || reply.status() == StatusCode::FORBIDDEN
                {
                    Box::pin(record_unrouted::<R, B>(shared, peer, &head, reply)).await
                } else {
                    reply
                }
            }
            PathTarget::To { route, path } => {
                let reply =
                    serve::<R, B>(shared, activity, client, route, &path, &head, &mut body).await;
                if let Some(verb) =
                    Verb::parse(&head.method).filter(|verb| ROUTES[route].need(*verb).is_some())
                {
                    shared.telemetry.answered(route, verb, began, R::now());
                }
                reply
            }
            PathTarget::Blocked => {
                let text = "Endpoint is blocked by agent configuration";
                let reply = reply::text(StatusCode::FORBIDDEN, text);
                Box::pin(record_unrouted::<R, B>(shared, peer, &head, reply)).await
            }
            PathTarget::Elsewhere(path) => moved(&head.method, &path, head.uri.query()),
            PathTarget::Nowhere => reply::text(
                StatusCode::NOT_FOUND,
                "No endpoint has this path: check its spelling, and that it begins with /v1/",
            ),
            PathTarget::Malformed(rule) => reply::text(StatusCode::BAD_REQUEST, rule),
        };
        activity.clock.stop();

        if has_memory && !body.is_complete() {
            Box::pin(body.discard_rest::<R>()).await;
        }
        if finish::takes_gzip(&head.headers) {
            reply = finish::compress::<R>(reply, &shared.documents.threads).await;
        }
        let ended = R::now();
        log_request(&head, client, reply.status(), ended.since(began));
        let acl = shared.backend.acl();
        let policy = if acl.enabled {
            acl.default_policy
        } else {
            DefaultPolicy::Allow
        };
        finish::add_headers(
            &mut reply,
            &shared.settings,
            policy,
            shared.date.at(R::wall()),
        );
        if !has_memory || !body.is_complete() || activity.order() >= ConnectionSignal::Finish {
            reply
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if head.version == Version::HTTP_10 {
            reply = reply.map(|body| body.ended_by_close(activity));
        }
        match reply.body() {
            AnswerBody::Whole(_) => activity.enter(ConnectionPhase::Idle, ended),
            // A stream is busy until its last chunk is sent.
            AnswerBody::Stream(_) | AnswerBody::Pages(_) => {}
        }
        reply
    }
}

/// Writes a request that has reached no endpoint of the API to the audit log.
async fn record_unrouted<R: Runtime, B: Backend>(
    shared: &SharedHttp<B>,
    peer: SocketAddr,
    head: &Parts,
    reply: HttpReply,
) -> HttpReply {
    if shared.audit.is_none() {
        return reply;
    }

    let path = head.uri.path().as_bytes();
    let trail = RequestTrail::<R>::new(shared, head, path, peer, AuditClass::Change);
    trail.finish_unrouted(shared, reply).await
}

/// Copies the head, which otherwise pins the whole buffer that it arrived in.
fn of_its_own(head: Parts) -> Parts {
    let (mut copy, ()) = Request::new(()).into_parts();
    (copy.method, copy.version) = (head.method.clone(), head.version);
    let Ok(uri) = Uri::try_from(head.uri.to_string()) else {
        return head;
    };
    copy.uri = uri;
    copy.headers.reserve(head.headers.len());
    for (name, value) in &head.headers {
        let Ok(mut value_copy) = HeaderValue::from_bytes(value.as_bytes()) else {
            return head;
        };
        value_copy.set_sensitive(value.is_sensitive());
        copy.headers.append(name.clone(), value_copy);
    }
    copy
}

/// The result of matching a request's path.
enum PathTarget<'a> {
    /// A route, with the percent-decoded path.
    To { route: usize, path: Cow<'a, [u8]> },
    /// A route that the operator has blocked.
    Blocked,
    /// A redirect to this spelling of a route.
    Elsewhere(Vec<u8>),
    /// No route.
    Nowhere,
    /// The path has invalid escapes or unprintable characters. Has the text of the refusal.
    Malformed(&'static str),
}

fn way<'a, B>(shared: &SharedHttp<B>, method: &Method, uri: &'a Uri) -> PathTarget<'a> {
    let raw = uri.path().as_bytes();
    let Some(path) = path::unescape(raw) else {
        return PathTarget::Malformed(
            "The path has a % without two hex digits: write a percent sign as %25",
        );
    };
    if !shared.settings.allow_unprintable && !path::is_printable(&path) {
        return PathTarget::Malformed(
            "The path has a character that cannot be printed: remove it, or set disable_http_unprintable_char_filter",
        );
    }
    let verb = Verb::parse(method);
    let before_name = |start: &[u8]| {
        ROUTES.iter().any(|route| {
            route.takes_any_name(verb) && path::begins_with(start, route.path.as_bytes())
        })
    };
    if let Some(clean) = path::cleaned(raw, before_name) {
        return PathTarget::Elsewhere(clean);
    }
    match find(&path) {
        RoutePattern::EndpointRoute(_) if shared.settings.is_blocked(&path) => PathTarget::Blocked,
        RoutePattern::EndpointRoute(route) => PathTarget::To { route, path },
        RoutePattern::Slash => PathTarget::Elsewhere([raw, b"/"].concat()),
        RoutePattern::Nowhere => PathTarget::Nowhere,
    }
}

/// Redirects to another path. Clients that follow a 301 drop the body or switch to `GET`, so a write gets a status that
/// preserves both.
fn moved(method: &Method, path: &[u8], query: Option<&str>) -> HttpReply {
    let query = query.map_or_else(String::new, |query| format!("?{query}"));
    let status = if method.is_safe() {
        StatusCode::MOVED_PERMANENTLY
    } else {
        StatusCode::PERMANENT_REDIRECT
    };
    let mut reply = reply::empty(status);
    // Both came from a request line, so they are valid in a header.
    if let Ok(location) = HeaderValue::from_bytes(&[path, query.as_bytes()].concat()) {
        reply.headers_mut().insert(LOCATION, location);
    }
    reply
}

pub(super) async fn serve<R: Runtime, B: Backend>(
    shared: &SharedHttp<B>,
    activity: &Arc<ConnectionActivity>,
    client: IpAddr,
    at: usize,
    path: &[u8],
    head: &Parts,
    body: &mut ApiBody,
) -> HttpReply {
    let route = &ROUTES[at];
    if head.method == Method::OPTIONS {
        return with_allow(reply::empty(StatusCode::OK), route);
    }

    // Load balancers and `wget --spider` probe the root by HEAD.
    let is_probe = head.method == Method::HEAD && route.endpoint == Endpoint::Root;
    let verb = Verb::parse(if is_probe { &Method::GET } else { &head.method });
    let Some((verb, need)) = verb.and_then(|verb| Some((verb, route.need(verb)?))) else {
        let text = format!("method {} not allowed", head.method);
        return with_allow(reply::text(StatusCode::METHOD_NOT_ALLOWED, text), route);
    };
    let params = head.uri.query().map(Params::parse).unwrap_or_default();
    let layout = if params.switch("pretty") {
        Layout::Pretty
    } else {
        shared.settings.layout
    };
    let segment = &path[route.path.len()..];
    // On this route the parameter `token` is a fencing token.
    let given = if route.endpoint == Endpoint::LockVerify {
        header_token(&head.headers)
    } else {
        token(&params, &head.headers)
    };
    let default = || {
        shared
            .backend
            .acl()
            .tokens
            .get(&AgentTokenKind::Default)
            .cloned()
    };
    let requester = Requester::from(given.and_then(Secret::given).or_else(default));

    let class = AuditClass::of(route.endpoint, verb, path, &params);
    let is_audited = shared.audit.is_some() && class.is_within(shared.settings.audit_scope);
    // A transaction may delete a prefix.
    let is_recorded = is_audited || class == AuditClass::Notable || route.endpoint == Endpoint::Txn;
    let new_trail = || {
        let peer = SocketAddr::new(client, activity.peer_port());
        Box::new(RequestTrail::<R>::new(shared, head, path, peer, class))
    };
    let trail = is_recorded.then(new_trail);

    let call = RequestContext {
        notes: trail.as_ref().map(|trail| &trail.notes),
        requester: &requester,
        backend: &shared.backend,
        settings: &shared.settings,
        telemetry: &shared.telemetry,
        documents: &shared.documents,
        route: route.path,
        connections: &shared.connections,
        activity,
        now: R::now,
        verb,
        headers: &head.headers,
        params: &params,
        segment,
        layout,
        peer: client,
    };
    if let Some(trail) = &trail {
        let request = Box::pin(execute::<R, B>(&call, route, need, head, body));
        return Box::pin(trail.follow(shared, &requester, request)).await;
    }

    let reply = execute::<R, B>(&call, route, need, head, body).await;
    if shared.audit.is_some() && reply.status() == StatusCode::FORBIDDEN {
        let denied = std::future::ready(reply);
        return Box::pin(new_trail().follow(shared, &requester, denied)).await;
    }
    reply
}

async fn execute<R: Runtime, B: Backend>(
    call: &RequestContext<'_, B>,
    route: &EndpointRoute,
    need: Guard,
    head: &Parts,
    body: &mut ApiBody,
) -> HttpReply {
    if let Err(error) = permit(call, call.peer).and_then(|()| check_stream(call, route)) {
        return reply::refusal(error);
    }

    let deadline = call.settings.deadline;
    let in_time = {
        let answering = pin!(async {
            authorize(call, need).await?;
            endpoints::answer::<R, B>(route.endpoint, call, body).await
        });
        deadline
            .enforce::<R, _>(&call.activity.clock, answering)
            .await
    };
    let answered = in_time.unwrap_or_else(|_| Err(deadline.refusal(&head.method, body)));

    match answered {
        Ok(reply) => reply,
        // During a migration: Consul has no keys with `//` or `..`.
        Err(error) if error.status == StatusCode::MOVED_PERMANENTLY => {
            match path::cleaned(head.uri.path().as_bytes(), |_| false) {
                Some(clean) => moved(&head.method, &clean, head.uri.query()),
                None => reply::refusal(ApiError::rejected(error.text.into_owned())),
            }
        }
        Err(error) => reply::refusal(Box::pin(explained(call.backend, error)).await),
    }
}

/// Appends the cause to "No cluster leader". Clients match on these words, so they stay.
async fn explained<B: Backend>(backend: &B, error: ApiError) -> ApiError {
    if error.status != 500 || !crate::wire::names_no_leader(&error.text) {
        return error;
    }
    match backend.explain_no_leader().await {
        Some(why) => ApiError {
            text: format!("{}: {why}", error.text).into(),
            ..error
        },
        None => error,
    }
}

/// Rejects `?stream` on a route without it. The client would mistake one response for a finished stream.
fn check_stream<B>(call: &RequestContext<'_, B>, route: &EndpointRoute) -> Result<(), ApiError> {
    let has_stream = matches!(
        route.endpoint,
        Endpoint::Kv
            | Endpoint::Health(HealthRoute::Service)
            | Endpoint::Catalog(Catalog::Services)
    );
    if has_stream && call.verb == Verb::Get || !call.params.switch("stream") {
        return Ok(());
    }
    let rule = "?stream is for GET of /v1/kv/, /v1/health/service/ and /v1/catalog/services; elsewhere wait with ?index=";
    Err(ApiError::bad_request(format!(
        "{} {} has no stream: {rule}",
        call.verb.as_str(),
        route.path
    )))
}

/// Rejects a request under a name that may be an attacker's.
fn check_host<B>(
    shared: &SharedHttp<B>,
    activity: &ConnectionActivity,
    client: IpAddr,
    head: &Parts,
) -> Result<(), ApiError> {
    let origin = RequestOrigin {
        client,
        is_protected: activity.is_tls() || activity.is_unix(),
    };
    rebinding::check_host(&head.headers, origin, &shared.settings.live.load())
}

/// Rejects a write from a network that is not allowed, and cross-origin requests from browsers.
fn permit<B>(call: &RequestContext<'_, B>, client: IpAddr) -> Result<(), ApiError> {
    let live = call.settings.live.load();
    match call.verb {
        Verb::Get => Ok(()),
        _ if !call.settings.may_write(client) => Err(ApiError::new(403, "Access is restricted")),
        Verb::Put | Verb::Post | Verb::Delete | Verb::Patch => {
            browser::check_origin(call.headers, call.activity.is_tls(), &live)
        }
    }
}

fn with_allow(mut reply: HttpReply, route: &EndpointRoute) -> HttpReply {
    let allow = HeaderValue::from_str(&route.allow()).expect("names of methods are ASCII");
    reply.headers_mut().insert(ALLOW, allow);
    reply
}
