//! Muster against etcd or an earlier Muster, against bare servers and against itself. It needs `etcd`, `wrk` and
//! `dnsperf`.
//!
//! `cargo bench --bench compare -- [--peer=BINARY] [--results=FILE] [PART...]`
//!
//! The two sides of a ratio take short turns, because the speed of a virtual machine changes within seconds.
#![allow(
    clippy::disallowed_methods,
    reason = "real processes live on the real clock"
)]

#[path = "../growth/agent.rs"]
#[expect(dead_code, reason = "shared with the growth tables")]
mod agent;
mod bare;
mod clusters;
mod etcd;
mod link;
mod load;
mod restart;
mod results;

use agent::{Agent, cluster, first_number};
use bytes::Bytes;
use clusters::Product;
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use results::Results;
use serde_json::json;
use std::net::SocketAddr;
use std::process::Command;

type Part = fn(&mut Results, &Product);

const PARTS: [(&str, Part); 9] = [
    ("delay", clusters::delay),
    ("busy", clusters::busy),
    ("writer", clusters::writer),
    ("watchers", clusters::watchers),
    ("gets", |results, _| gets(results)),
    ("follower", |results, _| follower(results)),
    ("dns", |results, _| dns(results)),
    ("restart", |results, _| restart::restart(results)),
    ("memory", |results, _| memory(results)),
];
const RESULTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/compare/results.json");
const CONNECTIONS: usize = 64;
const VALUE_BYTES: usize = 100;
/// Turns of about a second.
const TURNS: usize = 5;

fn main() {
    let mut peer = Product::Etcd;
    let mut path = RESULTS.to_owned();
    let mut chosen = Vec::new();
    let names = PARTS.map(|(name, _)| name);

    for argument in std::env::args().skip(1) {
        match argument.split_once('=') {
            Some(("--peer", binary)) => peer = Product::Muster(binary.into()),
            Some(("--results", file)) => path = file.to_owned(),
            None if names.contains(&argument.as_str()) => chosen.push(argument),
            // cargo adds the flag, and a number is the size of `restart`.
            None if argument == "--bench" || argument.parse::<usize>().is_ok() => {}
            _ => panic!("{argument:?} must be --peer=BINARY, --results=FILE or one of {names:?}"),
        }
    }

    let mut results = Results::open(path.into());
    for (name, run) in PARTS {
        if chosen.is_empty() || chosen.iter().any(|it| it == name) {
            results.begin(name);
            run(&mut results, &peer);
        }
    }
}

fn http_address(agent: &Agent) -> SocketAddr {
    SocketAddr::new(agent.address.parse().expect("an address"), 8500)
}

/// Runs a program, and returns what it printed.
fn output(command: &mut Command) -> String {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn number_after(text: &str, label: &str) -> f64 {
    first_number(
        text.split_once(label)
            .unwrap_or_else(|| panic!("no {label:?} in {text}"))
            .1,
    )
}

/// Reads for a second. Returns the requests per second, and their number.
fn wrk(address: SocketAddr) -> (f64, f64) {
    let report = output(Command::new("wrk").args([
        "-t1",
        "-d1",
        &format!("-c{CONNECTIONS}"),
        &format!("http://{address}/v1/kv/key"),
    ]));
    assert!(
        !report.contains("Non-2xx") && !report.contains("errors"),
        "{report}"
    );
    (
        number_after(&report, "Requests/sec:"),
        first_number(
            report
                .lines()
                .find(|line| line.contains("requests in"))
                .expect("a total"),
        ),
    )
}

fn put_key(server: &Agent) {
    server
        .connect()
        .call("PUT", "/v1/kv/key", &"x".repeat(VALUE_BYTES))
        .ok();
}

/// Against `hyper` on tokio, which returns the same body from memory.
fn gets(results: &mut Results) {
    let (server, runtime) = (
        Agent::server(),
        tokio::runtime::Runtime::new().expect("a runtime"),
    );
    put_key(&server);
    let body = Bytes::from_static(server.connect().get("/v1/kv/key").body.leak());
    let listener = runtime
        .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
        .expect("a port");
    let addresses = [http_address(&server), listener.local_addr().expect("bound")];
    let respond = hyper::service::service_fn(move |_| {
        std::future::ready(http::Response::builder().body(Full::new(body.clone())))
    });
    runtime.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true).expect("an open socket");
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), respond.clone()),
            );
        }
    });
    let turns = (0..TURNS).map(|_| addresses.map(|address| wrk(address).0));
    results.ratio(
        &format!("reads per second, {CONNECTIONS} connections, one server"),
        "a bare HTTP server",
        turns,
    );
}

