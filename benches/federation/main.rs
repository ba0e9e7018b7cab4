//! Cost of a request to a healthy and to a frozen datacenter. With `-- idle`, the traffic of 15 idle servers instead;
//! that counts all of loopback, so run it in its own network namespace.
#![allow(
    clippy::disallowed_methods,
    reason = "real processes live on the real clock"
)]

#[path = "../growth/agent.rs"]
#[expect(dead_code, reason = "it is shared")]
mod agent;

use agent::{Agent, Connection};
use rustix::process::Signal;
use std::time::{Duration, Instant};

const LOCAL: &str = "/v1/kv/bystander";
const REMOTE: &str = "/v1/kv/bystander?dc=dc2";

fn joined(home: &Agent, number: u8) -> Agent {
    Agent::start(&[
        "-server",
        "-bootstrap",
        &format!("-datacenter=dc{number}"),
        "-join-wan",
        &home.address,
    ])
}

fn main() {
    let home = Agent::server();
    if std::env::args().any(|word| word == "idle") {
        return idle(&home);
    }
    let (client, far) = (Agent::client_of(&home), joined(&home, 2));
    let (mut at_client, mut at_server) = (client.connect(), home.connect());
    for _ in 0..3 {
        println!(
            "median read: forwarded {:?}, in dc2 {:?}",
            median(&mut at_client, LOCAL, 200),
            median(&mut at_server, REMOTE, 200)
        );
    }
    let files = || {
        std::fs::read_dir(format!("/proc/{}/fd", far.process.id()))
            .expect("it runs")
            .count()
    };
    let (index, before) = (at_server.get(REMOTE).index, files());
    let mut watchers = home.open_watchers(10_000, |_| format!("{REMOTE}&index={index}"));
    far.settle();
    let (during, start) = (files(), Instant::now());
    far.connect().call("PUT", LOCAL, "new").ok();
    assert!(
        watchers
            .iter_mut()
            .all(|watcher| watcher.receive().ok().index > index)
    );
    println!(
        "10,000 blocking queries: dc2 has {during} files open ({before} before); all answered after {:?}",
        start.elapsed()
    );
    let calm = median(&mut at_server, LOCAL, 200);
    far.process.signal(Signal::STOP);
    let (first, later) = (
        time(&mut at_server, REMOTE, 500),
        median(&mut at_server, REMOTE, 500),
    );
    println!(
        "frozen: first {first:?}, later {later:?}; local {:?} ({calm:?} before)",
        median(&mut at_server, LOCAL, 200)
    );
}

fn time(connection: &mut Connection, path: &str, status: u16) -> Duration {
    let start = Instant::now();
    assert_eq!(connection.call("GET", path, "").status, status);
    start.elapsed()
}

fn median(connection: &mut Connection, path: &str, status: u16) -> Duration {
    let mut times: Vec<Duration> = (0..3_001).map(|_| time(connection, path, status)).collect();
    *times.select_nth_unstable(1_500).1
}

fn idle(home: &Agent) {
    let _others: Vec<Agent> = (2..=15).map(|number| joined(home, number)).collect();
    let [before, after] = [60, 120].map(|seconds| {
        std::thread::sleep(Duration::from_secs(seconds));
        agent::first_number(
            std::fs::read_to_string("/proc/net/dev")
                .expect("Linux")
                .split_once("lo:")
                .expect("loopback")
                .1,
        )
    });
    println!(
        "each of 15 servers sends {:.0} B/s, with pings and IP headers",
        (after - before) / 15.0 / 120.0
    );
}
