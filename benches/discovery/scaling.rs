//! Costs that must not grow with the size of a list, its kind or the number of tokens.

use crate::agent::{Agent, Connection, rpc_bytes_sent};
use crate::{catalog, connect, percentile};
use serde_json::{Value, json};
use std::fmt::Write;
use std::slice;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

const WATCHERS: usize = 1_000;
const TOKENS: usize = 300;
const ROUNDS: usize = 9;
const ROOT: &str = "the-secret-that-manages-all";

/// Blocking queries that are sent again after each response.
struct Watchers {
    connections: Vec<Connection>,
    path: String,
}

impl Watchers {
    fn open(connections: impl Iterator<Item = Connection>, path: &str) -> Watchers {
        let mut watchers = Watchers {
            connections: Vec::new(),
            path: path.to_owned(),
        };
        for mut connection in connections {
            let index = connection.get(path).index;
            connection.send("GET", &format!("{path}&index={index}"), "");
            watchers.connections.push(connection);
        }
        watchers
    }

    fn receive(&mut self) {
        for connection in &mut self.connections {
            let index = connection.skim().ok().index;
            connection.send("GET", &format!("{}&index={index}", self.path), "");
        }
        // The queries that were just sent belong to this change.
        thread::sleep(Duration::from_millis(200));
    }
}

pub fn measure() {
    let server = Agent::server();
    let client = Agent::client_of(&server);

    let mut connection = server.connect();
    catalog::add_nodes(&mut connection);
    for size in [3, 50, 1_000] {
        catalog::add_services(
            &mut connection,
            std::iter::once((format!("web{size}"), size)),
        );
    }
    server.put_all(1_000, |number| (format!("/v1/kv/app/{number}"), json!(0)));

    println!("| what | measured |\n|---|---|");
    bytes_per_change(&server, &client);
    unchanged_reads(&server, &client);
    watchers("at a server", &server, &server, &[&server]);
    watchers(
        "through a client agent",
        &server,
        &client,
        &[&server, &client],
    );
    drop((server, client));

    let [one, many] = [1, TOKENS].map(memory_with_tokens);
    println!(
        "| `RssAnon` of an agent with {TOKENS} watchers of 1,000 instances: one token, a token each | {one:.1} MiB, {many:.1} MiB |"
    );
}

fn health_of(size: usize) -> String {
    format!("/v1/health/service/web{size}?passing")
}

/// The median growth of `meter` for one `change` and what follows from it.
fn cost_of_change(
    watchers: &mut Watchers,
    meter: impl Fn() -> f64,
    mut change: impl FnMut(usize),
) -> f64 {
    static NEXT_VERSION: AtomicUsize = AtomicUsize::new(1);
    thread::sleep(Duration::from_millis(500));

    let costs = (0..ROUNDS).map(|_| {
        let before = meter();
        change(NEXT_VERSION.fetch_add(1, Ordering::Relaxed));
        watchers.receive();
        meter() - before
    });
    percentile(&mut Vec::from_iter(costs), 50)
}

fn bytes_per_change(server: &Agent, client: &Agent) {
    let mut writer = server.connect();
    let sent = || rpc_bytes_sent(slice::from_ref(server));
    let watcher_of = |path: &str| Watchers::open(std::iter::once(connect(client)), path);

    let instances = cost_of_change(&mut watcher_of(&health_of(1_000)), sent, |version| {
        catalog::deploy(&mut writer, "web1000", version);
    });
    let keys = cost_of_change(&mut watcher_of("/v1/kv/app/?recurse"), sent, |version| {
        writer.put(("/v1/kv/app/7".to_owned(), json!(version)));
    });
    println!(
        "| bytes to an agent for one change: among 1,000 instances, among 1,000 keys | {instances}, {keys} |"
    );
}

fn unchanged_reads(server: &Agent, client: &Agent) {
    const READS: usize = 500;
    let mut reader = connect(client);
    let mut cost = |size| {
        let before = server.micros() + client.micros();
        (0..READS).for_each(|_| _ = reader.get(&health_of(size)));
        (server.micros() + client.micros() - before) / READS as f64
    };

    let rounds = Vec::from_iter((0..ROUNDS).map(|_| [50, 1_000].map(&mut cost)));
    let [small, large] =
        [0, 1].map(|side| percentile(&mut Vec::from_iter(rounds.iter().map(|it| it[side])), 50));
    println!(
        "| CPU time of an unchanged read through an agent: 50 instances, 1,000 | {small:.0} µs, {large:.0} µs |"
    );
}

/// 120 kB of configuration.
fn large_value(version: usize) -> String {
    let mut text = format!("version: {version}\n");
    for number in 0..2_000_usize {
        let id = number.wrapping_mul(2_654_435_761) % (1 << 24);
        writeln!(
            text,
            "feature_{id:06x}:\n  enabled: true\n  url: http://svc{:03}.example",
            id % 500
        )
        .expect("a String");
    }
    text
}

fn watchers(place: &str, server: &Agent, asked: &Agent, involved: &[&Agent]) {
    let mut writer = server.connect();
    let micros_each = || involved.iter().map(|agent| agent.micros()).sum::<f64>() / WATCHERS as f64;
    let open = |path: &str| Watchers::open((0..WATCHERS).map(|_| connect(asked)), path);

    let [shared, small] = [1_000, 3].map(|size| {
        let service = format!("web{size}");
        cost_of_change(&mut open(&health_of(size)), micros_each, |version| {
            catalog::deploy(&mut writer, &service, version)
        })
    });

    let mut put = |version| {
        _ = writer
            .call("PUT", "/v1/kv/large", &large_value(version))
            .ok()
    };
    put(0);
    let key = cost_of_change(&mut open("/v1/kv/large?"), micros_each, put);

    println!(
        "| CPU time for each of {WATCHERS} watchers {place}: 1,000 instances, 3, a key of 120 kB | {shared:.0} µs, {small:.0} µs, {key:.0} µs |"
    );
}

/// Each token has a policy of its own.
fn memory_with_tokens(tokens: usize) -> f64 {
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{ROOT}" default = "{ROOT}" }} }}"#
    );
    let server = Agent::start(&["-server", "-bootstrap", &acl]);
    let client = Agent::start(&["-retry-join", &server.address, &acl]);

    let mut writer = server.connect();
    catalog::add_nodes(&mut writer);
    catalog::add_services(&mut writer, std::iter::once(("web1000".to_owned(), 1_000)));

    let secrets = Vec::from_iter((0..tokens).map(|number| {
        let name = format!("app-{number}");
        let rules = format!(
            r#"node_prefix "" {{ policy = "read" }} service "web1000" {{ policy = "read" }} service "{name}" {{ policy = "write" }}"#
        );
        writer.put(("/v1/acl/policy".to_owned(), json!({"Name": name, "Rules": rules})));

        let token = writer.put(("/v1/acl/token".to_owned(), json!({"Policies": [{"Name": name}]})));
        let token: Value = serde_json::from_slice(&token.body).expect("a token");
        token["SecretID"].as_str().expect("a secret").to_owned()
    }));

    let connections = secrets
        .iter()
        .cycle()
        .take(TOKENS)
        .map(|secret| connect(&client).with_header("X-Consul-Token", secret));
    let mut watchers = Watchers::open(connections, &health_of(1_000));
    cost_of_change(
        &mut watchers,
        || 0.0,
        |version| catalog::deploy(&mut writer, "web1000", version),
    );
    client.memory() / f64::from(1 << 20)
}
