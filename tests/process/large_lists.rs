//! Large values: their lists are sent in pages, and their deletion frees memory and disk.

use super::cluster::Cluster;
use super::{Agent, LONG, Site, eventually};
use crate::http::{self, Request};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

const VALUE_BYTES: usize = 400_000;

/// Writes the keys `big/00` and so on.
pub(super) fn fill(agent: &Agent, count: usize) {
    for number in 0..count {
        let value = format!("{:02}", number % 100).repeat(VALUE_BYTES / 2);
        let is_written = || agent.put(&format!("big/{number:02}"), &value);
        eventually("it takes a large value", LONG, is_written, || agent.said());
    }
}

fn await_no_pending_response(agent: &Agent) {
    let is_released = || agent.gauge("rpc.responses.pending_bytes") == Some(0);
    eventually("it releases the list", LONG, is_released, || agent.said());
}

#[test]
#[ignore = "long tier"]
fn every_agent_streams_the_document_that_single_reads_add_up_to() {
    let cluster = Cluster::formed("large-lists");
    fill(&cluster.client, 7);
    let single = |number| {
        cluster
            .client
            .json(&format!("/v1/kv/big/{number:02}"))
            .unwrap()[0]
            .take()
    };
    let expected = Value::from_iter((0..7).map(single));

    for agent in cluster.servers.iter().chain([&cluster.client]) {
        let plain = agent.get("/v1/kv/big/?recurse").unwrap();
        assert_eq!(plain.header("Transfer-Encoding"), Some("chunked"));
        assert!(plain.header("X-Consul-Index").is_some());
        assert!(serde_json::from_slice::<Value>(&plain.body).unwrap() == expected);
    }

    let request = Request {
        headers: vec![("Accept-Encoding".to_owned(), "gzip".to_owned())],
        ..Request::get("/v1/kv/big/?recurse&pretty", LONG)
    };
    let compressed = http::call(&cluster.client.http, &request).unwrap();
    let mut pretty = Vec::new();
    let mut decoder = flate2::read::GzDecoder::new(&compressed.body[..]);
    decoder.read_to_end(&mut pretty).unwrap();
    assert!(serde_json::from_slice::<Value>(&pretty).unwrap() == expected);

    let tree = json!([{"KV": {"Verb": "get-tree", "Key": "big/"}}]).to_string();
    let txn = cluster
        .client
        .call("PUT", "/v1/txn", Some(&tree), LONG)
        .unwrap();
    let results = serde_json::from_slice::<Value>(&txn.body).unwrap()["Results"].take();
    assert_eq!(txn.header("Transfer-Encoding"), Some("chunked"));
    assert_eq!(results.as_array().map(Vec::len), Some(7));
    assert!(results[6]["KV"]["Value"] == expected[6]["Value"]);

    for agent in cluster.everyone() {
        await_no_pending_response(agent);
    }
}

#[test]
fn a_list_whose_server_dies_lacks_its_last_chunk() {
    let site = Site::new("broken-list");
    let mut server = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    let join = format!("-retry-join={}", server.address);
    let client = site
        .agent(
            2,
            &[&join, "-hcl=performance { rpc_hold_timeout = \"1s\" }"],
        )
        .started();
    // More than the socket's buffers take.
    fill(&client, 40);

    let mut stream = TcpStream::connect(&client.http).unwrap();
    stream.set_read_timeout(Some(LONG)).unwrap();
    stream
        .write_all(b"GET /v1/kv/big/?recurse HTTP/1.1\r\nHost: agent\r\n\r\n")
        .unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");

    server.kill();
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest).unwrap();
    assert!(rest.len() > VALUE_BYTES && !rest.ends_with(b"\r\n0\r\n\r\n"));
    assert!(!rest.contains(&b']'), "nor is it valid JSON");
    await_no_pending_response(&client);
}

#[test]
#[ignore = "long tier"]
fn a_list_outlives_its_server_unless_it_has_changed() {
    const KEYS: usize = 40;

    let site = Site::new("resumed-list");
    let hold_timeout = "-hcl=performance { rpc_hold_timeout = \"50s\" }";
    let mut server = site
        .agent(1, &["-server", "-bootstrap-expect=1", hold_timeout])
        .started();
    let join = format!("-retry-join={}", server.address);
    let client = site.agent(2, &[&join, hold_timeout]).started();
    fill(&client, KEYS);

    let mut list_across_a_crash = |key: &str| {
        // HTTP/1.0 has no chunks.
        let mut stream = TcpStream::connect(&client.http).unwrap();
        stream.set_read_timeout(Some(LONG)).unwrap();
        stream
            .write_all(b"GET /v1/kv/big/?recurse HTTP/1.0\r\n\r\n")
            .unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.0 200");

        assert!(client.put(key, "1"));
        server.kill();
        server.start();

        let mut rest = String::new();
        // A list that breaks off ends with a reset.
        stream.read_to_string(&mut rest).ok()?;
        Some(serde_json::from_str::<Vec<Value>>(rest.split_once("\r\n\r\n").unwrap().1).unwrap())
    };

    let entries = list_across_a_crash("elsewhere").expect("the whole list");
    let names = entries.iter().map(|entry| entry["Key"].as_str().unwrap());
    let expected = Vec::from_iter((0..KEYS).map(|number| format!("big/{number:02}")));
    assert_eq!(Vec::from_iter(names), expected);

    assert!(list_across_a_crash("big/39").is_none());
    assert!(
        client.said().contains("its index has changed"),
        "{}",
        client.said()
    );
    await_no_pending_response(&client);
    await_no_pending_response(&server);
}

fn bytes_below(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
        Ok(metadata) => metadata.len(),
        // A compaction has just removed it.
        Err(_) => 0,
    });
    sizes.sum()
}

#[test]
#[ignore = "long tier"]
fn deleting_most_of_the_state_frees_its_memory_and_its_snapshots() {
    let site = Site::new("shrunk-state");
    let interval = "-hcl=raft_snapshot_interval = \"1s\"";
    let server = site
        .agent(1, &["-server", "-bootstrap-expect=1", interval])
        .started();
    let mut flags = server.flags.iter();
    let data = flags.find_map(|flag| flag.strip_prefix("-data-dir="));
    let snapshots = Path::new(data.unwrap()).join("raft/snapshots");

    // Enough bytes to overflow the history of keys, and enough keys to be deleted as one tree.
    fill(&server, 200);
    for batch in 0..9 {
        let set = |key| json!({"KV": {"Verb": "set", "Key": format!("big/{batch}/{key}")}});
        let body = Value::from_iter((0..100).map(set)).to_string();
        let answer = server.call("PUT", "/v1/txn", Some(&body), LONG);
        assert_eq!(answer.unwrap().status, 200);
    }
    let is_large = || bytes_below(&snapshots) > 90 << 20;
    eventually("it takes two snapshots", LONG, is_large, || server.said());

    // The leader's timers look at the state when one of them changes.
    assert!(server.put("expiring?ttl=1h", "1"));
    let resident = || server.gauge("runtime.alloc_bytes").unwrap();
    let before = resident();

    server
        .call("DELETE", "/v1/kv/big/?recurse", None, LONG)
        .unwrap();
    let is_small = || bytes_below(&snapshots) < 1 << 20;
    eventually("it replaces the snapshot", LONG, is_small, || server.said());
    let is_freed = || resident() + (60 << 20) < before;
    eventually("it frees the values", LONG, is_freed, || server.said());
}
