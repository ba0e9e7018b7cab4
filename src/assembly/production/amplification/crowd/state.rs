//! The state that the crowds read. Whatever a path can name is called `x`, and some nodes and keys begin with it.

use super::super::states::ID;
use super::cluster::CrowdedCluster;
use serde_json::{Value, json};

/// Just enough for lists to have working memory.
pub(super) const MIN_ROWS: usize = 130;
/// The nodes whose names begin with `x`.
const X_NODES: usize = 6;
const TOKENS: usize = 50;

/// It may read everything. No token of a crowd may write, because the state has a budget of its own.
pub(super) const READER: &str = "bbbbbbbb-2222-3333-4444-555555555555";

/// Each has rules of its own, and sees the nodes that begin with `x`.
pub(super) fn token(number: usize) -> String {
    format!("cccccccc-2222-3333-4444-{:012}", number % TOKENS)
}

fn prefix_rules(resources: &[&str], prefix: &str) -> String {
    let rule = |resource| format!("{resource}_prefix \"{prefix}\" {{ policy = \"read\" }}\n");
    resources.iter().map(rule).collect()
}

async fn create_token(cluster: &CrowdedCluster, name: &str, rules: &str, mut token: Value) {
    let policy = json!({"Name": name, "Rules": rules});
    cluster.must("PUT /v1/acl/policy", &policy).await;

    token["Policies"] = json!([{"Name": name}]);
    cluster.must("PUT /v1/acl/token", &token).await;
}

/// The operations that write a node with its instance and check, and a key.
fn row(name: &str, key: &str, version: usize) -> [Value; 4] {
    let flags = version;
    let version = version.to_string();
    let node = json!({"Node": name, "Address": "127.0.0.9", "Meta": {"version": version}});
    let service = json!({"ID": name, "Service": "x", "Tags": ["x", version]});
    let check = json!({"Node": name, "CheckID": "x", "ServiceID": name, "Status": "passing", "Notes": version});

    [
        json!({"Node": {"Verb": "set", "Node": node}}),
        json!({"Service": {"Verb": "set", "Node": name, "Service": service}}),
        json!({"Check": {"Verb": "set", "Check": check}}),
        json!({"KV": {"Verb": "set", "Key": key, "Flags": flags}}),
    ]
}

pub(super) async fn fill(cluster: &CrowdedCluster, rows: usize) {
    let operations = Vec::from_iter((1..rows).flat_map(|number| {
        let letter = if number < X_NODES { 'x' } else { 'y' };
        row(&format!("{letter}{number}"), &format!("x/{number}"), 0)
    }));
    for batch in operations.chunks(64) {
        cluster.must("PUT /v1/txn", &json!(batch)).await;
    }
    write(cluster, 0).await;

    let query = json!({"Name": "x", "Service": {"Service": "x"}});
    cluster.must("POST /v1/query", &query).await;

    let all = [
        "node", "service", "key", "session", "query", "event", "agent",
    ];
    let rules = prefix_rules(&all, "") + "acl = \"read\"\noperator = \"read\"";
    create_token(
        cluster,
        "x",
        &rules,
        json!({"AccessorID": ID, "SecretID": READER}),
    )
    .await;

    for number in 0..TOKENS {
        let rules = prefix_rules(&["node", "service", "query"], "x")
            + &prefix_rules(&["key"], &format!("x/{number}"))
            + "key \"x\" { policy = \"read\" }";
        let token = json!({"SecretID": token(number)});
        create_token(cluster, &format!("x{number}"), &rules, token).await;
    }
}

/// Changes all that is called `x`, in one entry.
pub(super) async fn write(cluster: &CrowdedCluster, version: usize) {
    let operations = json!(row("x", "x", version));
    cluster.must_beside_crowds("PUT /v1/txn", &operations).await;
}
