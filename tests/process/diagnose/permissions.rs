//! Missing permissions are explained, and hidden rows change no explanation.

use crate::process::Site;
use crate::process::acl::{CLOSED, ROOT, client, server};
use serde_json::{Value, json};

#[test]
#[ignore = "long tier"]
fn a_registration_or_dns_token_that_lacks_a_permission_is_named() {
    let site = Site::new("explain-tokens");
    let server = server(&site, &[]);
    let client = client(
        &site,
        2,
        &[CLOSED, r#"-hcl=service { name = "web" id = "web-2" }"#],
    );
    let denied = "The agent on n2 may not write web-2 to the catalog: its ACL token is invalid or lacks the permission service:write on web";
    server.says_to(
        ROOT,
        "explain service web",
        &["CRITICAL: web has 1 instance, none is served.", denied],
    );
    server.says_to(ROOT, "explain node n2", &[denied]);
    server.says_to(ROOT, "doctor", &[denied]);
    client.must(ROOT, "PUT /v1/agent/token/default", &json!({"Token": ROOT}));
    assert!(
        !server
            .says_to(
                ROOT,
                "explain service web",
                &["OK: web has 1 instance, 1 is served."]
            )
            .contains(denied)
    );

    server.says_to(
        ROOT,
        "explain dns web.service.consul",
        &[
            "CRITICAL",
            "its token lacks service:read on web",
            "set-agent-token dns",
        ],
    );
    let of_web = server.token(r#"service "web" { policy = "read" }"#).secret;
    for (token, reason) in [
        (of_web.as_str(), "its token lacks node:read on n2"),
        ("unknown", "SERVFAIL"),
        (ROOT, "resolves to"),
    ] {
        server.must(ROOT, "PUT /v1/agent/token/dns", &json!({"Token": token}));
        server.says_to(ROOT, "explain dns web.service.consul", &[reason]);
        assert_eq!(
            server
                .prints(ROOT, "explain service web", &[])
                .contains(reason),
            token != ROOT
        );
    }
    server.says_to(
        &of_web,
        "explain service web",
        &["has no instance that this token may read", "node:read"],
    );
    server.says_to(
        &of_web,
        "explain service db",
        &["lacks permission 'service:read' on \"db\""],
    );
    let many: String = (0..30)
        .map(|id| format!("services {{ name = \"many\" id = \"m{id}\" }}\n"))
        .collect();
    let _crowded = crate::process::acl::client(&site, 3, &[CLOSED, &format!("-hcl={many}")]);
    server.says_to(
        ROOT,
        "explain service many",
        &["Not checked: ", " more unsynced instances on n3"],
    );
    let of_job = server.token(r#"key "job" { policy = "read" }"#).secret;
    server.says_to(
        &of_job,
        "explain lock job",
        &["lacks key:write on job", "Not checked: job/.lock"],
    );
    server.says(
        "explain dns 1.0.0.127.in-addr.arpa",
        &["UNKNOWN", "may not resolve"],
    );
    assert!(
        !server
            .says("explain leader", &["is the leader", "operator:read"])
            .contains("n1")
    );
    assert_eq!(
        server.ask(ROOT, "PUT /v1/event/query/", "{}").status,
        400,
        "users cannot send the query for vitals"
    );
}

#[test]
fn an_explanation_is_the_same_with_and_without_hidden_rows() {
    let site = Site::new("explain-hiding");
    let server = server(&site, &[]);
    let rules = [
        "service \"web\"",
        "node \"n1\"",
        "node \"n3\"",
        "key_prefix \"lock1\"",
    ]
    .map(|rule| format!("{rule} {{ policy = \"read\" }}\n"));
    let token = server
        .token(&(rules.concat() + "operator = \"read\""))
        .secret;
    let subjects = [
        "service/web",
        "node/n1",
        "node/n3",
        "lock/lock1",
        "dns/web.service.consul",
        "dns/n3.node.consul",
        "cluster",
    ];
    let is_uptime = |finding: &Value| finding["Code"] == "recent-start";
    let explained = || {
        subjects.map(|subject| {
            let mut all = server.must(&token, &format!("GET /v1/explain/{subject}"), &Value::Null);
            // A busy test host may have a slow disk, which also changes the verdict of `cluster`.
            all["Findings"]
                .as_array_mut()
                .expect("a list")
                .retain(|finding| finding["Code"] != "slow-disk" && !is_uptime(finding));
            [
                if subject == "cluster" {
                    "Status"
                } else {
                    "Verdict"
                },
                "Findings",
                "NotAsked",
                "Omitted",
            ]
            .map(|field| all[field].take())
        })
    };
    let before = explained();
    let _client = client(
        &site,
        2,
        &[
            CLOSED,
            r#"-hcl=service { name = "web" }"#,
            r#"-hcl=gossip_lan { probe_interval = "2s" }"#,
        ],
    );
    server.must(
        ROOT,
        "PUT /v1/catalog/register",
        &json!({"Node": "n4", "Address": "127.0.0.9", "Service": {"Service": "web"}}),
    );
    server.must(
        ROOT,
        "PUT /v1/agent/service/register",
        &json!({"Name": "wbe", "Check": {"TTL": "1h"}}),
    );
    server.must(ROOT, "PUT /v1/kv/lock2", &Value::Null);
    server.says_to(
        ROOT,
        "doctor",
        &["Service wbe", "may not write web", "probe_interval"],
    );
    assert_eq!(explained(), before);
}
