//! No response reveals rows that a token may not read, and a cross-origin web page changes nothing.

use super::{LONG, ROOT, Site, server, text};
use crate::http::{self, Request};
use serde_json::{Value, json};

/// Routes whose responses describe the agent itself or a point in time, not rows.
const OF_NO_ROWS: [&str; 2] = ["/v1/coordinate/datacenters", "/v1/acl/replication"];
const PARAMETERS: [&str; 8] = [
    "",
    "stale",
    "cached",
    "node-meta=pin:7",
    "filter=ServiceMeta.pin==7",
    "filter=Meta.pin==7",
    "tag=hidden&near=db",
    "recurse&passing",
];

/// A transaction's response includes the Raft index, and an explanation the current time.
fn without_index(body: &[u8]) -> String {
    let Ok(Value::Object(mut fields)) = serde_json::from_slice(body) else {
        return text(body);
    };
    fields.remove("Index");
    fields.remove("Time");
    json!(fields).to_string()
}

#[test]
#[ignore = "long tier"]
fn hidden_rows_change_the_answer_of_no_route() {
    let site = Site::new("acl-hiding");
    let server = server(&site, &[]);
    let token = server.token(r#"service "web" { policy = "write" } node "open" { policy = "read" } event_prefix "" { policy = "write" }"#);
    let web = json!({"Service": "web", "Meta": {"pin": "7"}});
    server.must(
        ROOT,
        "PUT /v1/catalog/register",
        &json!({"Node": "open", "Address": "10.0.0.1", "Service": {"Service": "web"}}),
    );
    server.must(
        ROOT,
        "PUT /v1/agent/service/register",
        &json!({"Name": "web"}),
    );
    server.until("it is synced", || {
        server.has("/v1/catalog/service/web", "n1")
    });
    let reads = muster_agent::http::route_permissions()
        .filter(|(verb, path, _)| *verb == "GET" && !OF_NO_ROWS.contains(path));
    let paths = reads.flat_map(|(_, path, _)| {
        ["db", "web", "web-2"]
            .map(|name| format!("{path}{}", if path.ends_with('/') { name } else { "" }))
    });
    let mut asked: Vec<_> = paths
        .flat_map(|path| {
            PARAMETERS.map(|parameters| (format!("GET {path}?{parameters}"), Value::Null))
        })
        .collect();
    asked.sort_by(|one, other| one.0.cmp(&other.0));
    asked.dedup();
    asked.extend(["db", "web", "d."].map(|service| {
        (
            format!("PUT /v1/event/query/ping?service={service}"),
            Value::Null,
        )
    }));
    let get_key = json!({"KV": {"Verb": "get", "Key": "db"}});
    for read in [
        get_key,
        json!({"Service": {"Verb": "get", "Node": "db", "Service": {"ID": "web"}}}),
    ] {
        let stale_write = json!({"Service": {"Verb": "delete-cas", "Node": "open", "Service": {"ID": "web", "ModifyIndex": 1}}});
        asked.extend(
            [json!([read]), json!([read, stale_write])].map(|ops| ("PUT /v1/txn".to_owned(), ops)),
        );
    }
    let answers = || {
        let answer = |(line, body): &(String, Value)| {
            server.ask(
                &token.secret,
                line,
                &if body.is_null() {
                    String::new()
                } else {
                    body.to_string()
                },
            )
        };
        asked
            .iter()
            .map(answer)
            .map(|answer| (answer.status, without_index(&answer.body)))
            .collect::<Vec<_>>()
    };
    let before = answers();

    let hidden = json!({"Node": "db", "Address": "10.0.0.2", "NodeMeta": {"pin": "7"}, "Service": web, "Check": {"Name": "c"}});
    server.must(ROOT, "PUT /v1/catalog/register", &hidden);
    server.must(
        ROOT,
        "PUT /v1/catalog/register",
        &json!({"Node": "open", "SkipNodeUpdate": true, "Service": {"Service": "db"}}),
    );
    server.must(ROOT, "PUT /v1/kv/db", &json!(7));
    server.must(
        ROOT,
        "PUT /v1/session/create",
        &json!({"Node": "db", "Checks": []}),
    );
    server.must(
        ROOT,
        "PUT /v1/agent/check/register",
        &json!({"Name": "of the node", "TTL": "1h"}),
    );
    for id in ["db", "web-2"] {
        server.must(
            ROOT,
            "PUT /v1/agent/service/register",
            &json!({"ID": id, "Name": "db", "Tags": ["hidden"], "Meta": {"pin": "7"}}),
        );
    }
    server.until("they are synced", || {
        server.has("/v1/catalog/service/db?cached", "web-2")
    });
    for ((asked, before), after) in asked.iter().zip(&before).zip(answers()) {
        assert_eq!(*before, after, "{asked:?}");
    }
    assert!(before.iter().filter(|(status, _)| *status == 200).count() > 200);

    server.must(
        ROOT,
        "PUT /v1/agent/maintenance?enable=true&reason=confidential",
        &Value::Null,
    );
    let health = server.ask(&token.secret, "GET /v1/agent/health/service/name/web", "");
    assert!(
        health.status == 503 && !text(&health.body).contains("confidential"),
        "a load balancer follows the node's maintenance"
    );
}

#[test]
fn an_alias_check_tells_of_its_target_alone() {
    let site = Site::new("acl-alias");
    let server = server(&site, &[]);
    let token = server
        .token(r#"service "web" { policy = "write" } service "db" { policy = "read" }"#)
        .secret;
    server.must(
        ROOT,
        "PUT /v1/agent/service/register",
        &json!({"ID": "db-1", "Name": "db", "Check": {"TTL": "1h", "Status": "passing"}}),
    );
    server.must(
        &token,
        "PUT /v1/agent/service/register",
        &json!({"Name": "web", "Check": {"AliasService": "db-1"}}),
    );
    let says = |word| {
        text(
            &server
                .ask(&token, "GET /v1/agent/health/service/id/web", "")
                .body,
        )
        .contains(word)
    };
    server.must(
        ROOT,
        "PUT /v1/agent/check/warn/service:db-1?note=of-db",
        &Value::Null,
    );
    server.until("it quotes its target", || says("of-db"));
    server.must(
        ROOT,
        "PUT /v1/agent/check/register",
        &json!({"Name": "disk", "TTL": "1h"}),
    );
    server.must(
        ROOT,
        "PUT /v1/agent/check/fail/disk?note=of-the-node",
        &Value::Null,
    );
    server.until("it follows the node", || says("is critical"));
    assert!(!says("of-the-node") && !says("disk"));
    server.must(ROOT, "PUT /v1/agent/check/deregister/disk", &Value::Null);
    server.must(
        ROOT,
        "PUT /v1/agent/service/register",
        &json!({"ID": "db-1", "Name": "vault", "Check": {"TTL": "1h"}}),
    );
    server.until(
        "a hidden service under its target's ID counts as missing",
        || says("is not registered"),
    );
    let spy = json!({"Name": "spy", "ServiceID": "web", "AliasService": "db-1"});
    assert_eq!(
        server
            .ask(&token, "PUT /v1/agent/check/register", &spy.to_string())
            .status,
        403
    );
}

#[test]
fn a_foreign_page_is_refused_until_a_reload_allows_it() {
    let site = Site::new("acl-browser");
    let file = site.folder.join("http.hcl");
    std::fs::write(&file, "").unwrap();
    let server = server(&site, &[&format!("-config-file={}", file.display())]);
    let from_page = |method: &str| {
        let headers = [("X-Consul-Token", ROOT), ("Origin", "http://page.test")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let request = Request {
            method: method.to_owned(),
            headers: headers.into(),
            ..Request::get("/v1/kv/a", LONG)
        };
        http::call(&server.http, &request)
            .map(|answer| (answer.status, text(&answer.body)))
            .unwrap()
    };
    assert!(matches!(from_page("PUT"), (403, why) if why.contains("http_config.response_headers")));
    assert_eq!(from_page("GET").0, 404);
    std::fs::write(&file, r#"http_config { response_headers { "Access-Control-Allow-Origin" = "http://page.test" } }"#).unwrap();
    server.prints(ROOT, "reload", &[]);
    assert_eq!(from_page("PUT").0, 200);
}
