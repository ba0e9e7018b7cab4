//! Clients that exhaust the connections of a server with a low open-file limit.

use super::{Agent, LONG, Site, eventually, text};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// More than any limit here allows, and fewer than a test may have itself.
const CLIENTS: usize = 600;

/// A value that fills a log segment within a few writes.
fn long_value() -> String {
    "x".repeat(400_000)
}

fn server(site: &Site, open_files: &'static str) -> Agent {
    let limits = "-hcl=limits { http_max_conns_per_client = 0 rpc_max_conns_per_client = 10000 }";
    let mut agent = site.agent(1, &["-server", "-bootstrap-expect=1", limits]);
    agent.open_files = Some(open_files);
    agent.start();
    eventually("it leads", LONG, || agent.put("a", "1"), || agent.said());
    agent
}

/// Opens and keeps as many connections to `port` as possible, including those that the agent closes at once.
fn take_all(agent: &Agent, port: u16) -> Vec<TcpStream> {
    let address = format!("{}:{port}", agent.address);
    (0..CLIENTS)
        .filter_map(|_| TcpStream::connect(&address).ok())
        .collect()
}

/// A value written over a connection that is older than the others.
fn write_over(held: &mut TcpStream, key: &str, value: &str) -> String {
    write!(
        held,
        "PUT /v1/kv/{key} HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{value}",
        value.len()
    )
    .expect("it takes requests");
    let (mut answer, mut piece) = (Vec::new(), [0; 1_024]);
    while !answer.ends_with(b"true") && !answer.ends_with(b"true\n") {
        let length = held.read(&mut piece).expect("it answers");
        assert!(
            length > 0,
            "it closed the connection after {:?}",
            text(&answer)
        );
        answer.extend_from_slice(&piece[..length]);
    }
    text(&answer)
}

/// Asserts that a server keeps working while clients exhaust `port`: its log, its old connections, a new member, and
/// new clients once others have closed.
fn goes_on(test: &str, open_files: &'static str, port: u16) {
    let site = Site::new(test);
    let mut agent = server(&site, open_files);
    let mut held = TcpStream::connect(&agent.http).expect("a connection");
    held.set_read_timeout(Some(LONG)).expect("a socket of ours");
    // A connection without any request is closed before long.
    write_over(&mut held, "first", "x");
    let clients = take_all(&agent, port);
    for number in 0..40 {
        let answer = write_over(&mut held, &format!("k{number}"), &long_value());
        assert!(
            answer.starts_with("HTTP/1.1 200 OK"),
            "{answer}{}",
            agent.said()
        );
    }
    let other = site
        .agent(2, &["-server", &format!("-retry-join={}", agent.address)])
        .started();
    let joined = || other.json("/v1/kv/k39?stale").is_some();
    eventually(
        "another server joins and is sent the log",
        LONG,
        joined,
        || agent.said() + &other.said(),
    );
    assert!(agent.is_running(), "{}", agent.said());
    drop(clients);
    eventually(
        "there is room again",
        LONG,
        || agent.put("b", "1"),
        || agent.said(),
    );
}

#[test]
fn connections_of_http_clients_leave_a_server_the_files_it_needs() {
    goes_on("files-http", "-n 512", 8500);
}

#[test]
#[ignore = "long tier"]
fn a_server_that_may_open_256_files_goes_on_too() {
    goes_on("files-few", "-n 256", 8500);
}

#[test]
#[ignore = "long tier"]
fn connections_to_dns_rpc_and_gossip_leave_a_server_the_files_it_needs() {
    for (name, port) in [
        ("files-dns", 8600),
        ("files-rpc", 8300),
        ("files-gossip", 8301),
    ] {
        goes_on(name, "-n 256", port);
    }
}

#[test]
#[ignore = "long tier"]
fn a_client_for_whom_there_is_no_file_is_told_and_costs_nothing() {
    let site = Site::new("files-told");
    let agent = server(&site, "-n 256");
    let _clients = take_all(&agent, 8500);
    let reported = || {
        let mut late = TcpStream::connect(&agent.http).expect("a connection");
        late.set_read_timeout(Some(Duration::from_secs(5)))
            .expect("a socket of ours");
        let mut answer = String::new();
        // A few at a time get an error response; the others are just closed.
        let _ = late.read_to_string(&mut answer);
        answer.starts_with("HTTP/1.1 503 Service Unavailable\r\n")
    };
    eventually("it says why", LONG, reported, || agent.said());
    let ticks = || {
        let id = agent.process.as_ref().expect("a started agent").id();
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).expect("it runs");
        let fields: Vec<u64> = stat
            .rsplit(')')
            .next()
            .expect("fields")
            .split_whitespace()
            .skip(11)
            .take(2)
            .map(|f| f.parse().unwrap())
            .collect();
        fields.iter().sum::<u64>()
    };
    let before = ticks();
    std::thread::sleep(Duration::from_secs(3));
    let used = ticks() - before;
    // Hundredths of a second: a loop that spins uses 300.
    assert!(
        used < 100,
        "it used {used} of 300 ticks while nobody asked for anything"
    );
}
