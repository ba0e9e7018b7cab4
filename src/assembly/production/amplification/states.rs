//! Lopsided states. Whatever a path can name is called `x`, or begins with it.

use super::{AgentUnderTest, Site};
use serde_json::{Value, json};

/// The accessor ID of a token.
pub(super) const ID: &str = "aaaaaaaa-2222-3333-4444-555555555555";

fn text(kibibytes: usize) -> String {
    "t".repeat(kibibytes << 10)
}

async fn put(site: &Site, path: &str, body: Value) {
    site.must(AgentUnderTest::Server, &format!("PUT /v1/{path}"), &body)
        .await;
}

/// Writes 128 operations at a time.
async fn transact(site: &Site, operations: impl Iterator<Item = Value>) {
    for batch in Vec::from_iter(operations).chunks(128) {
        put(site, "txn", json!(batch)).await;
    }
}

async fn register(site: &Site, mut fields: Value) {
    fields["Address"] = json!("127.0.0.9");
    put(site, "catalog/register", fields).await;
}

async fn register_locally(site: &Site, service: &Value) {
    for at in AgentUnderTest::BOTH {
        site.must(at, "PUT /v1/agent/service/register", service)
            .await;
    }
}

async fn define_query(site: &Site, name: &str, tags: Vec<String>) {
    let query = json!({"Name": name, "Service": {"Service": "x", "Tags": tags}});
    site.must(AgentUnderTest::Server, "POST /v1/query", &query)
        .await;
}

/// 40 MiB each of keys and of checks.
pub(super) async fn huge_rows(site: &Site) {
    define_query(site, "x", Vec::new()).await;
    put(site, "acl/token", json!({"AccessorID": ID})).await;

    for number in 0..80 {
        put(site, &format!("kv/x/{number}"), json!(text(500))).await;
        put(site, "kv/x", json!(text(500) + &number.to_string())).await;

        let id = format!("x{number}");
        let check =
            json!({"CheckID": id, "ServiceID": id, "Status": "passing", "Notes": text(480)});
        register(
            site,
            json!({"Node": "x", "Service": {"ID": id, "Service": "x"}, "Check": check}),
        )
        .await;
    }
    for number in 0..400 {
        define_query(site, &format!("x{number}"), vec![text(60)]).await;
        put(
            site,
            "acl/policy",
            json!({"Name": format!("x{number}"), "Rules": format!("# {}", text(60))}),
        )
        .await;
    }
}

/// Rows whose JSON is many times their size.
pub(super) async fn tiny_rows(site: &Site) {
    define_query(site, "x", Vec::new()).await;
    put(site, "acl/token", json!({"AccessorID": ID})).await;
    register(site, json!({"Node": "x"})).await;

    let key = |number| json!({"KV": {"Verb": "set", "Key": format!("x/{number}")}});
    transact(site, (0..100_000).map(key)).await;

    let instance = |number| {
        let service = json!({"ID": format!("x{number}"), "Service": "x"});
        json!({"Service": {"Verb": "set", "Node": "x", "Service": service}})
    };
    transact(site, (0..10_000).map(instance)).await;

    // Each belongs to every instance.
    let check = |number| {
        let check = json!({"Node": "x", "CheckID": format!("c{number}"), "Status": "passing"});
        json!({"Check": {"Verb": "set", "Check": check}})
    };
    transact(site, (0..200).map(check)).await;
}

/// A few large fields, which hundreds of rows repeat.
pub(super) async fn repeated_fields(site: &Site) {
    define_query(site, "x", Vec::new()).await;
    put(site, "kv/x", json!(text(500))).await;

    // Every instance repeats its node, and the node's checks.
    let check = json!({"CheckID": "own", "Status": "passing", "Notes": text(200)});
    register(
        site,
        json!({"Node": "x", "TaggedAddresses": {"x": text(200)}, "Check": check}),
    )
    .await;
    let instance = |number| {
        let service = json!({"ID": format!("x{number}"), "Service": "x"});
        json!({"Service": {"Verb": "set", "Node": "x", "Service": service}})
    };
    transact(site, (0..800).map(instance)).await;

    // Every check repeats the tags of its service.
    let service = json!({"ID": "x", "Service": "x", "Tags": [text(200)]});
    let check =
        |number| json!({"CheckID": format!("c{number}"), "ServiceID": "x", "Status": "passing"});
    let checks = Vec::from_iter((0..800).map(check));
    register(
        site,
        json!({"Node": "x", "SkipNodeUpdate": true, "Service": service, "Checks": checks}),
    )
    .await;
    let checks = vec![json!({"TTL": "1h"}); 150];
    register_locally(
        site,
        &json!({"Name": "x", "Tags": [text(200)], "Checks": checks}),
    )
    .await;

    // Every token repeats the names of its policies, and an expanded one their rules.
    let mut policies = Vec::new();
    for number in 0..400 {
        let name = format!("x{number:0>120}");
        put(
            site,
            "acl/policy",
            json!({"Name": name, "Rules": format!("# {}", text(60))}),
        )
        .await;
        policies.push(json!({"Name": name}));
    }
    put(
        site,
        "acl/token",
        json!({"AccessorID": ID, "Policies": policies}),
    )
    .await;
    for _ in 0..400 {
        put(site, "acl/token", json!({"Policies": policies})).await;
    }
}
