//! `limits.request_limits`.

use super::{Agent, PROMETHEUS, Site, configure, configured, serving, text, value_of};

fn limits(settings: &str) -> String {
    format!("{PROMETHEUS} limits {{ request_limits {{ {settings} }} }}")
}

const NOTHING: &str = r#"mode = "enforcing" read_rate = 0 write_rate = 0"#;

/// The agent `n2`, not started yet.
fn joining(site: &Site, server: &Agent, hcl: &str) -> Agent {
    configured(
        site,
        2,
        &format!("retry_join = [{:?}] {hcl}", server.address),
    )
}

fn status(agent: &Agent, method: &str, path: &str) -> u16 {
    agent.answer_to(method, path, "").status
}

fn assert_limited(agent: &Agent, method: &str, status: u16) {
    let refused = agent.answer_to(method, "/v1/kv/a", "");

    assert_eq!(refused.status, status, "{method} at {}", agent.address);
    assert_eq!(refused.header("Retry-After"), Some("1"));
    assert_eq!(refused.header("X-Muster-Error"), Some("rate-limited"));
    assert_eq!(refused.header("X-Muster-Outcome"), Some("no-effect"));
    assert!(text(&refused.body).starts_with("rate limit exceeded"));
}

fn exceeded(server: &Agent, kind: &str, mode: &str) -> Option<f64> {
    let series =
        format!(r#"consul_rpc_rate_limit_exceeded{{limit_type="global/{kind}",mode="{mode}"}}"#);
    value_of(&server.scrape(), &series)
}

/// Registers a check at `agent`, and waits until the catalog has it.
fn sync_a_check(agent: &Agent, server: &Agent) {
    agent.answer_to(
        "PUT",
        "/v1/agent/check/register",
        r#"{"Name":"disk","TTL":"1h"}"#,
    );

    server.wait_until("the catalog has the check", || {
        text(&server.answer_to("GET", "/v1/internal/ui/node/n2", "").body).contains("disk")
    });
}

#[test]
fn a_server_keeps_to_the_mode_and_the_rates_of_a_reload() {
    let site = Site::new("request-limits");
    let server = serving(&site, PROMETHEUS);
    let accepted = |method| {
        (0..5)
            .filter(|_| status(&server, method, "/v1/kv/a") == 200)
            .count()
    };

    // A burst of one request, and the next after 1,000 s.
    let slow = limits(r#"mode = "enforcing" write_rate = 0.001"#);
    assert!(
        server
            .reload_with(&site, &slow)
            .contains("Changed: limits.request_limits.mode")
    );
    assert_eq!([accepted("PUT"), accepted("GET")], [1, 5]);
    assert_eq!(exceeded(&server, "write", "enforcing"), Some(4.0));

    server.reload_with(&site, &slow);
    assert_eq!(accepted("PUT"), 0, "the same limits give no new burst");

    server.reload_with(&site, &limits(r#"mode = "permissive" read_rate = 0"#));
    assert_eq!([accepted("PUT"), accepted("GET")], [5, 5]);
    assert_eq!(exceeded(&server, "read", "permissive"), Some(5.0));
    assert!(server.said().contains("limits.request_limits.read_rate"));

    server.reload_with(&site, &limits(r#"mode = "disabled" read_rate = 0"#));
    assert_eq!(accepted("GET"), 5);
    assert_eq!(exceeded(&server, "read", "permissive"), Some(5.0));
}

#[test]
fn clients_are_refused_through_any_agent_and_the_clusters_own_work_goes_on() {
    let site = Site::new("request-limits-client");
    let server = serving(&site, "");
    server.wait_until("the catalog has the session's node", || {
        let nodes = server.answer_to("GET", "/v1/catalog/nodes", "");
        text(&nodes.body).contains(r#""n1""#)
    });
    let created = server.answer_to(
        "PUT",
        "/v1/session/create",
        r#"{"TTL":"1h","NodeChecks":[]}"#,
    );
    let session: serde_json::Value = serde_json::from_slice(&created.body).expect("a session");
    let renewal = format!(
        "/v1/session/renew/{}",
        session["ID"].as_str().expect("an ID")
    );

    server.reload_with(&site, &limits(NOTHING));
    let client = joining(&site, &server, "").started();
    client.wait_until("it knows the leader", || client.leader().is_some());

    for agent in [&server, &client] {
        assert_limited(agent, "GET", 429);
        assert_limited(agent, "PUT", 503);

        assert_eq!(status(agent, "PUT", &renewal), 200);
        assert_eq!(status(agent, "GET", "/v1/operator/raft/configuration"), 200);
        assert_eq!(
            status(agent, "GET", "/v1/operator/autopilot/configuration"),
            200
        );
    }
    sync_a_check(&client, &server);
}

#[test]
fn a_write_through_a_follower_meets_its_limit_and_then_the_leaders() {
    let site = Site::new("request-limits-follower");
    let leader = serving(&site, "");
    let settings = "server = true read_replica = true";
    let follower = joining(&site, &leader, settings).started();
    follower.wait_until("it passes writes on", || follower.put("a", "1"));

    leader.reload_with(&site, &limits(NOTHING));
    assert_limited(&follower, "PUT", 503);

    configure(&site, 2, &format!("{settings} {}", limits(NOTHING)));
    assert_eq!(status(&follower, "PUT", "/v1/agent/reload"), 200);
    assert_limited(&follower, "PUT", 429);
}
