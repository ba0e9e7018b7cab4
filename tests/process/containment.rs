//! One large request must not take a cluster down. `src/assembly/production/amplification/` measures memory.

use super::cluster::Cluster;
use super::large_lists::fill;
use super::older_releases::older_binary;
use super::{Agent, LONG, Site, text};
use serde_json::{Value, json};
use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

const LARGE_LIMIT: &str = "-hcl=limits { txn_max_req_len = 33554432 }";

fn server_and_client(site: &Site) -> (Agent, Agent) {
    let server = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    let join = format!("-retry-join={}", server.address);
    let impatient = r#"-hcl=performance { rpc_hold_timeout = "1s" }"#;

    let client = site.agent(2, &[&join, impatient]).started();
    client.until("it writes", || client.put("ready", "yes"));
    (server, client)
}

fn raft_stat(agent: &Agent, name: &str) -> Value {
    agent.must("", "GET /v1/agent/self", &Value::Null)["Stats"]["raft"][name].take()
}

/// It becomes an entry of 10 MB.
fn large_transaction() -> Value {
    let value = "eHh4".repeat(140_000);
    let set =
        |number| json!({"KV": {"Verb": "set", "Key": format!("big/{number}"), "Value": value}});
    Value::from_iter((0..24).map(set))
}

fn await_large_transaction(server: &Agent) {
    server.until("it has the last key", || {
        let last = server.get("/v1/kv/big/23?stale&raw");
        last.is_some_and(|answer| answer.body.len() == 420_000)
    });
}

fn expect_too_large(agent: &Agent, advice: &str) {
    let refused = agent.ask("", "PUT /v1/txn", &large_transaction().to_string());
    let message = text(&refused.body);

    assert_eq!(refused.status, 413, "{message}");
    assert_eq!(refused.header("X-Muster-Error"), Some("too-large"));
    assert!(message.contains(advice), "{message}");
}

#[test]
#[ignore = "long tier"]
fn an_entry_that_is_larger_than_a_frame_reaches_every_server() {
    let cluster = Cluster::formed_by("large-entry", |agent| {
        agent.flags.push(LARGE_LIMIT.to_owned())
    });
    let follower = &cluster.servers[(cluster.leader() + 1) % 3];
    follower.await_level(8);
    let first_term = raft_stat(follower, "term");

    follower.must("", "PUT /v1/txn", &large_transaction());
    cluster.servers.iter().for_each(await_large_transaction);
    assert_eq!(raft_stat(follower, "term"), first_term);

    expect_too_large(&cluster.client, "");
}

#[test]
#[ignore = "long tier"]
fn a_large_entry_in_the_log_of_a_release_is_replicated_and_a_new_one_waits_for_the_upgrade() {
    let Some(old) = older_binary() else { return };
    let site = Site::new("old-large-entry");
    let mut first = site.agent(1, &["-server", "-bootstrap-expect=1", LARGE_LIMIT]);
    let this_release = std::mem::replace(&mut first.program, old);
    first.start();
    first.until("it writes", || first.put("ready", "yes"));
    first.must("", "PUT /v1/txn", &large_transaction());

    first.kill();
    first.program = this_release;
    first.start();
    let join = format!("-retry-join={}", first.address);
    let second = site.agent(2, &["-server", &join, LARGE_LIMIT]).started();

    await_large_transaction(&second);
    assert_eq!(raft_stat(&second, "last_snapshot_index"), "0");
    assert_eq!(first.upgrade_status()["Finalized"], false);
    expect_too_large(&first, "operator upgrade finalize");

    first.says("operator upgrade finalize", &["Finalized:         true"]);
    second.must("", "PUT /v1/txn", &large_transaction());
}

#[test]
#[ignore = "long tier"]
fn checks_that_together_exceed_a_frame_are_synced() {
    let site = Site::new("large-checks");
    let (server, client) = server_and_client(&site);
    let notes = "n".repeat(450_000);

    client.must(
        "",
        "PUT /v1/agent/service/register",
        &json!({"Name": "web", "Port": 1}),
    );
    for number in 0..20 {
        let check =
            json!({"Name": format!("c{number}"), "ServiceID": "web", "TTL": "1h", "Notes": notes});
        client.must("", "PUT /v1/agent/check/register", &check);
    }

    // A service is synced with its checks.
    client.must(
        "",
        "PUT /v1/agent/service/register",
        &json!({"Name": "web", "Port": 2}),
    );
    server.until("the catalog has the new port", || {
        let instances = server.json("/v1/catalog/service/web");
        instances.is_some_and(|instances| instances[0]["ServicePort"] == 2)
    });
}

#[test]
fn finished_snapshot_saves_keep_no_file() {
    let site = Site::new("saves");
    let (server, client) = server_and_client(&site);

    // More than a server has slots.
    for _ in 0..6 {
        let saved = client.ask("", "GET /v1/snapshot", "");
        assert_eq!(saved.status, 200, "{}", text(&saved.body));
    }

    let archives = site.folder.join("n1/archives");
    server.until("the files are gone", || {
        fs::read_dir(&archives).unwrap().count() == 0
    });
}

#[test]
#[ignore = "long tier"]
fn a_list_that_breaks_off_resets_an_http_1_0_client() {
    let site = Site::new("broken-list-1-0");
    let (mut server, client) = server_and_client(&site);
    // More than the socket's buffers take.
    fill(&client, 40);

    let mut stream = TcpStream::connect(&client.http).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    stream
        .write_all(b"GET /v1/kv/big/?recurse HTTP/1.0\r\n\r\n")
        .unwrap();
    stream.read_exact(&mut [0; 12]).unwrap();

    server.kill();
    let ended = stream.read_to_end(&mut Vec::new());
    assert_eq!(
        ended.map_err(|error| error.kind()),
        Err(ErrorKind::ConnectionReset)
    );
}
