//! Three real servers and a fleet of light agents: `cargo bench --bench fleet [-- AGENTS]`, 10,000 by default.
//!
//! Each agent has ten instances and three default watches. The agents do not gossip, so they never learn that a server
//! has failed, and find out by RPC alone. They run in one process if its limit on open files allows four for each.
#![allow(
    clippy::disallowed_methods,
    reason = "real processes live on the real clock"
)]

#[path = "../growth/agent.rs"]
#[expect(dead_code, reason = "shared with the growth tables")]
mod agent;
mod agents;

use agent::{Agent, cluster, raise_open_files, rpc_bytes_sent, wait_until};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

const INSTANCES: usize = 10;
/// The service to which all agents subscribe.
const SHARED: &str = "shared";
const IDLE_TIME: Duration = Duration::from_secs(20);
const CHANGES: usize = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(600);

fn main() {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    if arguments.first().is_some_and(|first| first == "hold") {
        return agents::hold(&arguments[1..]);
    }

    let size = arguments
        .iter()
        .find_map(|it| it.parse().ok())
        .unwrap_or(10_000);
    assert!(
        (INSTANCES..=60_000).contains(&size),
        "AGENTS must be 10 to 60,000"
    );
    let mut bench = FleetBench::new(size);

    println!("| {size} agents | measured |\n|---|---|");
    bench.first_start();
    bench.idle();
    bench.changes();
    bench.lose_leader();
    bench.restart_all();
}

struct FleetBench {
    size: usize,
    servers: Vec<Agent>,
    /// `/v1/agent/members` of a server.
    members: String,
    holders: Vec<(Child, BufReader<ChildStdout>)>,
    /// In memory, so that the agents do not compete for the servers' disk.
    folder: PathBuf,
    /// The instances that the shared service has.
    shared: usize,
}

impl FleetBench {
    fn new(size: usize) -> FleetBench {
        let servers = cluster(3);
        let members = servers[0].connect().get("/v1/agent/members").body;

        FleetBench {
            size,
            servers,
            members: String::from_utf8(members).expect("JSON"),
            holders: Vec::new(),
            folder: format!("/dev/shm/muster-fleet-{}", std::process::id()).into(),
            shared: 0,
        }
    }

    fn first_start(&mut self) {
        self.register_shared();

        let began = Instant::now();
        self.start_agents();
        self.await_settled();
        println!(
            "| first start, until all instances are registered and seen | {:.1?} |",
            began.elapsed()
        );
    }

    fn idle(&mut self) {
        let cpu = |servers: &[Agent]| servers.iter().map(Agent::cpu_time).sum::<Duration>();

        // The first start leaves snapshots to write.
        std::thread::sleep(IDLE_TIME / 2);
        let before = cpu(&self.servers);
        std::thread::sleep(IDLE_TIME);
        let cores = (cpu(&self.servers) - before).div_duration_f64(IDLE_TIME);

        let each = cores * 1e6 / self.size as f64;
        let memory = self.servers.iter().map(Agent::memory).fold(0.0, f64::max);
        println!(
            "| idle: CPU time of all servers | {cores:.2} cores, {each:.0} µs a second for each agent |"
        );
        println!(
            "| idle: a server's `RssAnon` | {:.0} MiB |",
            memory / f64::from(1 << 20)
        );
        println!(
            "| idle: subscriptions on each server | {:?} |",
            self.spread()
        );
    }

    fn changes(&mut self) {
        let (mut times, mut percentiles, mut bytes) = (Vec::new(), Vec::new(), Vec::new());

        for _ in 0..CHANGES {
            let before = rpc_bytes_sent(&self.servers);
            let began = Instant::now();
            self.register_shared();

            let seen = format!("shared {}", self.shared);
            self.await_count(&seen, self.size * 99 / 100, POLL_INTERVAL);
            percentiles.push(began.elapsed());
            self.await_count(&seen, self.size, POLL_INTERVAL);
            times.push(began.elapsed());

            // The watchers' next queries belong to this change.
            std::thread::sleep(Duration::from_secs(1));
            bytes.push((rpc_bytes_sent(&self.servers) - before) as usize / self.size);
        }

        times.sort();
        percentiles.sort();
        bytes.sort_unstable();
        println!(
            "| one change, until 99 % of the agents have it | median {:.2?} |",
            percentiles[CHANGES / 2]
        );
        println!(
            "| one change, until all agents have it | median {:.2?}, slowest {:.2?} |",
            times[CHANGES / 2],
            times[CHANGES - 1]
        );
        println!(
            "| one change: bytes to each agent, with the heartbeats meanwhile | median {} |",
            bytes[CHANGES / 2]
        );
    }

