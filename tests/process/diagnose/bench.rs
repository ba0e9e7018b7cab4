//! What `bench` sends, counts and leaves behind. None of this judges speed.

use super::lone;
use crate::process::{Agent, Site, muster};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

fn rows(agent: &Agent) -> [Option<Value>; 2] {
    [
        agent.json("/v1/kv/?keys"),
        agent.json("/v1/catalog/services"),
    ]
}

#[test]
#[ignore = "long tier"]
fn every_load_reaches_the_agent_and_is_cleaned_up() {
    let site = Site::new("bench-kinds");
    let agent = lone(&site, &[]);
    let before = rows(&agent);
    for (line, counter) in [
        ("kv -writes=100 -keys=1", "raft.apply"),
        ("kv", "rpc.query"),
        ("health -stale", "rpc.query"),
        ("dns", "dns.domain_query"),
        ("watch", "raft.apply"),
    ] {
        let counted = agent.gauge(counter).unwrap_or(0);
        let result: Value = serde_json::from_str(&agent.prints(
            "",
            &format!("bench {line} -duration=1s -connections=2 -format=json"),
            &[],
        ))
        .expect("JSON");
        let requests = result["Requests"].as_u64().expect("a number") as usize;
        assert!(
            requests > 0 && agent.gauge(counter) >= Some(counted + requests),
            "{line}: {result}"
        );
        assert_eq!(rows(&agent), before, "{line}");
    }
    let index = || {
        agent
            .get("/v1/kv/?keys")
            .and_then(|answer| answer.header("X-Consul-Index")?.parse::<u64>().ok())
            .expect("an index")
    };
    let start = index();
    agent.prints(
        "",
        "bench kv -keys=1 -writes=2 -connections=20 -rate=100 -duration=2s",
        &[],
    );
    assert!(
        index() - start >= 4,
        "a few writes are spread over a short run"
    );
    agent.says(
        "bench dns -domain=wrong",
        &["returned no address", "-domain", "exit 1"],
    );
    agent.says(
        "bench kv -writes=101",
        &["\"101\" for flag -writes: must be from 0 to 100"],
    );
    agent.says(
        "bench kv -prefix=../",
        &["for flag -prefix: must be a DNS label"],
    );
    assert_eq!(rows(&agent), before);
}

#[test]
fn a_cluster_with_keys_is_loaded_only_on_request_and_an_interrupt_removes_only_the_own_ones() {
    let site = Site::new("bench-consent");
    let agent = lone(&site, &[]);
    assert!(agent.put("muster-bench/mine", "1"));
    agent.says("bench kv", &["holds keys", "Use -yes", "exit 1"]);
    let arguments = [
        "bench",
        "kv",
        "-yes",
        "-duration=1h",
        "-http-addr",
        &agent.http,
    ];
    let running = muster()
        .args(arguments)
        .stdout(Stdio::piped())
        .spawn()
        .expect("it runs");
    agent.await_gauge("rpc.query", 200);
    kill_process(Pid::from_child(&running), Signal::QUIT).expect("our own child");
    assert!(
        crate::process::text(&running.wait_with_output().expect("it ends").stdout)
            .contains("p99.9")
    );
    assert_eq!(rows(&agent)[0], Some(json!(["muster-bench/mine"])));
}

/// Measures a server that stalls once. Only one of hundreds of requests sees that directly.
fn with_one_stall(seconds: u64, load: &str) -> Value {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (address, served) = (
        listener.local_addr().expect("bound").to_string(),
        AtomicU32::new(0),
    );
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            for _ in BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .filter(String::is_empty)
            {
                thread::sleep(Duration::from_secs(
                    if served.fetch_add(1, Ordering::Relaxed) == 10 {
                        seconds
                    } else {
                        0
                    },
                ));
                (&stream)
                    .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ntrue")
                    .expect("the client waits");
            }
        }
    });
    let line =
        format!("bench {load} -yes -connections=1 -duration=3s -format=json -http-addr={address}");
    serde_json::from_slice(
        &muster()
            .args(line.split(' '))
            .output()
            .expect("it runs")
            .stdout,
    )
    .expect("JSON")
}

#[test]
#[ignore = "long tier"]
fn a_stall_counts_for_every_request_that_it_delayed() {
    let [closed, paced] =
        [0, 100].map(|rate| with_one_stall(1, &format!("kv -keys=1 -value-size=0 -rate={rate}")));
    for result in [&closed, &paced] {
        assert!(result["P99Millis"].as_f64() > Some(900.0), "{result}");
    }
    assert_eq!(
        ["Requests", "Unsent"]
            .iter()
            .filter_map(|field| paced[field].as_u64())
            .sum::<u64>(),
        300
    );
}

#[test]
#[ignore = "long tier"]
fn the_timeout_grows_with_the_size_of_the_responses() {
    assert_eq!(
        with_one_stall(16, "health -instances=1000 -rate=1")["Errors"],
        0
    );
}
