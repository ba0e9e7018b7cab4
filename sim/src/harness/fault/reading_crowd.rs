//! Crowds in which each client wants another result of one long list. Client 0 writes the list, and keeps changing it.
//!
//! The reads are recorded, so the reference model judges them like those of a workload. Each function returns after a
//! request has failed.

use crate::harness::real_agent::OWN_TOKEN;
use crate::harness::workload::{Connection, txn};
use hyper::Method;
use serde_json::{Value, json};
use sim_invariants::api::CROWD_SECRET_PREFIX;
use sim_record::HostId;
use sim_world::runtime::KernelWait;
use sim_world::{self as world, now};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
const CHANGE_INTERVAL: Duration = Duration::from_millis(300);
/// Above the numbers of a plan's clients.
const FIRST_CLIENT: u32 = 100_000;

/// A list has two rows in each group: the keys of a folder, or an instance on each of two nodes. That is more than one
/// poll may visit in a run that lowers the threshold for long lists.
const GROUPS: u32 = 40;
/// Only the first groups change, so that a small crowd sees changes too.
const CHANGING_GROUPS: u32 = 8;

/// Runs client `number` of a crowd of tokens. Without ACLs, all see the same keys.
pub(super) async fn with_token(number: u32, agent: HostId) {
    if number == 0 {
        let key = |half, group, value: &str| txn::set(&format!("crowd/tree/{group}/{half}"), value);
        _ = write_list(agent, |_| None, key).await;
        return;
    }

    let watching = watch(number, agent, "/v1/kv/crowd/tree/?recurse");
    if !world::with(|w| w.with_acls) {
        watching.await;
    } else if let Some(secret) = provide_token(number, agent).await {
        OWN_TOKEN.scope(secret, watching).await;
    }
}

/// Runs client `number` of a crowd of filters.
pub(super) async fn with_filter(number: u32, agent: HostId) {
    if number == 0 {
        _ = write_list(agent, |half| Some(set_node(half)), set_instance).await;
        return;
    }

    let list = match number % 3 {
        0 => "catalog/service/crowd-pool?filter=ServiceID",
        1 => "catalog/services?filter=ServiceID",
        _ => "health/service/crowd-pool?filter=Service.ID",
    };
    watch(number, agent, &format!("/v1/{list}==pool{number}")).await;
}

fn set_node(half: u32) -> Value {
    let address = format!("192.0.2.{}", half + 1);
    let node = json!({"Node": format!("crowd-{half}"), "Address": address});
    json!({"Node": {"Verb": "set", "Node": node}})
}

fn set_instance(half: u32, group: u32, tag: &str) -> Value {
    let id = format!("pool{group}");
    let service = json!({"ID": id, "Service": "crowd-pool", "Tags": [tag], "Port": 80});
    json!({"Service": {"Verb": "set", "Node": format!("crowd-{half}"), "Service": service}})
}

/// Writes each half of a list after the row that it needs, if any, and then changes one row at a time.
async fn write_list(
    agent: HostId,
    set_parent: impl Fn(u32) -> Option<Value>,
    set_row: impl Fn(u32, u32, &str) -> Value,
) -> Option<()> {
    let mut connection = Connection::new(agent);
    for half in 0..2 {
        let rows = (0..GROUPS).map(|group| set_row(half, group, "first"));
        let operations = Vec::from_iter(set_parent(half).into_iter().chain(rows));
        transact(&mut connection, operations).await?;
    }

    let mut group = 0;
    loop {
        KernelWait::after(CHANGE_INTERVAL).await;

        group = (group + 1) % CHANGING_GROUPS;
        let change = set_row(0, group, &format!("at{}", now()));
        transact(&mut connection, vec![change]).await?;
    }
}

async fn transact(connection: &mut Connection, mut operations: Vec<Value>) -> Option<()> {
    // By this key the invariants know an entry of the crowd.
    operations.insert(0, txn::set("crowd/writer", ""));
    put(connection, "/v1/txn", operations.into()).await
}

async fn put(connection: &mut Connection, path: &str, body: Value) -> Option<()> {
    let reply = connection.ask(Method::PUT, path, body.to_string().into(), TIMEOUT);
    (reply.await.ok()?.status == 200).then_some(())
}

/// The secret of a token that may read one folder. An earlier crowd may have created it.
async fn provide_token(number: u32, agent: HostId) -> Option<String> {
    let accessor = format!("c0ffee00-0000-4000-8000-{number:012}");
    let secret = format!("{CROWD_SECRET_PREFIX}{number:012}");
    let mut connection = Connection::new(agent);

    let path = format!("/v1/acl/token/{accessor}");
    let known = connection.ask(Method::GET, &path, Default::default(), TIMEOUT);
    if known.await.ok()?.status == 200 {
        return Some(secret);
    }

    // If the policy is missing after this, the token is refused.
    let name = format!("crowd-{number}");
    let folder = format!("crowd/tree/{}/", number % GROUPS);
    // The reference model reads only JSON.
    let rules = json!({"key_prefix": {folder: {"policy": "read"}}}).to_string();
    _ = put(
        &mut connection,
        "/v1/acl/policy",
        json!({"Name": name, "Rules": rules}),
    )
    .await;

    let token = json!({"AccessorID": accessor, "SecretID": secret, "Policies": [{"Name": name}]});
    put(&mut connection, "/v1/acl/token", token).await?;
    Some(secret)
}

async fn watch(number: u32, agent: HostId, list: &str) {
    let mut connection = Connection::new(agent);
    connection.of_client(FIRST_CLIENT + number);

    let mut path = list.to_owned();
    while let Ok(reply) = connection
        .ask(Method::GET, &path, Default::default(), TIMEOUT)
        .await
        && let Some(index) = reply.headers.get("x-consul-index")
        && let Ok(index) = index.to_str()
        && matches!(reply.status, 200 | 404)
    {
        path = format!("{list}&index={index}&wait=2s");
    }
}
