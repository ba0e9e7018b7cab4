//! Three servers under ten times the writes that they can carry: `cargo bench --bench overload`.
//!
//! The peak comes from a closed loop. The overload is an open loop: writes arrive on a schedule, whatever the servers
//! answer, and ignore `Retry-After`. A write that finds no free connection within a second is not sent.
#![allow(
    clippy::disallowed_methods,
    reason = "real processes live on the real clock"
)]

#[path = "growth/agent.rs"]
#[expect(dead_code, reason = "shared with the growth tables")]
mod agent;

use agent::{Agent, cluster, first_number, raise_open_files};
use serde_json::Value;
use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::{JoinSet, LocalSet};

const OVERLOAD_FACTOR: f64 = 10.0;
const OVERLOAD_TIME: Duration = Duration::from_secs(30);
const PEAK_TIME: Duration = Duration::from_secs(5);
const RECOVERY_TIME: Duration = Duration::from_secs(5);

const PEAK_CONNECTIONS: usize = 64;
const MAX_LATENESS: Duration = Duration::from_secs(1);

/// The size of a value, and enough connections to overfill the leader's queue.
const LOADS: [(usize, usize); 2] = [(100, 10_000), (100_000, 1_000)];

fn main() {
    raise_open_files();

    println!(
        "| value | peak per second | sent | successful | of the peak | leader's `RssAnon`, at the peak and highest \
         | elections | median latency, before and 5 s after |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for (value_bytes, connections) in LOADS {
        measure(value_bytes, connections);
    }
}

fn measure(value_bytes: usize, connections: usize) {
    let servers = cluster(3);
    let leader = &servers[0];
    let term_before = term(leader);
    let latency_before = median_latency(leader);

    let closed_loop = Load::new(value_bytes, None, PEAK_TIME);
    let peak = closed_loop.run(leader, PEAK_CONNECTIONS);

    let rate = peak.successful * OVERLOAD_FACTOR;
    let open_loop = Load::new(value_bytes, Some(rate), OVERLOAD_TIME);
    let overload = open_loop.run(leader, connections);

    std::thread::sleep(RECOVERY_TIME);
    let latency_after = median_latency(leader);

    println!(
        "| {value_bytes} B | {:.0} | {:.0} | {:.0} | {:.0} % | {:.0} and {:.0} MB | {} \
         | {latency_before:.1?} and {latency_after:.1?} |",
        peak.successful,
        overload.sent,
        overload.successful,
        overload.successful / peak.successful * 100.0,
        peak.max_memory / 1e6,
        overload.max_memory / 1e6,
        term(leader) - term_before,
    );
}

fn term(server: &Agent) -> u64 {
    let body = server.connect().get("/v1/agent/self").body;
    let description: Value = serde_json::from_slice(&body).expect("JSON");
    let term = description["Stats"]["raft"]["term"].as_str();

    first_number(term.expect("a server has a term")) as u64
}

fn median_latency(server: &Agent) -> Duration {
    let mut connection = server.connect();
    let mut latencies = Vec::new();
    for _ in 0..200 {
        let start = Instant::now();
        connection.call("PUT", "/v1/kv/probe", "1").ok();
        latencies.push(start.elapsed());
    }

    latencies.sort();
    latencies[latencies.len() / 2]
}

/// One phase of writes, shared by its connections.
struct Load {
    request: String,
    /// Arrivals per second; `None` in a closed loop.
    rate: Option<f64>,
    length: Duration,
    /// When the next write arrives, since the start.
    next_arrival: Cell<Duration>,
    sent: Cell<u64>,
    successful: Cell<u64>,
}

struct Measured {
    /// Writes per second.
    sent: f64,
    successful: f64,
    /// The server's highest anonymous memory, in bytes.
    max_memory: f64,
}

impl Load {
    fn new(value_bytes: usize, rate: Option<f64>, length: Duration) -> Rc<Load> {
        let head = "PUT /v1/kv/load HTTP/1.1\r\nHost: agent\r\nContent-Length";
        let value = "x".repeat(value_bytes);

        Rc::new(Load {
            request: format!("{head}: {value_bytes}\r\n\r\n{value}"),
            rate,
            length,
            next_arrival: Cell::default(),
            sent: Cell::default(),
            successful: Cell::default(),
        })
    }

    fn run(self: Rc<Self>, server: &Agent, connections: usize) -> Measured {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().expect("a runtime");

        LocalSet::new().block_on(&runtime, async {
            let mut streams = Vec::new();
            for _ in 0..connections {
                let connected = TcpStream::connect((server.address.as_str(), 8500)).await;
                let stream = connected.expect("the server listens");
                stream.set_nodelay(true).expect("an open socket");
                streams.push(BufReader::new(stream));
            }

            let start = Instant::now();
            let mut writers = JoinSet::new();
            for stream in streams {
                writers.spawn_local(self.clone().keep_writing(stream, start));
            }

            let mut max_memory: f64 = 0.0;
            while start.elapsed() < self.length {
                tokio::time::sleep(Duration::from_millis(100)).await;
                max_memory = max_memory.max(server.memory());
            }
            assert!(writers.try_join_next().is_none(), "a connection broke");

            let seconds = start.elapsed().as_secs_f64();
            Measured {
                sent: self.sent.get() as f64 / seconds,
                successful: self.successful.get() as f64 / seconds,
                max_memory,
            }
        })
    }

    async fn keep_writing(
        self: Rc<Self>,
        mut stream: BufReader<TcpStream>,
        start: Instant,
    ) -> io::Result<()> {
        loop {
            if let Some(rate) = self.rate {
                let oldest = start.elapsed().saturating_sub(MAX_LATENESS);
                let arrival = self.next_arrival.get().max(oldest);
                let interval = Duration::from_secs_f64(1.0 / rate);
                self.next_arrival.set(arrival + interval);
                tokio::time::sleep_until((start + arrival).into()).await;
            }

            self.sent.set(self.sent.get() + 1);
            stream.write_all(self.request.as_bytes()).await?;
            if read_status(&mut stream).await? == 200 {
                self.successful.set(self.successful.get() + 1);
            }
        }
    }
}

/// Reads a whole response, and returns its status.
async fn read_status(stream: &mut BufReader<TcpStream>) -> io::Result<u16> {
    let mut head = String::with_capacity(512);
    while stream.read_line(&mut head).await? > 2 {}

    let number_after = |label| match head.split_once(label) {
        Some((_, rest)) => Ok(first_number(rest)),
        None => Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
    };
    let mut body = vec![0; number_after("Content-Length:")? as usize];
    stream.read_exact(&mut body).await?;

    Ok(number_after("HTTP/1.1")? as u16)
}
