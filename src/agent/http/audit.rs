//! Records requests: in the audit log, and in the agent's own.
//!
//! A record has names and IDs only. It never has a body, a token, the text of an error or an unlisted parameter.

use super::audited_tokens::TokenFacts;
use super::authorize::token;
use super::reply::HttpReply;
use super::routes::{AclRoute, Endpoint, SessionRoute, Verb};
use super::{Backend, SharedHttp};
use crate::support::log_stream::AuditSink;
use hyper::StatusCode;
use hyper::header::{HOST, HeaderName, USER_AGENT};
use hyper::http::request::Parts;
use muster_api::params::{Params, SwitchValue};
use muster_config::AuditScope;
use muster_model::{AclId, ErrorKind, Requester, Timestamp};
use muster_node::audit::ChangeNotes;
use muster_runtime::{Runtime, timeout};
use serde::Serialize;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The parameters that say what a request does, and can hold no secret.
const LISTED_PARAMS: [&str; 17] = [
    "acquire", "release", "address", "at", "cas", "dc", "do", "enable", "flags", "force", "id",
    "prune", "recurse", "sequence", "stale", "ttl", "wan",
];
static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// The headers that a line shows. The web UI hands them on to the requests that it makes for a browser.
pub(super) static SHOWN_HEADERS: [&str; 3] = ["host", "user-agent", "x-forwarded-for"];
const HIDDEN: &str = "<hidden>";
/// A shorter token would match parts of names.
const MIN_SECRET_BYTES: usize = 16;
/// Of any text that the client has chosen.
const MAX_TEXT_BYTES: usize = 1_024;
/// How long the accessor may take, counted from the request's start. A client agent may have to ask a server.
const ACCESSOR_TIMEOUT: Duration = Duration::from_secs(2);

/// Where a request is recorded besides the log at level `debug`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AuditClass {
    /// In the audit log if it is denied, or with `audit.include_reads`.
    Read,
    /// A renewal of a session: like a read, but not with `audit.exclude_heartbeats`.
    Renewal,
    /// An update of a TTL check: in the audit log, but with `audit.exclude_heartbeats` only if it is denied.
    Heartbeat,
    /// In the audit log.
    Change,
    /// In the audit log, and in the agent's log at level `info`.
    Notable,
}

impl AuditClass {
    pub(super) fn of(
        endpoint: Endpoint,
        verb: Verb,
        path: &[u8],
        params: &Params<'_>,
    ) -> AuditClass {
        match (endpoint, verb) {
            // These responses can have the secrets of tokens, or gossip keys.
            (
                Endpoint::Snapshot
                | Endpoint::Keyring
                | Endpoint::Queries
                | Endpoint::Acl(AclRoute::Token | AclRoute::Tokens),
                Verb::Get,
            ) => AuditClass::Change,
            (Endpoint::Query, Verb::Get) if !path.ends_with(b"/execute") => AuditClass::Change,

            (_, Verb::Get) | (Endpoint::Acl(AclRoute::Authorize | AclRoute::Template), _) => {
                AuditClass::Read
            }
            (Endpoint::Session(SessionRoute::Renew), _) => AuditClass::Renewal,
            (
                Endpoint::AgentCheckPass
                | Endpoint::AgentCheckWarn
                | Endpoint::AgentCheckFail
                | Endpoint::AgentCheckUpdate,
                _,
            ) => AuditClass::Heartbeat,

            (Endpoint::Acl(AclRoute::Login | AclRoute::Logout), _) => AuditClass::Change,
            (Endpoint::Kv, Verb::Delete) if params.switch("recurse") => AuditClass::Notable,
            (
                Endpoint::Acl(_)
                | Endpoint::Identity(_)
                | Endpoint::Snapshot
                | Endpoint::Migration
                | Endpoint::Upgrade
                | Endpoint::Keyring
                | Endpoint::AgentLeave
                | Endpoint::AgentForceLeave
                | Endpoint::RaftPeer
                | Endpoint::RaftTransferLeader
                | Endpoint::AutopilotConfiguration,
                _,
            ) => AuditClass::Notable,
            _ => AuditClass::Change,
        }
    }

