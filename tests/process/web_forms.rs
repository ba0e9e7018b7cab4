//! The web UI's forms keep what they do not show. `tests/ui/` uses them in a browser.

use super::{Agent, LONG, Site, text};
use crate::http::{self, Request};
use serde_json::{Value, json};

fn serving(site: &Site) -> Agent {
    let agent = site
        .agent(
            1,
            &[
                "-server",
                "-bootstrap-expect=1",
                "-ui",
                r#"-hcl=http_config { block_endpoints = ["/v1/session/info"] }"#,
            ],
        )
        .started();
    agent.until("it lists itself", || {
        agent.leader().is_some() && page(&agent, "nodes").contains("nodes/n1")
    });
    agent
}

fn page(agent: &Agent, path: &str) -> String {
    text(&agent.ask("", &format!("GET /ui/dc1/{path}"), "").body)
}

/// Submits the form of `html` with its hidden fields and `typed`, and returns the next page.
fn submit(agent: &Agent, path: &str, html: &str, typed: &str) -> String {
    let hidden = html
        .split("<input type=\"hidden\" name=\"")
        .skip(1)
        .filter_map(|input| input.split("\">").next());
    let body: String = hidden
        .map(|input| input.replace("\" value=\"", "=") + "&")
        .chain([typed.to_owned()])
        .collect();
    let (headers, path) = (
        vec![("Origin".to_owned(), format!("http://{}", agent.http))],
        format!("/ui/dc1/{path}"),
    );
    let request = Request {
        method: "POST".to_owned(),
        headers,
        body: Some(body.into()),
        ..Request::get(&path, LONG)
    };
    text(&http::call(&agent.http, &request).expect("an answer").body)
}

#[test]
fn a_keys_flags_and_ttl_survive_a_conflict_and_a_rollback_never_ends_a_lock() {
    let site = Site::new("ui-keys");
    let agent = serving(&site);
    let entry = || agent.must("", "GET /v1/kv/k", &Value::Null)[0].take();
    submit(
        &agent,
        "kv/create",
        &page(&agent, "kv/create"),
        "name=k&format=Text&value=new",
    );
    assert_eq!(agent.value("k").as_deref(), Some("new"));
    assert!(agent.put("k?flags=42&ttl=1h", "one"));
    let (edit, typed) = (
        "kv/k/edit?do=edit",
        format!("format=Text&value={}OLD", "x".repeat(9_000)),
    );
    let editor = page(&agent, edit);
    agent.must("", "DELETE /v1/kv/k", &Value::Null);
    submit(&agent, edit, &submit(&agent, edit, &editor, &typed), &typed);
    let saved = entry();
    assert_eq!(saved["Flags"], 42);
    assert!(page(&agent, "kv/k/edit?do=lock").contains("it will no longer expire"));

    let session = agent.must(
        "",
        "PUT /v1/session/create",
        &json!({"Name": "blocked-name"}),
    )["ID"]
        .take();
    assert!(agent.put(
        &format!("k?acquire={}", session.as_str().expect("an ID")),
        &("x".repeat(9_000) + "NEW")
    ));
    assert!(!page(&agent, "locks").contains("blocked-name"));
    let rollback = format!("kv/k/edit?do=rollback&to={}", saved["ModifyIndex"]);
    let question = page(&agent, &rollback);
    assert!(
        question.contains("NEW</del>") && question.contains("OLD</ins>"),
        "{question}"
    );
    submit(&agent, &rollback, &question, "");
    assert_eq!(
        ["Value", "Session"].map(|field| entry()[field].take()),
        [saved["Value"].clone(), session]
    );
    assert!(!page(&agent, "kv/k/edit?do=lock").contains("Its TTL"));
}
