//! `limits.state_max_bytes` against a client that leaks keys.

use super::{Agent, LONG, Site, eventually, text};
use serde_json::json;

const BUDGET: usize = 1 << 20;
const VALUE_BYTES: usize = 50_000;

fn put(agent: &Agent, key: &str, bytes: usize) -> Result<(), String> {
    let answer = agent.ask("", &format!("PUT /v1/kv/{key}"), &"x".repeat(bytes));
    match answer.status {
        200 => Ok(()),
        _ => Err(text(&answer.body)),
    }
}

#[test]
fn a_leak_is_stopped_named_and_cleaned_up_while_services_go_on() {
    let site = Site::new("state-budget");
    let limit = format!("-hcl=limits {{ state_max_bytes = {BUDGET} }}");
    let server = site
        .agent(1, &["-server", "-bootstrap-expect=1", &limit])
        .started();
    let join = format!("-retry-join={}", server.address);
    let client = site.agent(2, &[&join]).started();
    eventually(
        "it takes writes",
        LONG,
        || client.put("a", "1"),
        || client.said(),
    );

    let leak = |number| put(&client, &format!("app/cache/{number}"), VALUE_BYTES);
    let accepted = (0..100).take_while(|number| leak(*number).is_ok()).count();
    assert_eq!(accepted, BUDGET / VALUE_BYTES);
    assert!(leak(99).unwrap_err().contains("limits.state_max_bytes"));

    // It does not grow the state.
    leak(0).unwrap();
    let web = json!({"Node": "outside", "Address": "192.0.2.1", "Service": {"Service": "web"}});
    client.change("/v1/catalog/register", &web.to_string());

    client.says("doctor", &["critical", "% of its memory budget", "exit 2"]);
    client.says(
        "operator usage state",
        &[
            "% of its budget of 1.00 MiB.",
            "The budget is set by limits.state_max_bytes.",
            "KVS",
            "app/cache/",
            "exit 0",
        ],
    );

    let deleted = client.ask("", "DELETE /v1/kv/app/?recurse", "");
    assert_eq!(deleted.status, 200);
    eventually(
        "there is room again",
        LONG,
        || leak(99).is_ok(),
        || server.said(),
    );
}

#[test]
fn a_new_cluster_enforces_a_budget_by_its_memory() {
    let site = Site::new("default-budget");
    let server = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();

    let is_enforced = || {
        let usage = server.json("/v1/operator/usage/state").unwrap_or_default();
        usage["Budget"]["IsEnforced"] == true && usage["Budget"]["MaxBytes"].as_u64() > Some(0)
    };
    eventually("it has a budget", LONG, is_enforced, || server.said());
}
