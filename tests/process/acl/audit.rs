//! The audit log, the requests in the agent's own log, and the authors of changes.

use super::{Agent, LONG, ROOT, Site, client, server, string};
use crate::http::{self, Request};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

fn audit_flag(dir: &Path, more: &str) -> String {
    let path = dir.join("audit.json");
    format!(r#"-hcl=audit {{ enabled = true sink "file" {{ path = {path:?} {more} }} }}"#)
}

/// The contents of the rotated files, oldest first.
fn audit_files(dir: &Path) -> Vec<String> {
    let mut paths = Vec::from_iter(
        fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path()),
    );
    paths.retain(|path| !path.is_symlink());
    paths.sort();
    paths
        .iter()
        .filter_map(|path| fs::read_to_string(path).ok())
        .collect()
}

/// The payloads up to that of a request for `last`.
fn payloads(agent: &Agent, dir: &Path, last: &str) -> Vec<Value> {
    agent.until("the audit log has it", || {
        let text = audit_files(dir).concat();
        text.contains(last) && text.ends_with('\n')
    });

    let text = audit_files(dir).concat();
    let lines = text
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.map(|line| line["payload"].clone()).collect()
}

#[test]
fn changes_and_denials_are_recorded_without_secrets_or_values() {
    let site = Site::new("audit");
    let dir = site.folder.join("audit");
    let server = server(&site, &[]);
    let itself = format!(r#"-hcl=acl {{ tokens {{ agent = {ROOT:?} }} }}"#);
    let agent = client(&site, 2, &[super::CLOSED, &itself, &audit_flag(&dir, "")]);
    let token = server.token(r#"key_prefix "app/" { policy = "write" }"#);
    let ask = |line: &str, body: &str| agent.ask(&token.secret, line, body).status;

    let txn = |verb: &str, key: &str| {
        json!([{"KV": {"Verb": verb, "Key": key, "Value": "aGlkZGVu"}}]).to_string()
    };
    ask("PUT /v1/kv/app/a", "hidden-value");
    ask("GET /v1/kv/app/a", "");
    ask("PUT /v1/txn", &txn("get", "app/a"));
    ask("PUT /v1/kv/app/a?cas=0", "hidden-value");
    ask("GET /v1/kv/payroll", "");
    ask("PUT /v1/txn", &txn("set", "payroll"));
    ask("PUT /v1/txn", &txn("delete-tree", "app/"));
    agent.ask(
        "",
        &format!("DELETE /v1/kv/app/last?recurse&token={}", token.secret),
        "",
    );

    let payloads = payloads(&agent, &dir, "app/last");
    let told = payloads.iter().map(|it| {
        assert_eq!(it["auth"]["accessor_id"], token.accessor, "{it}");
        assert_eq!(string(&it["id"]).len(), 36, "{it}");
        assert!(it["auth"]["create_time"].is_string(), "{it}");
        assert!(
            string(&it["request"]["remote_addr"]).starts_with("127."),
            "{it}"
        );
        format!(
            "{} {} {}",
            string(&it["request"]["operation"]),
            it["objects"],
            string(&it["outcome"])
        )
    });
    assert_eq!(
        Vec::from_iter(told),
        [
            r#"PUT ["key:app/a"] success"#,
            r#"PUT ["key:app/a"] not-applied"#,
            "GET [] denied",
            r#"PUT ["key:payroll"] denied"#,
            r#"PUT ["delete-tree:app/"] success"#,
            r#"DELETE ["delete-tree:app/last"] success"#,
        ]
    );

    let logs = audit_files(&dir).concat() + &agent.said();
    assert!(
        [&token.secret, "hidden-value", "aGlkZGVu"]
            .iter()
            .all(|it| !logs.contains(*it))
    );
    let mode = fs::metadata(dir.join("audit.json"))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
#[ignore = "long tier"]
fn a_line_says_whose_token_it_was_and_secrets_are_not_read_unseen() {
    let site = Site::new("audit-alone");
    let dir = site.folder.join("audit");
    let agent = server(&site, &[&audit_flag(&dir, "")]);
    let spec =
        json!({"Description": "nightly-deploy", "Policies": [{"Name": "global-management"}]});
    let token = agent.must(ROOT, "PUT /v1/acl/token", &spec);
    let (accessor, secret) = (string(&token["AccessorID"]), string(&token["SecretID"]));

    for line in [
        "GET /v1/acl/tokens",
        "GET /v1/operator/keyring",
        "GET /v1/acl/policies",
        "GET /v1/query",
        "GET /v1/query/web/execute",
    ] {
        agent.ask(&secret, line, "");
    }
    agent.ask(&secret, &format!("PUT /v1/kv/a&token={ROOT}"), "");
    agent.ask(&secret, "DELETE /v1/kv/?recurse", "");
    agent.ask(ROOT, &format!("DELETE /v1/acl/token/{accessor}"), "");
    agent.ask(ROOT, "PUT /v1/kv/last", "");

    let mut own = payloads(&agent, &dir, "kv/last");
    own.retain(|it| it["auth"]["description"] == "nightly-deploy");
    assert_eq!(
        Vec::from_iter(own.iter().map(|it| string(&it["request"]["endpoint"]))),
        [
            "/v1/acl/tokens",
            "/v1/operator/keyring",
            "/v1/query",
            "/v1/kv/a&token=<hidden>",
            "/v1/kv/"
        ]
    );
    let source: std::net::SocketAddr = string(&own[0]["request"]["remote_addr"]).parse().unwrap();
    assert!(source.port() > 0 && own[0]["request"]["host"] != "");
    assert!(!audit_files(&dir).concat().contains(ROOT));

    let by = format!("By the token {accessor} (nightly-deploy).");
    agent.says_to(
        ROOT,
        "timeline -since=1d",
        &[
            "(nightly-deploy) was created",
            "A recursive delete",
            &by,
            "was deleted",
        ],
    );
    let reader = agent.token(r#"key_prefix "" { policy = "read" }"#);
    let shown = agent.says_to(&reader.secret, "timeline", &["A recursive delete"]);
    assert!(!shown.contains("nightly-deploy"), "{shown}");
}

#[test]
#[ignore = "long tier"]
fn the_timeline_has_only_the_keyring_requests_that_changed_it() {
    let site = Site::new("audit-keyring");
    let [first, second] = ["A", "B"].map(|letter| format!("{}A=", letter.repeat(42)));
    let agent = server(&site, &[&format!("-encrypt={first}")]);
    agent.says_to(ROOT, "timeline", &["became the leader"]);

    for flag in [
        format!("-install={first}"),
        format!("-use={first}"),
        format!("-install={second}"),
        format!("-install={second}"),
    ] {
        agent.prints(ROOT, "keyring", &[&flag]);
    }

    let shown = agent.says_to(ROOT, "timeline", &["A gossip key was installed"]);
    assert_eq!(shown.matches("gossip key").count(), 1, "{shown}");
}

#[test]
fn flags_and_settings_take_days() {
    let site = Site::new("days");
    let agent = server(
        &site,
        &[r#"-hcl=dns_config { service_ttl { web = "1d" } }"#],
    );

    let token = agent.prints(
        ROOT,
        "acl token create -policy-name=global-management -expires-ttl=1d",
        &[],
    );
    assert!(token.contains("Expiration Time"), "{token}");

    agent.prints(
        ROOT,
        "operator autopilot set-config -server-stabilization-time=2d",
        &[],
    );
    let config = agent.must(
        ROOT,
        "GET /v1/operator/autopilot/configuration",
        &Value::Null,
    );
    assert_eq!(config["ServerStabilizationTime"], "48h0m0s");
}

#[test]
fn settings_add_reads_and_leave_out_heartbeats() {
    let site = Site::new("audit-scope");
    let dir = site.folder.join("audit");
    let scope = "-hcl=audit { include_reads = true exclude_heartbeats = true }";
    let agent = server(&site, &[&audit_flag(&dir, ""), scope]);

    agent.must(
        ROOT,
        "PUT /v1/agent/check/register",
        &json!({"Name": "beat", "TTL": "1h"}),
    );
    agent.ask(ROOT, "PUT /v1/agent/check/pass/beat", "");
    agent.ask("", "PUT /v1/agent/check/fail/beat", "");
    agent.ask(ROOT, "GET /v1/kv/password", "");

    let payloads = payloads(&agent, &dir, "kv/password");
    let has = |end: &str| {
        payloads
            .iter()
            .any(|it| string(&it["request"]["endpoint"]).ends_with(end))
    };
    assert_eq!(["pass/beat", "fail/beat"].map(has), [false, true]);
}

#[test]
fn a_login_to_the_web_ui_is_recorded_with_its_outcome_and_token() {
    let site = Site::new("audit-ui");
    let dir = site.folder.join("audit");
    let agent = server(&site, &["-ui", &audit_flag(&dir, "")]);
    let token = agent.token(r#"key_prefix "app/" { policy = "write" }"#);

    for secret in ["11111111-2222-3333-4444-555555555555", &token.secret] {
        let request = Request {
            method: "POST".to_owned(),
            headers: vec![("Sec-Fetch-Site".to_owned(), "same-origin".to_owned())],
            body: Some(format!("token={secret}").into()),
            ..Request::get("/ui/@login", LONG)
        };
        http::call(&agent.http, &request).expect("an answer");
    }
    agent.ask(ROOT, &format!("DELETE /v1/acl/token/{}", token.secret), "");
    agent.ask(ROOT, "PUT /v1/kv/last", "");

    let mut logins = payloads(&agent, &dir, "kv/last");
    logins.retain(|it| it["request"]["endpoint"] == "/ui/@login");
    let told = logins
        .iter()
        .map(|it| json!([it["outcome"], it["auth"]["accessor_id"]]));
    assert_eq!(
        Vec::from_iter(told),
        [json!(["denied", ""]), json!(["success", token.accessor])]
    );
    let source = string(&logins[1]["request"]["remote_addr"]);
    assert!(source.parse::<std::net::SocketAddr>().unwrap().port() > 0);

    let logs = audit_files(&dir).concat() + &agent.said();
    assert!(!logs.contains(&token.secret));
}

#[test]
fn it_rotates_and_a_sink_that_cannot_be_written_refuses_the_start() {
    let site = Site::new("audit-rotation");
    let dir = site.folder.join("audit");
    let agent = server(
        &site,
        &[&audit_flag(
            &dir,
            "rotate_bytes = 1000 rotate_max_files = 2",
        )],
    );

    for number in 0..20 {
        agent.must(ROOT, &format!("PUT /v1/kv/key-{number}"), &json!(1));
    }
    payloads(&agent, &dir, "key-19");

    // A file below the limit takes one more batch, which ends with the line that passes the limit.
    let files = audit_files(&dir);
    let line = files.concat().lines().map(str::len).max().unwrap() + 1;
    assert_eq!(files.len(), 3);
    assert!(files.iter().all(|file| file.len() < 2 * 1_000 + line));
    assert!(!files.concat().contains("key-0"));

    let below_a_file = dir.join("audit.json").join("below");
    let mut refused = site.agent(2, &[&audit_flag(&below_a_file, "")]).started();
    assert_eq!(refused.ended(LONG), Some(1));
    assert!(
        refused.said().contains("audit: cannot write to"),
        "{}",
        refused.said()
    );
}

#[test]
#[ignore = "long tier"]
fn without_any_setting_a_recursive_delete_is_logged_and_the_history_names_its_author() {
    let site = Site::new("audit-default");
    let agent = server(&site, &["-log-level=info"]);
    let token = agent.token(r#"key_prefix "" { policy = "write" }"#);

    agent.must(&token.secret, "PUT /v1/kv/payments/db", &json!(1));
    agent.must(
        &token.secret,
        "DELETE /v1/kv/payments/?recurse",
        &Value::Null,
    );

    let is_logged = |parts: &[&str]| {
        agent
            .said()
            .lines()
            .any(|line| parts.iter().all(|it| line.contains(it)))
    };
    agent.until("it is logged", || {
        is_logged(&["INFO", "DELETE", "payments/", "127.", &token.accessor])
    });
    assert!(is_logged(&[
        "INFO",
        "/v1/acl/token",
        &format!("token:{}", token.accessor)
    ]));
    assert!(!is_logged(&["payments/db"]));

    let history = |secret: &str| agent.prints(secret, "kv history payments/db", &[]);
    assert_eq!(
        history(ROOT).matches(&token.accessor).count(),
        2,
        "{}",
        history(ROOT)
    );
    assert!(!history(&token.secret).contains(&token.accessor));
}