    /// Whether the audit log has such a request even if it is allowed.
    pub(super) fn is_within(self, scope: AuditScope) -> bool {
        match self {
            AuditClass::Read => scope.includes_reads,
            AuditClass::Renewal => scope.includes_reads && !scope.excludes_heartbeats,
            AuditClass::Heartbeat => !scope.excludes_heartbeats,
            AuditClass::Change | AuditClass::Notable => true,
        }
    }
}

/// What the web UI adds to its response, because the request's head does not show it.
#[derive(Clone)]
pub(super) enum WebActor {
    /// The token that the request has used, or logged in with.
    Known(Requester),
    RefusedLogin,
}

/// A request in progress. It is recorded when this is dropped, so also if its client hangs up: a write may still take
/// effect then.
pub(super) struct RequestTrail<'a, R: Runtime> {
    sink: Option<&'a AuditSink>,
    head: &'a Parts,
    path: &'a [u8],
    client: SocketAddr,
    class: AuditClass,
    includes_reads: bool,
    began: Timestamp,
    accessor: Mutex<Option<AclId>>,
    token: Mutex<Option<Arc<TokenFacts>>>,
    status: Mutex<Option<(StatusCode, Option<ErrorKind>)>>,
    pub(super) notes: Mutex<ChangeNotes>,
    runtime: PhantomData<fn() -> R>,
}

#[derive(Serialize)]
struct AuditLine<'a> {
    created_at: &'a str,
    event_type: &'static str,
    payload: AuditPayload<'a>,
}

#[derive(Serialize)]
struct AuditPayload<'a> {
    id: String,
    version: &'static str,
    r#type: &'static str,
    timestamp: &'a str,
    auth: AuditAuth<'a>,
    request: AuditRequest<'a>,
    response: AuditResponse<'a>,
    stage: &'static str,
    objects: &'a [String],
    outcome: &'static str,
}

#[derive(Serialize)]
struct AuditAuth<'a> {
    accessor_id: &'a str,
    description: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    create_time: Option<String>,
}

#[derive(Serialize)]
struct AuditRequest<'a> {
    operation: &'a str,
    endpoint: &'a str,
    remote_addr: SocketAddr,
    remote_ip: IpAddr,
    host: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    forwarded_for: Option<&'a str>,
    user_agent: &'a str,
    query_params: BTreeMap<&'static str, Cow<'a, str>>,
}

#[derive(Serialize)]
struct AuditResponse<'a> {
    status: &'a str,
}