    fn lose_leader(&mut self) {
        let leader = self.servers[0].connect().get("/v1/status/leader").body;
        let is_leader = |server: &Agent| {
            String::from_utf8_lossy(&leader).contains(&format!("{}:", server.address))
        };
        let place = self.servers.iter().position(is_leader).expect("a leader");
        let mut lost = self.servers.remove(place);
        let failed = self.ask("failed");

        let began = Instant::now();
        lost.kill();
        let took = self.change_shared(began);
        println!("| `kill -9` of the leader, until all agents have the next change | {took:.1?} |");
        println!("| subscriptions on the two others | {:?} |", self.spread());
        self.ask("notice");

        let began = Instant::now();
        lost.restart();
        self.servers.push(lost);
        wait_until("the server listens", || self.servers[2].is_listening());
        self.ask("notice");

        let fair_share = self.size / self.servers.len();
        while self.spread()[2] < fair_share * 8 / 10 {
            assert!(
                began.elapsed() < TIMEOUT,
                "the agents do not return: {:?}",
                self.spread()
            );
            std::thread::sleep(Duration::from_secs(1));
        }
        println!(
            "| its restart, until it has 80 % of its share again | {:.0?} |",
            began.elapsed()
        );
        println!(
            "| failed reads, and hidden instances, meanwhile | {}, {} |",
            self.ask("failed") - failed,
            self.ask("hidden")
        );
    }

    /// The checks of the agents' instances that have changed since they were registered.
    fn changed_checks(&self) -> usize {
        let checks = self.servers[0].connect().get("/v1/health/state/any").body;
        let checks: Vec<Value> = serde_json::from_slice(&checks).expect("a list");

        let has_changed = |check: &&Value| {
            check["ServiceID"] != "" && check["ModifyIndex"] != check["CreateIndex"]
        };
        checks.iter().filter(has_changed).count()
    }

    fn restart_all(&mut self) {
        self.stop_agents();
        self.servers.iter_mut().for_each(Agent::kill);

        let began = Instant::now();
        self.servers.iter_mut().for_each(Agent::restart);
        self.start_agents();
        self.await_settled();
        let took = began.elapsed();

        println!(
            "| `kill -9` and restart of all servers and agents, until all are synced and subscribed | {took:.1?} |"
        );

        println!(
            "| hidden instances, and checks that have changed | {}, {} |",
            self.ask("hidden"),
            self.changed_checks()
        );
    }

    /// Adds an instance to the shared service, and returns the time from `began` until all agents see it.
    fn change_shared(&mut self, began: Instant) -> Duration {
        self.register_shared();
        self.await_count(&format!("shared {}", self.shared), self.size, POLL_INTERVAL);
        began.elapsed()
    }

    fn register_shared(&mut self) {
        self.shared += 1;
        let node = format!("external-{}", self.shared);
        let body = json!({"Node": node, "Address": "192.0.2.1", "Service": {"Service": SHARED}});

        wait_until("a server takes the write", || {
            let mut connection = self.servers[0].connect();
            connection
                .call("PUT", "/v1/catalog/register", &body.to_string())
                .status
                == 200
        });
    }

    fn await_settled(&mut self) {
        let pause = Duration::from_millis(250);
        self.await_count("complete", 2 * self.size, pause);
        self.await_count(&format!("shared {}", self.shared), self.size, pause);
        self.await_count("synced", self.size, pause);
    }

    fn await_count(&mut self, command: &str, count: usize, pause: Duration) {
        let began = Instant::now();
        loop {
            let found = self.ask(command);
            if found >= count {
                return;
            }
            assert!(began.elapsed() < TIMEOUT, "{command}: {found} of {count}");
            std::thread::sleep(pause);
        }
    }

    /// The sum of the answers of all processes.
    fn ask(&mut self, command: &str) -> usize {
        let answer = |(process, output): &mut (Child, BufReader<ChildStdout>)| {
            writeln!(process.stdin.as_mut().expect("a pipe"), "{command}").expect("it runs");

            let mut line = String::new();
            output.read_line(&mut line).expect("it answers");
            line.trim().parse::<usize>().expect("a count")
        };
        self.holders.iter_mut().map(answer).sum()
    }

    fn spread(&self) -> Vec<usize> {
        let subscriptions =
            |server: &Agent| server.gauge("views.subscriptions").unwrap_or(0.0) as usize;
        self.servers.iter().map(subscriptions).collect()
    }

    fn start_agents(&mut self) {
        // One for each server and for the lock on its directory.
        let max_agents = (raise_open_files() as usize - 1_000) / 4;
        let each = self.size.div_ceil(self.size.div_ceil(max_agents));

        for first in (0..self.size).step_by(each) {
            let numbers = [first, self.size.min(first + each), self.size];
            let mut command = Command::new(std::env::current_exe().expect("this program"));
            command.arg("hold").args(numbers.map(|it| it.to_string()));
            command.arg(&self.folder).arg(&self.members);

            let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
            let mut process = spawned.expect("this program runs");
            let output = BufReader::new(process.stdout.take().expect("a pipe"));
            self.holders.push((process, output));
        }
    }

    fn stop_agents(&mut self) {
        for (mut process, _) in self.holders.drain(..) {
            let _ = (process.kill(), process.wait());
        }
    }
}

impl Drop for FleetBench {
    fn drop(&mut self) {
        self.stop_agents();
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}
