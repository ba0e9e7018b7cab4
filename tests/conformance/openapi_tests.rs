//! Tests that the OpenAPI document is typed, and that validation against it can fail.

use super::corpus::{AgentSpec, Case};
use super::http::{Answer, Request};
use super::openapi::OpenApi;
use super::patience::Patience;
use super::pool::Pool;
use super::selftest::{Test, ensure, fails_with};
use libtest_mimic::{Failed, Trial};
use serde_json::{Map, Value, json};
use std::time::Duration;

/// The tests, named below `openapi/`.
pub fn trials() -> Vec<Trial> {
    let tests: [(&str, Test); 4] = [
        ("every-json-response-is-typed", every_response_is_typed),
        ("loose-schemas-are-faults", loose_schemas_are_faults),
        ("wrong-bodies-are-violations", wrong_bodies_are_violations),
        ("a-violation-fails-its-case", a_violation_fails_its_case),
    ];
    tests
        .into_iter()
        .map(|(name, test)| Trial::test(format!("openapi/{name}"), test))
        .collect()
}

/// A document in which `GET path` is the only operation.
fn describing(path: &str, schema: &Value) -> OpenApi {
    let response = json!({"content": {"application/json": {"schema": schema}}});
    OpenApi(json!({"paths": {path: {"get": {"responses": {"200": response}}}}}))
}

fn ensure_reported(found: &[String], wanted: &str) -> Result<(), Failed> {
    ensure(found.iter().any(|text| text.contains(wanted)), || {
        format!("expected {wanted:?} in {found:?}")
    })
}

fn every_response_is_typed() -> Result<(), Failed> {
    let faults = OpenApi::read().faults();
    ensure(faults.is_empty(), || faults.join("\n"))
}

fn loose_schemas_are_faults() -> Result<(), Failed> {
    let with_field = |field: Value| json!({"type": "object", "properties": {"A": field}});
    let table = [
        (json!({}), "200: untyped"),
        (json!({"type": "object"}), "200: untyped"),
        (
            json!({"type": "object", "additionalProperties": true}),
            "200: untyped",
        ),
        (
            json!({"type": "array", "items": {"type": "object"}}),
            "200: untyped",
        ),
        (with_field(json!({"type": "object"})), "200.A: untyped"),
        (with_field(json!({"type": "text"})), "unknown keyword type"),
        (
            with_field(json!({"type": "string", "pattern": "a"})),
            "unknown keyword pattern",
        ),
        (
            with_field(json!({"type": "string", "format": "uri"})),
            "unknown keyword format",
        ),
    ];

    for (schema, wanted) in table {
        ensure_reported(&describing("/a", &schema).faults(), wanted)?;
    }
    Ok(())
}

fn wrong_bodies_are_violations() -> Result<(), Failed> {
    let openapi = OpenApi::read();
    let violations = |path: &str, body: &Value| {
        let answer = Answer {
            status: 200,
            headers: vec![("Content-Type".to_owned(), "application/json".to_owned())],
            body: body.to_string().into_bytes(),
            took: Duration::ZERO,
        };
        openapi.violations(&Request::get(path, Duration::ZERO), &answer)
    };

    let entry = json!({
        "Key": "a/b", "Value": null, "Flags": 0, "LockIndex": 0, "CreateIndex": 1, "ModifyIndex": 1,
    });
    let found = violations("/v1/kv/a/b?stale", &json!([entry]));
    ensure(found.is_empty(), || found.join("\n"))?;

    let entry_with = |name: &str, value: Value| {
        let mut changed = entry.clone();
        changed[name] = value;
        json!([changed])
    };
    let key = "/v1/kv/a/b";
    let table = [
        (key, entry_with("Key", json!(1)), "Key: expected type"),
        (key, entry_with("Key", Value::Null), "Key: expected type"),
        (
            key,
            entry_with("Flags", json!(-1)),
            "Flags: expected format",
        ),
        (
            key,
            entry_with("Colour", json!("red")),
            "Colour: not listed",
        ),
        (key, json!([{"Key": "a/b"}]), "Flags: missing"),
        ("/v1/agent/tags", json!({"zone": 1}), "zone: expected type"),
        (
            "/v1/agent/log-level",
            json!({"Level": "loud"}),
            "expected enum",
        ),
        ("/v1/config/mesh", json!([{}]), "expected maxItems"),
        ("/v1/query/a/explain", json!({}), "Query: missing"),
        ("/v1/unheard-of", json!({}), "no JSON response is described"),
    ];

    for (path, body, wanted) in table {
        ensure_reported(&violations(path, &body), wanted)?;
    }
    Ok(())
}

fn a_violation_fails_its_case() -> Result<(), Failed> {
    let openapi = describing("/v1/status/leader", &json!({"type": "boolean"}));
    let pool = Pool::new(env!("CARGO_BIN_EXE_muster").into(), Some(openapi));
    let case = Case {
        name: "openapi/case".to_owned(),
        why: String::new(),
        agent: AgentSpec(Map::new()),
        steps: vec![json!({"path": "/v1/status/leader", "expect": {"status": 200}})],
        cleanup: Vec::new(),
    };

    fails_with(
        pool.play(&case, Patience::Full),
        &["GET /v1/status/leader: json: expected type \"boolean\""],
    )
}