impl<'a, R: Runtime> RequestTrail<'a, R> {
    pub(super) fn new<B>(
        shared: &'a SharedHttp<B>,
        head: &'a Parts,
        path: &'a [u8],
        client: SocketAddr,
        class: AuditClass,
    ) -> RequestTrail<'a, R> {
        RequestTrail {
            sink: shared.audit.as_ref(),
            includes_reads: shared.settings.audit_scope.includes_reads,
            token: Mutex::default(),
            head,
            path,
            client,
            class,
            began: R::wall(),
            accessor: Mutex::default(),
            status: Mutex::default(),
            notes: Mutex::default(),
            runtime: PhantomData,
        }
    }

    /// Runs the request, and looks up its token meanwhile.
    pub(super) async fn follow<B: Backend>(
        &self,
        shared: &SharedHttp<B>,
        requester: &Requester,
        request: impl Future<Output = HttpReply>,
    ) -> HttpReply {
        let backend = &shared.backend;

        // The lookups are polled first, because the request may delete its own token.
        let description = async {
            if backend.acl().enabled && self.sink.is_some() {
                let facts = shared
                    .audited_tokens
                    .facts::<R, B>(backend, requester)
                    .await;
                *self.token.lock().expect("no panic while held") = facts;
            }
        };
        let lookup = async {
            if !backend.acl().enabled {
                return;
            }
            let rights = timeout::<R, _>(ACCESSOR_TIMEOUT, backend.rights(requester)).await;
            let accessor = rights.ok().and_then(|it| Some(it.ok()?.grant()?.accessor));
            *self.accessor.lock().expect("no panic while held") = accessor;
        };
        let answer = async {
            let reply = request.await;
            self.finish(&reply);
            reply
        };
        tokio::join!(biased; lookup, description, answer).2
    }

    fn finish(&self, reply: &HttpReply) {
        let kind = reply.extensions().get::<ErrorKind>().copied();
        *self.status.lock().expect("no panic while held") = Some((reply.status(), kind));
    }

    /// Records a request that has reached no endpoint of the API.
    pub(super) async fn finish_unrouted<B: Backend>(
        &self,
        shared: &SharedHttp<B>,
        mut reply: HttpReply,
    ) -> HttpReply {
        let actor = reply.extensions_mut().remove::<WebActor>();
        if let Some(WebActor::Known(requester)) = &actor {
            let answered = std::future::ready(reply);
            return self.follow(shared, requester, answered).await;
        }

        self.notes.lock().expect("no panic while held").is_denied = actor.is_some();
        self.finish(&reply);
        reply
    }

    fn write_line(&self, sink: &AuditSink, record: &TrailRecord<'_>) {
        let header = |name: &HeaderName| {
            let value = self.head.headers.get(name)?.to_str().ok()?;
            Some(bounded(value))
        };
        let listed = LISTED_PARAMS
            .into_iter()
            .filter(|name| is_listed(record.params, name));
        let value = |name| bounded(record.params.value(name).unwrap_or_default());
        let query_params = listed.map(|name| (name, redacted(value(name), record.secret)));

        let id = AclId::from_u128(u128::from(R::random()) << 64 | u128::from(R::random()));
        let line = AuditLine {
            created_at: &R::wall().rfc3339(),
            event_type: "audit",
            payload: AuditPayload {
                id: id.to_string(),
                version: "1",
                r#type: "HTTPEvent",
                timestamp: &self.began.rfc3339(),
                auth: AuditAuth {
                    accessor_id: &record.accessor,
                    description: record.token.as_ref().map_or("", |it| &it.description),
                    create_time: record.token.as_ref().map(|it| it.created.rfc3339()),
                },
                request: AuditRequest {
                    operation: self.head.method.as_str(),
                    endpoint: &record.path,
                    remote_addr: self.client,
                    remote_ip: self.client.ip(),
                    host: header(&HOST).unwrap_or_default(),
                    forwarded_for: header(&FORWARDED_FOR),
                    user_agent: header(&USER_AGENT).unwrap_or_default(),
                    query_params: query_params.collect(),
                },
                response: AuditResponse {
                    status: record.status.as_ref().map_or("", StatusCode::as_str),
                },
                stage: "OperationComplete",
                objects: &record.notes.objects,
                outcome: record.outcome,
            },
        };

        let mut bytes = Vec::with_capacity(768);
        serde_json::to_writer(&mut bytes, &line).expect("texts and numbers are JSON");
        bytes.push(b'\n');
        sink(bytes.into());
    }
}

/// What both logs say about a request.
struct TrailRecord<'a> {
    path: Cow<'a, str>,
    params: &'a Params<'a>,
    secret: Option<&'a str>,
    accessor: String,
    token: Option<Arc<TokenFacts>>,
    status: Option<StatusCode>,
    outcome: &'static str,
    notes: ChangeNotes,
}

