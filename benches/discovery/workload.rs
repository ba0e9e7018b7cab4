//! One fixed amount of work on a cluster with client agents. A product that cannot keep the pace takes longer.

use crate::agent::{Agent, Connection, cluster_of, rpc_bytes_sent, wait_until};
use crate::{catalog, connect, percentile};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use serde_json::json;
use std::net::{Shutdown, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::sync::{Condvar, Mutex};
use std::thread;
use std::time::{Duration, Instant};

const SERVERS: usize = 3;
const CLIENT_AGENTS: usize = 4;
/// The service of rank `r` has `SERVICES / r` instances, and a share of the requests that falls likewise (Zipf's law).
const SERVICES: usize = 1_000;
/// Each client agent runs an instance of this many of the first services.
const LOCAL_SERVICES: usize = 25;
const WATCHERS: usize = 200;

const SECONDS: usize = 30;
const READS_PER_SECOND: usize = 20;
const DNS_QUERIES_PER_SECOND: usize = 20;
const HEARTBEATS_PER_SECOND: usize = 20;
const DEPLOYS_PER_SECOND: usize = 2;

const TIMEOUT: Duration = Duration::from_secs(60);

struct Outcome {
    cpu_seconds: f64,
    megabytes_sent: f64,
    memory_mib: f64,
    /// From each change to its last watcher.
    delays_ms: Vec<f64>,
}

/// The index of each watcher's last response.
#[derive(Default)]
struct WatcherIndexes {
    indexes: Mutex<Vec<u64>>,
    changed: Condvar,
}

pub fn compare(ours: &Path, theirs: &Path) {
    let names = [ours, theirs].map(version_of);
    let [mut ours, mut theirs] = [ours, theirs].map(run);

    println!(
        "| | {} | {} | ratio |\n|---|---|---|---|",
        names[0], names[1]
    );
    let mut row = |what: &str, of: fn(&mut Outcome) -> f64| {
        let (ours, theirs) = (of(&mut ours), of(&mut theirs));
        println!(
            "| {what} | {ours:.2} | {theirs:.2} | {:.1} |",
            theirs / ours
        );
    };
    row("CPU time of all agents, s", |it| it.cpu_seconds);
    row("sent from the servers' RPC ports, MB", |it| {
        it.megabytes_sent
    });
    row("`RssAnon` of all agents, MiB", |it| it.memory_mib);
    row("from a change to its last watcher: median, ms", |it| {
        percentile(&mut it.delays_ms, 50)
    });
    row("the same: p99, ms", |it| percentile(&mut it.delays_ms, 99));
    println!();
}

fn version_of(binary: &Path) -> String {
    let output = Command::new(binary).arg("version").output();
    let output =
        output.unwrap_or_else(|error| panic!("{}: {error}. Set CONSUL_BIN", binary.display()));
    let words = String::from_utf8_lossy(&output.stdout).into_owned();
    Vec::from_iter(words.split_whitespace().take(2)).join(" ")
}

fn name_of(rank: usize) -> String {
    format!("service-{rank}")
}

fn path_of(rank: usize) -> String {
    format!("/v1/health/service/{}?passing", name_of(rank))
}

/// The rank of the service that the request `number` is about. Both products get the same sequence.
fn popular(number: usize) -> usize {
    // Multiples of the golden ratio spread evenly, so that a short run has the distribution of a long one.
    let point = (number as f64 * 0.618_033_988_749_895).fract();
    let weight = |rank: usize| 1.0 / rank as f64;
    let mut left = point * (1..=SERVICES).map(weight).sum::<f64>();

    let found = (1..=SERVICES).find(|rank| {
        left -= weight(*rank);
        left < 0.0
    });
    found.unwrap_or(SERVICES)
}

fn run(binary: &Path) -> Outcome {
    let offline = |_: &str| vec!["-hcl=disable_update_check = true".to_owned()];
    let servers = cluster_of(binary, SERVERS, &offline);
    let join = ["-retry-join", &servers[0].address];
    let clients =
        Vec::from_iter((0..CLIENT_AGENTS).map(|_| Agent::start_binary(binary, &join, &offline)));
    fill(&servers[0], &clients);

    let all = || servers.iter().chain(&clients);
    let cpu_seconds = || all().map(Agent::cpu_time).sum::<Duration>().as_secs_f64();
    let seen = WatcherIndexes::default();
    seen.indexes.lock().expect("no panic").resize(WATCHERS, 0);

    thread::scope(|scope| {
        let mut sockets = Vec::new();
        for number in 0..WATCHERS {
            let connection = connect(&clients[number % CLIENT_AGENTS]);
            sockets.push(connection.socket());
            let seen = &seen;
            scope.spawn(move || watch(connection, number, seen));
            seen.await_all(&[number], 0);
        }
        thread::sleep(Duration::from_secs(2));

        let (cpu_before, bytes_before) = (cpu_seconds(), rpc_bytes_sent(&servers));
        let delays_ms = work(&clients, &seen);
        let outcome = Outcome {
            cpu_seconds: cpu_seconds() - cpu_before,
            megabytes_sent: (rpc_bytes_sent(&servers) - bytes_before) / 1e6,
            memory_mib: all().map(Agent::memory).sum::<f64>() / f64::from(1 << 20),
            delays_ms,
        };

        // No response is under way, so each watcher reads the end of its stream.
        thread::sleep(Duration::from_secs(2));
        sockets
            .iter()
            .for_each(|socket| _ = socket.shutdown(Shutdown::Both));
        outcome
    })
}

fn fill(server: &Agent, clients: &[Agent]) {
    let mut connection = server.connect();
    catalog::add_nodes(&mut connection);
    catalog::add_services(
        &mut connection,
        (1..=SERVICES).map(|rank| (name_of(rank), SERVICES / rank)),
    );

    for client in clients {
        let mut connection = client.connect();
        (1..=LOCAL_SERVICES).for_each(|rank| register(&mut connection, rank, 0));
    }
    wait_until("the catalog has the local instances", || {
        let listed = connection.get(&path_of(LOCAL_SERVICES)).body;
        let listed: Vec<serde_json::Value> = serde_json::from_slice(&listed).expect("a list");
        listed.len() == SERVICES / LOCAL_SERVICES + CLIENT_AGENTS
    });
}

fn register(agent: &mut Connection, rank: usize, version: usize) {
    let service = json!({
        "Name": name_of(rank), "Port": 8080, "Tags": ["http"], "Meta": {"version": version.to_string()},
        "Check": {"TTL": "10m", "Status": "passing"},
    });
    agent.put(("/v1/agent/service/register".to_owned(), service));
}

fn watch(mut connection: Connection, number: usize, seen: &WatcherIndexes) {
    let path = path_of(popular(number));
    let mut index = 0;

    loop {
        connection.send("GET", &format!("{path}&index={index}"), "");
        let answer = connection.skim();
        if answer.status == 0 {
            return;
        }

        index = answer.ok().index;
        seen.indexes.lock().expect("no panic")[number] = index;
        seen.changed.notify_all();
    }
}

impl WatcherIndexes {
    fn newest(&self, watchers: &[usize]) -> u64 {
        let indexes = self.indexes.lock().expect("no panic");
        watchers
            .iter()
            .map(|number| indexes[*number])
            .max()
            .unwrap_or(0)
    }

    /// Waits until `watchers` have a response that is newer than `index`.
    fn await_all(&self, watchers: &[usize], index: u64) {
        let is_behind =
            |indexes: &mut Vec<u64>| watchers.iter().any(|number| indexes[*number] <= index);
        let waited = self.changed.wait_timeout_while(
            self.indexes.lock().expect("no panic"),
            TIMEOUT,
            is_behind,
        );
        assert!(
            !waited.expect("no panic").1.timed_out(),
            "a watcher has missed a change"
        );
    }
}

/// Makes `per_second` steps a second.
fn paced(per_second: usize, mut step: impl FnMut(usize)) {
    let start = Instant::now();
    for number in 0..SECONDS * per_second {
        let due = Duration::from_secs(number as u64) / per_second as u32;
        thread::sleep(due.saturating_sub(start.elapsed()));
        step(number);
    }
}

/// Returns the milliseconds from each change to its last watcher.
fn work(clients: &[Agent], seen: &WatcherIndexes) -> Vec<f64> {
    let connections = || Vec::from_iter(clients.iter().map(connect));

    thread::scope(|scope| {
        scope.spawn(|| {
            let mut agents = connections();
            paced(READS_PER_SECOND, |number| {
                _ = agents[number % CLIENT_AGENTS].get(&path_of(popular(number)))
            });
        });
        scope.spawn(|| {
            paced(DNS_QUERIES_PER_SECOND, |number| {
                resolve(&clients[number % CLIENT_AGENTS], popular(number))
            })
        });
        scope.spawn(|| {
            let mut agents = connections();
            paced(HEARTBEATS_PER_SECOND, |number| {
                let service = name_of(number / CLIENT_AGENTS % LOCAL_SERVICES + 1);
                let path = format!("/v1/agent/check/pass/service:{service}");
                agents[number % CLIENT_AGENTS].call("PUT", &path, "").ok();
            });
        });

        // One service after the other gets a new version, on one agent after the other.
        let mut agents = connections();
        let mut delays = Vec::new();
        paced(DEPLOYS_PER_SECOND, |number| {
            let rank = number / CLIENT_AGENTS % LOCAL_SERVICES + 1;
            let watchers =
                Vec::from_iter((0..WATCHERS).filter(|watcher| popular(*watcher) == rank));
            let (before, began) = (seen.newest(&watchers), Instant::now());

            register(&mut agents[number % CLIENT_AGENTS], rank, number + 1);
            seen.await_all(&watchers, before);
            delays.push(began.elapsed().as_secs_f64() * 1e3);
        });
        delays
    })
}

fn resolve(agent: &Agent, rank: usize) {
    let name = Name::from_ascii(format!("{}.service.consul.", name_of(rank))).expect("a name");
    let mut question = Message::query();
    question.add_query(Query::query(name, RecordType::A));

    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    socket
        .set_read_timeout(Some(TIMEOUT))
        .expect("an open socket");
    socket
        .send_to(
            &question.to_vec().expect("a query"),
            (agent.address.as_str(), 8600),
        )
        .expect("loopback takes it");

    let mut response = [0; 512];
    let length = socket.recv(&mut response).expect("the agent responds");
    let response = Message::from_vec(&response[..length]).expect("a response");
    assert!(!response.answers.is_empty(), "{response:?}");
}
