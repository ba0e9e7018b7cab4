//! Write throughput of one sequential client, compared with the host's upper limit: `cargo bench --bench
//! single_writer`.
//!
//! A bare server parses nothing and keeps no state. It only makes the system calls that a durable write needs. All
//! contenders take turns every few dozen milliseconds, because the speed of a virtual machine changes within seconds.
#![allow(
    clippy::disallowed_methods,
    reason = "real processes live on the real clock"
)]

#[path = "growth/agent.rs"]
#[expect(dead_code, reason = "shared with the growth tables")]
mod agent;
#[path = "compare/bare.rs"]
mod bare;

use agent::{Agent, Connection, cluster};
use bare::{BareLog, bare_cluster};
use std::time::Instant;

const TURNS: usize = 100;
const WRITES_A_TURN: usize = 150;

struct Contender<'a> {
    name: &'static str,
    write: Box<dyn FnMut()>,
    /// The servers whose CPU time is reported.
    servers: &'a [Agent],
    /// For each turn: writes per second, and microseconds of CPU time per write.
    turns: Vec<[f64; 2]>,
}

fn main() {
    let (one, three, mut log) = (cluster(1), cluster(3), BareLog::new());
    let mut contenders = [
        Contender::new("`fdatasync` alone", Box::new(move || log.append()), &[]),
        Contender::new(
            "one bare server",
            writer(Connection::to(bare_cluster(0))),
            &[],
        ),
        Contender::new("one server", writer(one[0].connect()), &one),
        Contender::new(
            "three bare servers",
            writer(Connection::to(bare_cluster(2))),
            &[],
        ),
        Contender::new("three servers", writer(three[0].connect()), &three),
    ];
    for _ in 0..TURNS {
        contenders.iter_mut().for_each(Contender::take_turn);
    }
    println!("| what | per second: median (p10 to p90) | CPU time each |\n|---|---|---|");
    for contender in contenders {
        let ([slow, median, fast], [_, micros, _]) = (contender.spread(0), contender.spread(1));
        let time = if contender.servers.is_empty() {
            String::new()
        } else {
            format!("{micros:.0} µs")
        };
        println!(
            "| {} | {median:.0} ({slow:.0} to {fast:.0}) | {time} |",
            contender.name
        );
    }
}

impl<'a> Contender<'a> {
    fn new(name: &'static str, write: Box<dyn FnMut()>, servers: &'a [Agent]) -> Contender<'a> {
        Contender {
            name,
            write,
            servers,
            turns: Vec::new(),
        }
    }

    fn take_turn(&mut self) {
        // Not counted: caches are cold, and a leader needs a few writes to notice a busy client.
        (0..WRITES_A_TURN / 5).for_each(|_| (self.write)());
        let used = || self.servers.iter().map(Agent::micros).sum::<f64>();
        let (before, start) = (used(), Instant::now());
        (0..WRITES_A_TURN).for_each(|_| (self.write)());
        let rate = WRITES_A_TURN as f64 / start.elapsed().as_secs_f64();
        self.turns
            .push([rate, (used() - before) / WRITES_A_TURN as f64]);
    }

    /// The 10th, 50th and 90th percentile of a column of `turns`.
    fn spread(&self, column: usize) -> [f64; 3] {
        let mut values: Vec<f64> = self.turns.iter().map(|turn| turn[column]).collect();
        values.sort_by(f64::total_cmp);
        [1, 5, 9].map(|tenths| values[values.len() * tenths / 10])
    }
}

fn writer(mut connection: Connection) -> Box<dyn FnMut()> {
    let value = "x".repeat(100);
    Box::new(move || drop(connection.call("PUT", "/v1/kv/key", &value).ok()))
}