impl<R: Runtime> Drop for RequestTrail<'_, R> {
    fn drop(&mut self) {
        // They are poisoned only by a panic of this request.
        let accessor = self.accessor.get_mut().ok().and_then(|it| *it);
        let ended = self.status.get_mut().ok().and_then(|it| *it);
        let mut notes = self.notes.get_mut().map(std::mem::take).unwrap_or_default();

        let outcome = match ended {
            None | Some((_, Some(ErrorKind::UnknownOutcome))) => "unknown",
            Some((StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _)) => "denied",
            Some(_) if notes.is_denied => "denied",
            Some((status, _)) if status.is_client_error() || status.is_server_error() => "failed",
            Some(_) if notes.is_not_applied => "not-applied",
            Some(_) => "success",
        };
        if notes.is_read_only && outcome != "denied" && !self.includes_reads {
            return;
        }

        let params = self.head.uri.query().map(Params::parse).unwrap_or_default();
        let secret = token(&params, &self.head.headers);
        for object in &mut notes.objects {
            *object = redacted(object, secret).into_owned();
        }

        let record = TrailRecord {
            path: shown_path(self.path, secret),
            token: self.token.get_mut().ok().and_then(Option::take),
            secret,
            accessor: accessor.map(|it| it.to_string()).unwrap_or_default(),
            status: ended.map(|(status, _)| status),
            params: &params,
            outcome,
            notes,
        };
        if let Some(sink) = self.sink {
            self.write_line(sink, &record);
        }

        let is_notable = self.class == AuditClass::Notable || record.notes.deletes_tree;
        if is_notable && matches!(outcome, "success" | "unknown") {
            tracing::info!(
                method = %self.head.method,
                path = ?record.path,
                objects = ?record.notes.objects,
                from = %self.client.ip(),
                accessor = record.accessor,
                index = record.notes.index,
                outcome,
                "change requested"
            );
        }
    }
}

/// A switch that is off is left out, except `enable`, whose false ends a maintenance.
fn is_listed(params: &Params<'_>, name: &str) -> bool {
    match name {
        "enable" => params.switch_value(name) != SwitchValue::Absent,
        _ => params.has(name),
    }
}

/// Logs any request at level `debug`.
pub(super) fn log_request(head: &Parts, client: IpAddr, status: StatusCode, latency: Duration) {
    if !tracing::enabled!(tracing::Level::DEBUG) {
        return;
    }

    let params = head.uri.query().map(Params::parse).unwrap_or_default();
    let path = shown_path(head.uri.path().as_bytes(), token(&params, &head.headers));
    let listed = LISTED_PARAMS
        .into_iter()
        .filter(|name| is_listed(&params, name));
    tracing::debug!(
        method = %head.method,
        ?path,
        params = ?Vec::from_iter(listed),
        from = %client,
        status = status.as_u16(),
        ?latency,
        "request finished"
    );
}

/// The path without what may be a secret: the request's own token, and the names of routes that once took one.
fn shown_path<'a>(path: &'a [u8], token: Option<&str>) -> Cow<'a, str> {
    const WITH_SECRET: [&str; 5] = [
        "/v1/acl/info/",
        "/v1/acl/clone/",
        "/v1/acl/destroy/",
        "/v1/acl/update/",
        "/v1/operator/join-token/",
    ];
    /// The ID of a join token is shorter than the token.
    const MAX_ID_BYTES: usize = 16;

    let path = String::from_utf8_lossy(&path[..path.len().min(MAX_TEXT_BYTES)]);
    let has_secret = |start: &&str| {
        path.strip_prefix(start)
            .is_some_and(|name| name.len() > MAX_ID_BYTES)
    };
    if let Some(start) = WITH_SECRET.into_iter().find(has_secret) {
        return format!("{start}{HIDDEN}").into();
    }

    let path = match redacted(&path, token) {
        Cow::Owned(shorter) => Cow::Owned(shorter),
        Cow::Borrowed(_) => path,
    };
    if path.starts_with("/v1/kv/") {
        return path;
    }

    match token.filter(|token| !token.is_empty() && path.split('/').skip(3).any(|it| it == *token))
    {
        Some(token) => path.replace(token, HIDDEN).into(),
        None => without_token_id(&path).map_or(path, Cow::Owned),
    }
}

/// `text` without the request's own `token`, and without the value of a `token=` that was meant for the query.
fn redacted<'a>(text: &'a str, token: Option<&str>) -> Cow<'a, str> {
    const SEPARATORS: [&str; 7] = ["&", "?", ";", " ", "%26", "%3f", "%20"];

    let mut text = match token.filter(|it| it.len() >= MIN_SECRET_BYTES && text.contains(it)) {
        Some(token) => Cow::Owned(text.replace(token, HIDDEN)),
        None => Cow::Borrowed(text),
    };

    // From the end, so that the earlier offsets stay valid.
    let lower = text.to_ascii_lowercase();
    for (at, name) in lower.rmatch_indices("token") {
        let after = &lower[at + name.len()..];
        let Some(value) = after
            .strip_prefix('=')
            .or_else(|| after.strip_prefix("%3d"))
        else {
            continue;
        };
        let start = lower.len() - value.len();
        let length = text[start..].find(['&', '/']).unwrap_or(text.len() - start);
        if length >= MIN_SECRET_BYTES || SEPARATORS.iter().any(|it| lower[..at].ends_with(it)) {
            text.to_mut().replace_range(start..start + length, HIDDEN);
        }
    }
    text
}

