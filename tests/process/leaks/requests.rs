//! Requests with a secret wherever one can be.

use super::marks::{HARMLESS, Search, secret, secret_jwt};
use super::peers::Peers;
use super::settings::{self, Tokens};
use crate::http::{self, Request};
use crate::process::auto_join::mock::CERTIFICATES;
use crate::process::{Agent, LONG};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_agent::http::route_permissions;
use serde_json::{Value, json};
use std::fs;

/// Writes that succeed. The node `web` has checks for an external runner.
pub(super) fn writes(peers: &Peers, tokens: &Tokens) -> Vec<(&'static str, Value)> {
    let external = |id: &str, service: &str| {
        json!({"Node": "web", "CheckID": id, "Name": id, "ServiceID": service, "Notes": HARMLESS.repeat(100), "Status": "warning", "Definition": {
            "HTTP": peers.url("Definition.HTTP"), "Header": {"X-Key": [secret("Definition.Header")]},
            "Body": secret("Definition.Body"), "ScriptArgs": ["probe", secret("Definition.ScriptArgs")],
        }})
    };
    let mut of_node = settings::checks(peers).remove(0);
    of_node["Name"] = "requested".into();
    let authority =
        fs::read_to_string(format!("{CERTIFICATES}/authority.pem")).expect("a certificate");
    let method = |name: &str, kind: &str, config: Value| {
        (
            "PUT /v1/acl/auth-method",
            json!({"Name": name, "Type": kind, "Config": config}),
        )
    };

    vec![
        (
            "PUT /v1/catalog/register",
            json!({
                "Node": "web", "Address": peers.closing.split(':').next(), "Service": {"Service": "web"},
                "Checks": [external("of-node", ""), external("of-service", "web")],
            }),
        ),
        (
            "PUT /v1/txn",
            json!([
                {"Check": {"Verb": "set", "Check": external("of-txn", "web")}},
                {"KV": {"Verb": "set", "Key": "private/txn", "Value": STANDARD.encode(secret("a transaction's value"))}},
            ]),
        ),
        ("PUT /v1/kv/private/key", secret("a key's value").into()),
        ("PUT /v1/kv/web", HARMLESS.into()),
        (
            "PUT /v1/agent/service/register",
            json!({
                "Name": "requested", "Token": secret("a service's Token"), "Checks": settings::checks(peers),
            }),
        ),
        ("PUT /v1/agent/check/register", of_node),
        (
            "PUT /v1/agent/token/replication",
            json!({"Token": secret("an agent's new token")}),
        ),
        (
            "POST /v1/query",
            json!({"Name": "web", "Token": tokens.management, "Service": {"Service": "web"}}),
        ),
        (
            "PUT /v1/acl/token",
            json!({"SecretID": secret("SecretID"), "Description": HARMLESS}),
        ),
        (
            "POST /v1/operator/keyring",
            json!({"Key": settings::gossip_key()}),
        ),
        method(
            "web",
            "jwt",
            json!({"JWKSURL": peers.url_with_query("JWKSURL")}),
        ),
        method(
            "cluster",
            "kubernetes",
            json!({
                "Host": peers.refusing.url, "CACert": authority, "ServiceAccountJWT": secret_jwt("ServiceAccountJWT"),
            }),
        ),
    ]
}

/// Requests that fail although their token may do anything.
pub(super) fn failures(peers: &Peers, tokens: &Tokens) -> Vec<(&'static str, Value)> {
    let login = |method: &str, bearer: String| {
        (
            "POST /v1/acl/login",
            json!({"AuthMethod": method, "BearerToken": bearer}),
        )
    };
    let method = |config: Value| {
        (
            "PUT /v1/acl/auth-method",
            json!({"Name": "refused", "Type": "jwt", "Config": config}),
        )
    };

    vec![
        login("web", secret_jwt("BearerToken")),
        login("cluster", secret_jwt("BearerToken")),
        login("web", secret("a BearerToken that is no JWT")),
        method(json!({"JWKSURL": peers.url("a JWKSURL with a user")})),
        ("PUT /v1/acl/token", json!({"SecretID": tokens.writer})),
        (
            "PUT /v1/acl/token",
            json!({"SecretID": secret("an invalid SecretID") + "!"}),
        ),
        (
            "PUT /v1/acl/bootstrap",
            json!({"BootstrapSecret": secret("BootstrapSecret")}),
        ),
        (
            "PUT /v1/acl/bootstrap",
            json!({"BootstrapSecret": secret("an invalid BootstrapSecret") + "!"}),
        ),
        (
            "PUT /v1/operator/keyring",
            json!({"Key": settings::gossip_key()}),
        ),
        (
            "POST /v1/operator/keyring",
            json!({"Key": secret("an invalid gossip key")}),
        ),
        (
            "PUT /v1/txn",
            json!([{"KV": {"Verb": "set", "Key": "private/a", "Value": secret("a value that is no Base64")}}]),
        ),
        (
            "PUT /v1/operator/migration/check",
            json!({
                "Addresses": [peers.refusing.url], "Token": secret("a migration's Token"),
            }),
        ),
        (
            "PUT /v1/operator/migration/check",
            json!({
                "Addresses": [peers.url("a migration's address")], "ClientCert": "none", "ClientKey": secret("ClientKey"),
            }),
        ),
    ]
}

/// Sends each body with each mistake. `token` may write nothing, so none has an effect.
pub(super) fn send_mistakes(agent: &Agent, token: &str, requests: &[(&str, Value)]) {
    let search = Search::for_secrets(&[]);
    for (line, body) in requests {
        for wrong in settings::mistakes(body, &search) {
            agent.ask(token, line, &wrong.to_string());
        }

        let text = body.to_string();
        agent.ask(token, line, &text[..text.len() - 1]);
    }
}

/// Sends an unknown token to every route. The routes take turns in how they carry it.
pub(super) fn send_credentials(agent: &Agent) {
    let basic = STANDARD.encode(format!("app:{}", secret("Authorization: Basic")));
    let carriers = [
        ("X-Consul-Token", secret("X-Consul-Token")),
        (
            "Authorization",
            format!("Bearer {}", secret("Authorization: Bearer")),
        ),
        ("Authorization", format!("Basic {basic}")),
    ];
    let cookie = ("Cookie".to_owned(), format!("login={}", secret("Cookie")));
    let queries = [format!("?token={}", secret("?token=")), String::new()];

    let routes = route_permissions().map(|(method, path, _)| (method, path));
    let others = [
        ("GET", "/ui/dc1/services"),
        ("GET", "/no/such/route"),
        ("HEAD", "/v1/kv/web"),
    ];
    for (number, (method, path)) in routes.chain(others).enumerate() {
        let (name, value) = &carriers[number % carriers.len()];
        let request = Request {
            method: method.to_owned(),
            headers: vec![((*name).to_owned(), value.clone()), cookie.clone()],
            ..Request::get(&format!("{path}{}", queries[number % queries.len()]), LONG)
        };
        http::call(&agent.http, &request).expect("an answer");
    }

    let login = Request {
        method: "POST".to_owned(),
        headers: vec![("Origin".to_owned(), format!("http://{}", agent.http))],
        body: Some(format!("token={}", secret("the form of a login")).into()),
        ..Request::get("/ui/@login", LONG)
    };
    http::call(&agent.http, &login).expect("an answer");
}
