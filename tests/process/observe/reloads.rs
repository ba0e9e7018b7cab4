//! A reload is atomic, and reports what it applied.

use super::{Agent, PROMETHEUS, Site, configure, configured, serving, text, value_of};
use rustix::process::Signal;
use serde_json::json;
use std::fs;
use std::io::Read;
use std::net::TcpStream;
use std::time::Duration;

const CHANGED: &str = r#"
    node_meta { rack = "r2" }
    http_config { response_headers { X-Team = "blue" } }
    telemetry { prometheus_retention_time = "1m" prefix_filter = ["-consul.serf"] }
    raft_snapshot_interval = "50ms" raft_snapshot_threshold = 1
    enable_debug = true retry_max = 3 ui_dir = "a""#;

#[test]
fn what_changed_takes_effect_and_is_told_once_but_what_waits_each_time() {
    let site = Site::new("reload-report");
    let agent = serving(
        &site,
        &format!(r#"node_meta {{ rack = "r1" }} raft_snapshot_interval = "24h" {PROMETHEUS}"#),
    );
    let changed = "enable_debug, http_config.response_headers, node_meta, raft_snapshot_interval, raft_snapshot_threshold, telemetry.prefix_filter";
    let want = format!(
        "Configuration reload triggered\nChanged: {changed}\nWaits for a restart: retry_max\nHas no effect: ui_dir\n"
    );
    assert_eq!(agent.reload_with(&site, CHANGED), want);
    assert!(
        agent.said().contains(&format!("changed={changed:?}")),
        "{}",
        agent.said()
    );

    let itself = agent.json("/v1/agent/self").expect("it serves");
    assert_eq!(
        (
            &itself["Meta"]["rack"],
            &itself["DebugConfig"]["EnableDebug"]
        ),
        (&json!("r2"), &json!(true))
    );
    agent.wait_until("the catalog has the rack", || {
        agent
            .json("/v1/catalog/node/n1")
            .is_some_and(|n1| n1["Node"]["Meta"]["rack"] == "r2")
    });
    agent.wait_until("a snapshot is made", || {
        value_of(&agent.scrape(), "consul_raft_snapshot_persist_count") > Some(0.0)
    });
    assert!(!agent.scrape().contains("consul_serf_"));

    let again = agent.answer_to("PUT", "/v1/agent/reload", "");
    assert_eq!(
        (
            again.status,
            text(&again.body).as_str(),
            again.header("X-Team")
        ),
        (200, "", Some("blue"))
    );
    assert_eq!(
        (
            again.header("X-Muster-Reload-Changed"),
            again.header("X-Muster-Reload-Needs-Restart")
        ),
        (None, Some("retry_max"))
    );
}

#[test]
fn one_mistake_keeps_everything_else_from_being_taken_over() {
    let site = Site::new("reload-refused");
    let agent = serving(&site, PROMETHEUS);
    let good = r#"node_meta { rack = "r2" } service { name = "web" } log_level = "debug""#;
    for (mistake, reason) in [
        (
            r#"http_config { response_headers { "a b" = "c" } }"#,
            "has a name that HTTP does not allow",
        ),
        (
            r#"http_config { response_headers { X-Team = "blue" } } check { name = "c" service_id = "x" ttl = "1s" }"#,
            "does not exist",
        ),
    ] {
        let printed = agent.reload_with(&site, &format!("{good} {mistake}"));
        assert!(
            printed.starts_with("Error reloading")
                && printed.contains(reason)
                && agent.said().contains(reason),
            "{printed}"
        );
        let services = agent.answer_to("GET", "/v1/agent/services", "");
        assert_eq!(
            (text(&services.body).as_str(), services.header("X-Team")),
            ("{}", None)
        );
        assert!(agent.json("/v1/agent/self").expect("it serves")["Meta"]["rack"].is_null());
        assert_eq!(
            agent.json("/v1/agent/log-level"),
            Some(json!({"Level": "info"}))
        );
    }
    assert_eq!(
        value_of(&agent.scrape(), "consul_agent_reloads_failed"),
        Some(2.0)
    );
}

#[test]
fn new_connections_meet_the_limits_of_a_sighup() {
    let site = Site::new("reload-limits");
    let agent = serving(&site, r#"limits { rpc_handshake_timeout = "1h" }"#);
    let limits = r#"limits { http_max_conns_per_client = 1 rpc_max_conns_per_client = 1 rpc_handshake_timeout = "1h" }"#;
    configure(&site, 1, &format!("{} {limits}", super::ALONE));
    agent.signal(Signal::HUP);
    agent.wait_until("it is taken over", || {
        agent
            .said()
            .contains("limits.http_max_conns_per_client, limits.rpc_max_conns_per_client")
    });
    for port in [8500, 8300] {
        // Retry: a connection from before the reload may still be counted, and then free its slot.
        agent.wait_until("the second connection is turned away", || {
            let mut both = [(); 2]
                .map(|()| TcpStream::connect((agent.address.as_str(), port)).expect("it listens"));
            both[1]
                .set_read_timeout(Some(Duration::from_secs(2)))
                .expect("a timeout");
            let mut reported = Vec::new();
            both[1].read_to_end(&mut reported).is_ok()
                && text(&reported).contains("oo many connections")
        });
    }
}

#[test]
fn certificates_count_as_changed_when_their_files_are() {
    let site = Site::new("reload-certificates");
    let (given, file) = (
        format!("{}/tests/tls/agents", env!("CARGO_MANIFEST_DIR")),
        site.folder.join("ca.pem"),
    );
    fs::copy(format!("{given}/authority.pem"), &file).expect("copied");
    let hcl = format!("ca_file = {file:?}");
    let agent = serving(&site, &hcl);
    assert_eq!(
        agent.reload_with(&site, &hcl),
        "Configuration reload triggered\n"
    );
    fs::copy(format!("{given}/next_authority.pem"), &file).expect("copied");
    assert_eq!(
        agent.reload_with(&site, &hcl),
        "Configuration reload triggered\nChanged: certificates\n"
    );
}

#[test]
fn a_client_agent_keeps_to_the_rate_of_a_reload_and_still_reports_its_checks() {
    let site = Site::new("reload-rate");
    // One request in 1,000 s: the bucket does not refill while the test runs. Servers are not limited.
    let limits = "limits { rpc_rate = 0.001 rpc_max_burst = 5 }";
    let server = serving(&site, limits);
    let joins = format!("retry_join = [{:?}] {PROMETHEUS}", server.address);
    let client = configured(&site, 2, &joins).started();
    client.wait_until("it passes writes on", || client.put("a", "1"));
    let reload = |hcl: &str| {
        configure(&site, 2, &format!("{joins} {hcl}"));
        client
            .answer_to("PUT", "/v1/agent/reload", "")
            .header("X-Muster-Reload-Changed")
            .map(str::to_owned)
    };
    let answered = |agent: &Agent| {
        (0..20)
            .filter(|_| agent.answer_to("GET", "/v1/kv/a", "").status == 200)
            .count()
    };
    assert_eq!((answered(&client), answered(&server)), (20, 20));

    assert!(reload(limits).is_some_and(|changed| changed.contains("limits.rpc_rate")));
    assert_eq!(answered(&client), 5);
    assert_eq!(
        reload(limits),
        None,
        "a reload that changes nothing gives no new burst"
    );
    for (method, path) in [
        ("GET", "/v1/kv/a"),
        ("PUT", "/v1/kv/a"),
        ("GET", "/v1/kv/a?dc=dc2"),
    ] {
        let refused = client.answer_to(method, path, "");
        assert_eq!(
            (refused.status, text(&refused.body).as_str()),
            (
                429,
                "the agent's rate limit exceeded: try again later, or raise its limits.rpc_rate"
            ),
            "{method} {path}"
        );
    }
    assert_eq!(
        value_of(&client.scrape(), "consul_client_rpc_exceeded"),
        Some(18.0)
    );
    assert!(text(&client.command(&["kv", "get"], &["a"]).stderr).contains("limits.rpc_rate"));
    client.wait_until("the log names the key", || {
        client.said().contains("raise limits.rpc_rate")
    });
    client.answer_to(
        "PUT",
        "/v1/agent/check/register",
        r#"{"Name":"disk","TTL":"1h"}"#,
    );
    server.wait_until("the catalog has the check", || {
        text(&server.answer_to("GET", "/v1/health/node/n2", "").body).contains("disk")
    });

    reload("");
    assert_eq!(
        (
            answered(&client),
            text(&client.answer_to("GET", "/v1/kv/a?raw", "").body).as_str()
        ),
        (20, "1")
    );
}
