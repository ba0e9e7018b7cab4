//! Tokens at client agents: revocations, outages, and the agent's own work.

use super::{Agent, CLOSED, ROOT, Site, client, secrets, server, string, text};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::{fs, thread};

const READER: &str = r#"agent_prefix "" { policy = "read" } node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
const RECOVERY: &str = "the-secret-for-bad-days";

fn status(agent: &Agent, token: &str) -> u16 {
    agent.ask(token, "GET /v1/agent/self", "").status
}

#[test]
#[ignore = "long tier"]
fn a_revocation_ends_what_waits_and_holds_through_an_outage() {
    let site = Site::new("acl-outage");
    let mut server = server(&site, &[]);
    let extending = client(&site, 2, &[CLOSED, r#"-hcl=acl { token_ttl = "1s" }"#]);
    let denying = client(
        &site,
        3,
        &[
            CLOSED,
            &format!(
                r#"-hcl=acl_ttl = "1s" acl_down_policy = "deny" acl_agent_master_token = "{RECOVERY}""#
            ),
        ],
    );
    let (kept, revoked) = (server.token(READER), server.token(READER));
    for agent in [&extending, &denying] {
        assert_eq!(
            [status(agent, &kept.secret), status(agent, &revoked.secret)],
            [200, 200]
        );
    }
    let index = extending
        .ask(&revoked.secret, "GET /v1/health/service/none?cached", "")
        .header("X-Consul-Index")
        .unwrap()
        .to_owned();
    thread::scope(|scope| {
        let (agent, secret) = (&extending, &revoked.secret);
        let lines = [
            format!("GET /v1/health/service/none?cached&index={index}"),
            "GET /v1/event/list?index=1".to_owned(),
            "GET /v1/kv/?recurse&index=1".to_owned(),
        ];
        let waiting = lines.map(|line| scope.spawn(move || agent.ask(secret, &line, "").status));
        let streams = ["GET /v1/kv/?stream", "GET /v1/agent/monitor"]
            .map(|line| scope.spawn(move || agent.ask(secret, line, "")));
        // One more blocking query, which times out while the others continue.
        agent.ask(secret, "GET /v1/kv/?recurse&index=1&wait=500ms", "");
        assert!(
            !waiting.iter().any(|one| one.is_finished())
                && !streams.iter().any(|one| one.is_finished())
        );
        server.must(
            ROOT,
            &format!("DELETE /v1/acl/token/{}", revoked.accessor),
            &Value::Null,
        );
        assert_eq!(waiting.map(|one| one.join().unwrap()), [403; 3]);
    });
    server.kill();
    denying.until("the down policy denies", || {
        status(&denying, &kept.secret) == 403
    });
    assert_eq!(
        [
            status(&denying, RECOVERY),
            status(&extending, &kept.secret),
            status(&extending, &revoked.secret)
        ],
        [200, 200, 500]
    );
    let unknown = extending.ask("unknown", "GET /v1/agent/services", "");
    assert!(
        unknown.status == 500 && text(&unknown.body).starts_with("cannot check the ACL token: No "),
        "{}",
        text(&unknown.body)
    );
    server.start();
    denying.until("the token works again", || {
        status(&denying, &kept.secret) == 200
    });
    // The subscription, which confirms known tokens, may be back before gossip lets the agent resolve others.
    denying.until("the revoked one is refused", || {
        let status = status(&denying, &revoked.secret);
        assert!(matches!(status, 403 | 500), "a revoked token got {status}");
        status == 403
    });
}

#[test]
fn a_copy_follows_the_rights_of_its_token() {
    let site = Site::new("acl-copy");
    let (server, client) = (server(&site, &[]), client(&site, 2, &[CLOSED]));
    let token = server.token("");
    let mut index = "0".to_owned();
    for (policies, sees) in [
        (json!([]), false),
        (json!([{"Name": "builtin/global-read-only"}]), true),
        (json!([]), false),
    ] {
        server.must(
            ROOT,
            &format!("PUT /v1/acl/token/{}", token.accessor),
            &json!({"Policies": policies}),
        );
        client.until("the copy follows", || {
            let answer = client.ask(
                &token.secret,
                &format!("GET /v1/health/service/consul?cached&index={index}"),
                "",
            );
            index = answer.header("X-Consul-Index").unwrap().to_owned();
            (answer.body != b"[]") == sees
                && answer.header("X-Consul-Results-Filtered-By-ACLs").is_none() == sees
        });
    }
}

#[test]
#[ignore = "long tier"]
fn each_registration_reaches_the_catalog_with_the_token_that_may_write_it() {
    let site = Site::new("acl-sync");
    let server = server(&site, &[]);
    let [web, db, node] = ["service \"web\"", "service \"db\"", "node \"n2\""]
        .map(|what| server.token(&format!("{what} {{ policy = \"write\" }}")));
    let files = r#"-hcl=node_meta { rack = "r7" } service { name = "db" } acl { enable_token_persistence = true }"#;
    let mut client = client(&site, 2, &[CLOSED, files]);
    // The agent has no token yet: the service's own is enough to register and deregister it.
    client.must(
        &web.secret,
        "PUT /v1/agent/service/register",
        &json!({"Name": "web", "Check": {"TTL": "1h"}}),
    );
    client.until("web is there", || server.has("/v1/catalog/services", "web"));
    assert_eq!(
        client
            .ask(
                &db.secret,
                "PUT /v1/agent/service/register",
                r#"{"ID": "web", "Name": "db"}"#
            )
            .status,
        403
    );
    client.must(
        &web.secret,
        "PUT /v1/agent/service/deregister/web",
        &Value::Null,
    );
    client.until("web is gone", || !server.has("/v1/catalog/services", "web"));
    client.until("the log says what is missing", || {
        client.said().contains("lacks permission 'service:write'")
    });
    assert!(!server.has("/v1/catalog/services", "db") && !server.has("/v1/catalog/nodes", "r7"));
    client.prints(ROOT, "acl set-agent-token agent", &[&node.secret]);
    client.prints(
        ROOT,
        "acl set-agent-token config_file_service_registration",
        &[&db.secret],
    );
    let is_synced =
        || server.has("/v1/catalog/services", "db") && server.has("/v1/catalog/nodes", "r7");
    client.until("node and db are there", is_synced);
    client.kill();
    assert_eq!(
        fs::metadata(site.folder.join("n2/acl-tokens.json"))
            .unwrap()
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    server.must(ROOT, "PUT /v1/catalog/deregister", &json!({"Node": "n2"}));
    client.start();
    client.until("the tokens have outlived the agent", is_synced);
    for path in ["self", "metrics", "services", "checks"] {
        for agent in [&server, &client] {
            secrets::assert_absent(
                path,
                agent
                    .must(ROOT, &format!("GET /v1/agent/{path}"), &Value::Null)
                    .to_string()
                    .as_bytes(),
            );
        }
    }
}

#[test]
fn a_watch_sees_what_its_token_sees() {
    let site = Site::new("acl-watch");
    let (server, reported) = (server(&site, &[]), site.folder.join("told"));
    let token = server
        .token(r#"key "open-key" { policy = "read" } event "open-event" { policy = "read" }"#)
        .secret;
    let rest = format!(
        r#"token = "{token}" args = ["sh", "-c", "cat >> {}"]"#,
        reported.display()
    );
    let client = client(
        &site,
        2,
        &[
            CLOSED,
            &format!(
                r#"-hcl=watches = [{{ type = "keyprefix" prefix = "o" {rest} }}, {{ type = "event" {rest} }}]"#
            ),
        ],
    );
    for path in [
        "kv/other",
        "event/fire/other",
        "kv/open-key",
        "event/fire/open-event",
    ] {
        client.must(ROOT, &format!("PUT /v1/{path}"), &Value::Null);
    }
    let was_told = |name| fs::read_to_string(&reported).is_ok_and(|all| all.contains(name));
    client.until("both handlers have run", || {
        was_told("open-key") && was_told("open-event")
    });
    assert!(!was_told("other"));
}

#[test]
fn listing_keys_and_unknown_words_follow_the_servers_settings() {
    let site = Site::new("acl-settings");
    let server = server(
        &site,
        &["-hcl=acl { enable_key_list_policy = true lenient_rules = true }"],
    );
    let token = server.token(r#"keyz "x" { policy = "read" } key_prefix "" { policy = "read" } key_prefix "a/" { policy = "list" }"#);
    let statuses = ["a/?keys", "b/?keys", "b/?recurse", "b/?stream", "b/c"].map(|rest| {
        server
            .ask(&token.secret, &format!("GET /v1/kv/{rest}"), "")
            .status
    });
    assert_eq!(statuses, [404, 403, 403, 403, 404]);
}

#[test]
fn a_policy_lists_its_datacenters_as_they_were_sent() {
    let site = Site::new("acl-empty");
    let (server, client) = (server(&site, &[]), client(&site, 2, &[CLOSED]));

    for sent in [json!([]), json!(null), json!(["dc1"])] {
        let policy = json!({"Name": "p", "Datacenters": sent});
        let id = string(&client.must(ROOT, "PUT /v1/acl/policy", &policy)["ID"]);

        let listed = client.must(ROOT, "GET /v1/acl/policies", &json!(null));
        let row = listed
            .as_array()
            .unwrap()
            .iter()
            .find(|row| row["ID"] == id);
        assert_eq!(row.unwrap()["Datacenters"], sent);

        server.must(ROOT, &format!("DELETE /v1/acl/policy/{id}"), &json!(null));
    }
}

#[test]
#[ignore = "long tier"]
fn an_instance_that_fails_after_its_token_was_revoked_leaves_the_catalog() {
    let site = Site::new("acl-orphan");
    let (server, client) = (server(&site, &[]), client(&site, 2, &[CLOSED]));
    let web = server.token(r#"service "web" { policy = "write" }"#);
    client.must(
        &web.secret,
        "PUT /v1/agent/service/register",
        &json!({"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}}),
    );
    let squatter = r#"{"ID": "_node_maintenance", "Name": "x", "ServiceID": "web", "TTL": "1h"}"#;
    assert_eq!(
        client
            .ask(&web.secret, "PUT /v1/agent/check/register", squatter)
            .status,
        403
    );
    client.prints(ROOT, "maint -enable", &[]);
    client.until("both came without a token of the agent", || {
        server.has("/v1/health/service/web", "_node_maintenance")
    });
    client.prints(
        ROOT,
        "acl set-agent-token agent",
        &[&server.token(r#"node "n2" { policy = "write" }"#).secret],
    );
    client.until("the log says that this token sees too little", || {
        client.said().contains("use a node identity")
    });
    server.prints(ROOT, "acl token delete -id", &[&web.accessor]);
    client.must(ROOT, "PUT /v1/agent/check/fail/service:web", &Value::Null);
    client.until("web is gone", || !server.has("/v1/catalog/services", "web"));
}

#[test]
#[ignore = "long tier"]
fn without_a_majority_a_client_agent_learns_tokens_from_the_server_that_is_left() {
    let site = Site::new("acl-minority");
    let quick = r#"-hcl=autopilot { server_stabilization_time = "100ms" }"#;
    let (server, join) = (
        server(&site, &[quick]),
        format!("-retry-join={}", site.address(1)),
    );
    let others = [3, 4].map(|host| site.agent(host, &["-server", &join, CLOSED]).started());
    server.until("three servers vote", || {
        text(
            &server
                .ask(ROOT, "GET /v1/operator/raft/configuration", "")
                .body,
        )
        .matches("\"Voter\":true")
        .count()
            == 3
    });
    let (client, token) = (client(&site, 2, &[CLOSED]), server.token(READER));
    drop(others);
    server.until("nobody leads", || server.leader().is_none());
    assert_eq!(status(&client, &token.secret), 200);
}

#[test]
fn a_used_up_rate_is_no_outage_for_the_down_policy() {
    let site = Site::new("acl-rate");
    let server = server(&site, &[]);
    let limited =
        r#"-hcl=acl { down_policy = "allow" } limits { rpc_rate = 0.001 rpc_max_burst = 1 }"#;
    let agent = site
        .agent(
            2,
            &[&format!("-retry-join={}", site.address(1)), CLOSED, limited],
        )
        .started();
    agent.until("it listens", || {
        agent
            .call("GET", "/v1/agent/self", None, super::LONG)
            .is_ok()
    });
    agent.until("its server judges tokens", || {
        status(&agent, "unknown") == 403
    });
    agent.until("the rate is used up", || {
        agent.ask(ROOT, "GET /v1/kv/none", "").status == 429
    });
    assert_eq!(
        [
            status(&agent, "made-up"),
            status(&agent, &server.token(READER).secret)
        ],
        [403, 200]
    );
}