/// Shortens what follows `token/` to the first group of a UUID: users mistake secrets for accessors, and for parts of
/// the path.
fn without_token_id(path: &str) -> Option<String> {
    const STARTS: [&str; 3] = ["/v1/acl/token/", "/v1/agent/token/", "/acls/tokens/"];
    const WORDS: [&str; 4] = ["", "self", "clone", "create"];

    let start = STARTS.into_iter().find(|it| path.contains(it))?;
    let (head, rest) = path.split_at(path.find(start)? + start.len());

    // The agent's route begins with the kind of token.
    let is_kind = |at: usize, part: &str| {
        let is_word = part.bytes().all(|it| it.is_ascii_lowercase() || it == b'_');
        at == 0 && start == "/v1/agent/token/" && is_word
    };
    let shown = rest.split('/').enumerate().map(|(at, part)| {
        if WORDS.contains(&part) || is_kind(at, part) {
            return part.to_owned();
        }
        let group = part
            .get(..9)
            .filter(|it| part.len() == 36 && it.ends_with('-'));
        format!("{}{HIDDEN}", group.unwrap_or_default())
    });
    Some(format!("{head}{}", Vec::from_iter(shown).join("/")))
}

fn bounded(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]
}

#[cfg(test)]
mod tests {
    use super::shown_path;

    #[test]
    fn a_secret_in_a_path_is_hidden() {
        let secret = "7c1d6e0a-5a5e-4c38-9d39-0d3f6a8a1b2c";
        let shown = |start: &str, token| {
            shown_path(format!("{start}{secret}").as_bytes(), token).into_owned()
        };

        assert_eq!(shown("/v1/acl/info/", None), "/v1/acl/info/<hidden>");
        assert_eq!(
            shown("/v1/acl/token/", Some(secret)),
            "/v1/acl/token/<hidden>"
        );
        assert_eq!(
            shown("/v1/acl/token/", Some("another")),
            "/v1/acl/token/7c1d6e0a-<hidden>"
        );
        assert_eq!(
            shown_path(b"/v1/acl/token/short/clone", None),
            "/v1/acl/token/<hidden>/clone"
        );
        for start in [
            "/ui/dc1/acls/tokens/",
            "/v1/acl/token/self/",
            "/v1/agent/token/acl_agent_token/",
        ] {
            assert_eq!(shown(start, None), format!("{start}7c1d6e0a-<hidden>"));
        }
        for start in ["/v1/kv/a&X-Consul-Token=", "/v1/kv/a/token="] {
            assert_eq!(shown(start, None), format!("{start}<hidden>"));
        }
        assert!(shown("/v1/acl/policy/", None).ends_with(secret));
    }

    #[test]
    fn a_token_that_was_meant_for_the_query_is_hidden() {
        for (path, shown) in [
            ("/v1/kv/a&token=s3cret", "/v1/kv/a&token=<hidden>"),
            ("/v1/kv/a?Token=s3cret&raw", "/v1/kv/a?Token=<hidden>&raw"),
            ("/v1/kv/é%3Ftoken%3Ds3cret", "/v1/kv/é%3Ftoken%3D<hidden>"),
            ("/v1/kv/a&token=x;token=y", "/v1/kv/a&token=<hidden>"),
            ("/v1/kv/app/token=5", "/v1/kv/app/token=5"),
            ("/v1/kv/a/0123456789abcdef.txt", "/v1/kv/a/<hidden>.txt"),
        ] {
            assert_eq!(shown_path(path.as_bytes(), Some("0123456789abcdef")), shown);
        }
    }
}