/// A client agent sends its only server the same RPC as a follower that forwards a read.
fn follower(results: &mut Results) {
    let (servers, alone) = (cluster(3), Agent::server());
    let client = Agent::client_of(&alone);
    let cost = |(leader, asked): (&Agent, &Agent)| {
        put_key(leader);
        let (before, (rate, reads)) = (leader.micros(), wrk(http_address(asked)));
        [(leader.micros() - before) * 1e3 / reads, rate]
    };
    let turns: Vec<_> = (0..TURNS)
        .map(|_| [(&servers[0], &servers[1]), (&alone, &client)].map(cost))
        .collect();
    for (column, what) in [
        "ns of the leader's CPU time per read at a follower",
        "reads per second at a follower",
    ]
    .into_iter()
    .enumerate()
    {
        results.ratio(
            what,
            "forwarded reads",
            turns.iter().map(|turn| turn.map(|side| side[column])),
        );
    }
}

fn register(server: &Agent, count: usize, service: impl Fn(usize) -> String) {
    server.put_all(count, |number| {
        let (service, address) = (service(number), format!("10.0.{}.{}", number / 256, number % 256));
        let check = json!({"Name": service, "ServiceID": service, "Status": "passing"});
        let body = json!({"Node": format!("n{number}"), "Address": address, "Service": {"Service": service, "Port": 80}, "Check": check});
        ("/v1/catalog/register".to_owned(), body)
    });
}

fn dns(results: &mut Results) {
    let server = Agent::server();
    for count in [100, 3] {
        register(&server, count, |_| format!("web{count}"));
    }

    for (kind, edns) in [("A", None), ("A", Some("-e")), ("SRV", Some("-e"))] {
        let rate = |count: usize| {
            let file = server.folder.join("queries");
            std::fs::write(&file, format!("web{count}.service.consul {kind}\n"))
                .expect("room on the disk");

            let mut dnsperf = Command::new("dnsperf");
            dnsperf.args(["-s", &server.address, "-p8600", "-l1", "-c8", "-q100", "-d"]);
            let report = output(dnsperf.arg(file).args(edns));

            assert_eq!(
                number_after(&report, "NOERROR"),
                number_after(&report, "Queries completed:"),
                "{report}"
            );
            number_after(&report, "Queries per second:")
        };

        let with = if edns.is_some() { "with" } else { "without" };
        results.ratio(
            &format!("{kind} queries per second {with} EDNS, 100 instances"),
            "3 instances",
            (0..TURNS).map(|_| [100, 3].map(rate)),
        );
    }
}

fn memory(results: &mut Results) {
    const WATCHERS: usize = 5_000;
    let server = Agent::server();
    let client = Agent::client_of(&server);
    register(&server, WATCHERS, |number| format!("web{number}"));
    let (index, before) = (
        server.connect().get("/v1/catalog/services").index,
        server.memory(),
    );
    let _open = server.open_watchers(WATCHERS, |number| {
        format!("/v1/health/service/web{number}?index={index}")
    });
    server.settle();
    let status = std::fs::read_to_string(format!("/proc/{}/status", client.process.id()))
        .expect("a running agent");

    let watcher = (server.memory() - before) / 1024.0 / WATCHERS as f64;
    results.figure("KiB of `RssAnon` for an idle blocking query", watcher);
    for measure in ["RssAnon", "VmRSS"] {
        let kib = number_after(&status, &format!("{measure}:"));
        results.figure(
            &format!("MiB of `{measure}` for an idle client agent"),
            kib / 1024.0,
        );
    }
}
