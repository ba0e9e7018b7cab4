//! A check's history and gauge, and which tokens see them.

use super::{CLOSED, ROOT, Site, client, server, text};
use serde_json::{Value, json};

#[test]
fn a_client_agent_tells_the_last_ten_changes_of_a_check() {
    let site = Site::new("check-history");
    let (server, client) = (server(&site, &[]), client(&site, 2, &[CLOSED]));
    // Tokens need the same format level as histories, so it is active from here on.
    let of_nodes = server.token(r#"node_prefix "" { policy = "read" }"#).secret;
    let report = |service: &str, status: &str, output: &str| {
        let checks = json!([{"Name": "c", "ServiceID": service, "Status": status, "Output": output}, {"Name": "of-node"}]);
        let body = json!({"Node": "x", "Address": site.address(9), "Service": {"Service": service}, "Checks": checks});
        server.must(ROOT, "PUT /v1/catalog/register", &body);
    };
    (0..12).for_each(|n| report("web", ["passing", "critical"][n % 2], &n.to_string()));
    report("web", "warning", &"€".repeat(100));
    report("web", "warning", "only the output changed");
    let history = |service: &str| {
        client.must(
            ROOT,
            &format!("GET /v1/health/history/{service}"),
            &Value::Null,
        )
    };
    let outputs = |check: &Value| {
        check["Changes"]
            .as_array()
            .unwrap()
            .iter()
            .map(|one| one["Output"].as_str().unwrap())
            .collect::<Vec<_>>()
            .join(" ")
    };
    let web = history("web");
    assert_eq!(outputs(&web[0]), "€".repeat(85) + " 11 10 9 8 7 6 5 4 3");
    assert_eq!(
        (&web[0]["Since"], &web[1]["CheckID"]),
        (&web[0]["Changes"][0]["Time"], &json!("of-node"))
    );
    assert!(
        client
            .prints(ROOT, "services history web", &[])
            .contains("Z  critical  11\n")
    );
    assert_eq!(
        client.must(&of_nodes, "GET /v1/health/history/web", &Value::Null),
        json!([])
    );
    report("db", "warning", "moved");
    assert_eq!(outputs(&history("db")[0]), "moved");
}

#[test]
fn a_check_has_a_gauge_for_those_who_may_see_it() {
    let site = Site::new("check-gauge");
    let server = server(
        &site,
        &[r#"-hcl=telemetry { prometheus_retention_time = "1m" }"#],
    );
    server.must(
        ROOT,
        "PUT /v1/agent/service/register",
        &json!({"Name": "web", "ID": "w1", "Check": {"CheckID": "c", "TTL": "1h"}}),
    );
    let metrics = |token: &str| {
        text(
            &server
                .ask(token, "GET /v1/agent/metrics?format=prometheus", "")
                .body,
        )
    };
    assert!(
        metrics(ROOT)
            .contains(r#"consul_agent_check_status{check="c",service="web",service_id="w1"} 2"#)
    );
    let limited = metrics(
        &server
            .token(r#"agent_prefix "" { policy = "read" }"#)
            .secret,
    );
    assert!(limited.contains("consul_http_connections") && !limited.contains("check_status"));
}
