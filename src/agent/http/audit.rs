//! Records requests: in the audit log, and in the agent's own.
//!
//! A record has names and IDs only. It never has a body, a token, the text of an error or an unlisted parameter.

use super::Backend;
use super::authorize::token;
use super::reply::HttpReply;
use super::routes::{AclRoute, Endpoint, SessionRoute, Verb};
use crate::support::log_stream::AuditSink;
use hyper::StatusCode;
use hyper::header::{HeaderName, USER_AGENT};
use hyper::http::request::Parts;
use muster_api::params::Params;
use muster_logic::audit::ChangeNotes;
use muster_model::{AclId, ErrorKind, Requester, Timestamp};
use muster_runtime::{Runtime, timeout};
use serde::Serialize;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

/// The parameters that say what a request does, and can hold no secret.
const LISTED_PARAMS: [&str; 16] = [
    "acquire", "release", "address", "at", "cas", "dc", "enable", "flags", "force", "id", "prune",
    "recurse", "sequence", "stale", "ttl", "wan",
];
static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const HIDDEN: &str = "<hidden>";
/// Of any text that the client has chosen.
const MAX_TEXT_BYTES: usize = 1_024;
/// How long the accessor may take, counted from the request's start. A client agent may have to ask a server.
const ACCESSOR_TIMEOUT: Duration = Duration::from_secs(2);

/// Where a request is recorded besides the log at level `debug`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AuditClass {
    /// In the audit log if it is denied.
    Read,
    /// In the audit log.
    Change,
    /// In the audit log, and in the agent's log at level `info`.
    Notable,
}

impl AuditClass {
    pub(super) fn of(endpoint: Endpoint, verb: Verb, params: &Params<'_>) -> AuditClass {
        match (endpoint, verb) {
            // It has all tokens' secrets.
            (Endpoint::Snapshot, Verb::Get) => AuditClass::Change,
            (_, Verb::Get)
            | (
                Endpoint::Session(SessionRoute::Renew)
                | Endpoint::Acl(AclRoute::Authorize | AclRoute::Template),
                _,
            ) => AuditClass::Read,

            (Endpoint::Acl(AclRoute::Login | AclRoute::Logout), _) => AuditClass::Change,
            (Endpoint::Kv, Verb::Delete) if params.has("recurse") => AuditClass::Notable,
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
    client: IpAddr,
    class: AuditClass,
    began: Timestamp,
    accessor: Mutex<Option<AclId>>,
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
}

#[derive(Serialize)]
struct AuditRequest<'a> {
    operation: &'a str,
    endpoint: &'a str,
    remote_addr: IpAddr,
    #[serde(skip_serializing_if = "Option::is_none")]
    forwarded_for: Option<&'a str>,
    user_agent: &'a str,
    query_params: BTreeMap<&'static str, &'a str>,
}

#[derive(Serialize)]
struct AuditResponse<'a> {
    status: &'a str,
}

impl<'a, R: Runtime> RequestTrail<'a, R> {
    pub(super) fn new(
        sink: Option<&'a AuditSink>,
        head: &'a Parts,
        path: &'a [u8],
        client: IpAddr,
        class: AuditClass,
    ) -> RequestTrail<'a, R> {
        RequestTrail {
            sink,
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

    /// Runs the request, and looks up its token's accessor meanwhile.
    pub(super) async fn follow<B: Backend>(
        &self,
        backend: &B,
        requester: &Requester,
        request: impl Future<Output = HttpReply>,
    ) -> HttpReply {
        // The lookup is polled first, because the request may delete its own token.
        let lookup = async {
            if !backend.has_acls() {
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
        tokio::join!(biased; lookup, answer).1
    }

    fn finish(&self, reply: &HttpReply) {
        let kind = reply.extensions().get::<ErrorKind>().copied();
        *self.status.lock().expect("no panic while held") = Some((reply.status(), kind));
    }

    /// Records a request that has reached no endpoint of the API.
    pub(super) async fn finish_unrouted<B: Backend>(
        &self,
        backend: &B,
        mut reply: HttpReply,
    ) -> HttpReply {
        let actor = reply.extensions_mut().remove::<WebActor>();
        if let Some(WebActor::Known(requester)) = &actor {
            let answered = std::future::ready(reply);
            return self.follow(backend, requester, answered).await;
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
            .filter(|name| record.params.has(name));
        let query_params =
            listed.map(|name| (name, bounded(record.params.value(name).unwrap_or_default())));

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
                },
                request: AuditRequest {
                    operation: self.head.method.as_str(),
                    endpoint: &record.path,
                    remote_addr: self.client,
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
    params: Params<'a>,
    accessor: String,
    status: Option<StatusCode>,
    outcome: &'static str,
    notes: ChangeNotes,
}

impl<R: Runtime> Drop for RequestTrail<'_, R> {
    fn drop(&mut self) {
        // They are poisoned only by a panic of this request.
        let accessor = self.accessor.get_mut().ok().and_then(|it| *it);
        let ended = self.status.get_mut().ok().and_then(|it| *it);
        let notes = self.notes.get_mut().map(std::mem::take).unwrap_or_default();

        let outcome = match ended {
            None | Some((_, Some(ErrorKind::UnknownOutcome))) => "unknown",
            Some((StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _)) => "denied",
            Some(_) if notes.is_denied => "denied",
            Some((status, _)) if status.is_client_error() || status.is_server_error() => "failed",
            Some(_) if notes.is_not_applied => "not-applied",
            Some(_) => "success",
        };
        if notes.is_read_only && outcome != "denied" {
            return;
        }

        let params = self.head.uri.query().map(Params::parse).unwrap_or_default();
        let record = TrailRecord {
            path: shown_path(self.path, token(&params, &self.head.headers)),
            accessor: accessor.map(|it| it.to_string()).unwrap_or_default(),
            status: ended.map(|(status, _)| status),
            params,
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
                from = %self.client,
                accessor = record.accessor,
                index = record.notes.index,
                outcome,
                "change requested"
            );
        }
    }
}

/// Logs any request at level `debug`.
pub(super) fn log_request(head: &Parts, client: IpAddr, status: StatusCode, latency: Duration) {
    if !tracing::enabled!(tracing::Level::DEBUG) {
        return;
    }

    let params = head.uri.query().map(Params::parse).unwrap_or_default();
    let path = shown_path(head.uri.path().as_bytes(), token(&params, &head.headers));
    let listed = LISTED_PARAMS.into_iter().filter(|name| params.has(name));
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

    if path.starts_with("/v1/kv/") {
        return path;
    }

    match token.filter(|token| !token.is_empty() && path.split('/').skip(3).any(|it| it == *token))
    {
        Some(token) => path.replace(token, HIDDEN).into(),
        None => without_token_id(&path).map_or(path, Cow::Owned),
    }
}

/// Shortens the ID in the path of a token to its first group: users mistake secrets for accessors.
fn without_token_id(path: &str) -> Option<String> {
    const START: &str = "/v1/acl/token/";

    let rest = path.strip_prefix(START)?;
    let (id, end) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    if matches!(id, "" | "self") {
        return None;
    }

    let group = id.get(..9).filter(|it| id.len() == 36 && it.ends_with('-'));
    Some(format!("{START}{}{HIDDEN}{end}", group.unwrap_or_default()))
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
        assert!(shown("/v1/acl/policy/", None).ends_with(secret));
    }
}
