//! The ways in which a cluster grows. Each fills a new agent, and then measures one small change.

use super::agent::{Agent, Usage};
use serde_json::{Value, json};

/// One way to grow.
pub struct Dimension {
    pub name: &'static str,
    /// How many units 1x is.
    pub base: usize,
    /// With so many units, over so many changes.
    pub measure: fn(usize, usize) -> Growth,
}

#[derive(Debug)]
pub struct Growth {
    /// Bytes for each unit.
    pub memory: f64,
    pub change: Usage,
}

pub const DIMENSIONS: [Dimension; 7] = [
    Dimension { name: "keys", base: 10_000, measure: keys },
    Dimension { name: "services", base: 100, measure: services },
    Dimension { name: "instances", base: 100, measure: instances },
    Dimension { name: "watchers", base: 100, measure: watchers },
    Dimension { name: "sessions", base: 100, measure: sessions },
    Dimension { name: "checks", base: 100, measure: checks },
    Dimension { name: "followed services", base: 50, measure: followed_services },
];

fn memory_each(agent: &Agent, units: usize, fill: impl FnOnce()) -> f64 {
    let before = agent.memory();
    fill();
    agent.settle();
    (agent.memory() - before) / units as f64
}

pub fn fill_keys(agent: &Agent, count: usize) {
    let set = |key| json!({"KV": {"Verb": "set", "Key": format!("app/{key:07}"), "Value": "eHh4".repeat(33)}});
    agent.put_all(count / 50, |batch| ("/v1/txn".to_owned(), (batch * 50..batch * 50 + 50).map(set).collect()));
}

pub fn instance(service: &str, number: usize, port: usize) -> (String, Value) {
    let id = format!("{service}-{number}");
    let check = json!({"CheckID": id, "Name": "alive", "ServiceID": id, "Status": "passing"});
    let service = json!({"ID": id, "Service": service, "Port": port});
    (
        "/v1/catalog/register".to_owned(),
        json!({"Node": format!("n{}", number / 20), "Address": "10.0.0.1", "Service": service, "Check": check}),
    )
}

/// Fills a server with `count` requests, and measures further ones.
fn of_requests(count: usize, changes: usize, fill: fn(usize) -> (String, Value), change: impl Fn(usize) -> (String, Value)) -> Growth {
    let agent = Agent::server();
    let (memory, mut writer) = (memory_each(&agent, count, || agent.put_all(count, fill)), agent.connect());
    Growth { memory, change: agent.cost_of(changes, |number| drop(writer.put(change(number)))) }
}

fn keys(count: usize, changes: usize) -> Growth {
    let agent = Agent::server();
    let (memory, mut writer) = (memory_each(&agent, count, || fill_keys(&agent, count)), agent.connect());
    Growth { memory, change: agent.cost_of(changes, |n| drop(writer.put((format!("/v1/kv/app/{:07}", n * 7_919 % count), json!(n))))) }
}

fn services(count: usize, changes: usize) -> Growth {
    fn service(number: usize, port: usize) -> (String, Value) {
        ("/v1/agent/service/register".to_owned(), json!({"Name": format!("s{number}"), "Port": port, "Check": {"TTL": "1h"}}))
    }
    of_requests(count, changes, |number| service(number, 1), |n| service(n % count, n + 2))
}

fn instances(count: usize, changes: usize) -> Growth {
    of_requests(count, changes, |number| instance("web", number, 1), |n| instance("web", n % count, n + 2))
}

fn sessions(count: usize, changes: usize) -> Growth {
    let create = |_| ("/v1/session/create".to_owned(), json!({"TTL": "1h"}));
    of_requests(count, changes, create, create)
}

fn checks(count: usize, changes: usize) -> Growth {
    fn check(number: usize, output: usize) -> (String, Value) {
        let (path, mut body) = instance(&format!("s{}", number / 10), number / 10, 1);
        (body["Check"]["CheckID"], body["Check"]["Output"]) = (json!(format!("c{number}")), json!(output.to_string()));
        (path, body)
    }
    of_requests(count, changes, |number| check(number, 0), |n| check(n % count, n + 1))
}

/// Changes the service `s0`, and waits for the news at `reader`.
fn watched_change(server: &Agent, reader: &Agent, changes: usize) -> Usage {
    let (mut writer, mut watcher) = (server.connect(), reader.connect());
    let mut index = watcher.get("/v1/health/service/s0").index;
    server.cost_of(changes, |n| {
        watcher.send("GET", &format!("/v1/health/service/s0?index={index}"), "");
        writer.put(instance("s0", 0, n + 2));
        index = watcher.receive().ok().index;
    })
}

fn watchers(count: usize, changes: usize) -> Growth {
    let (agent, mut open) = (Agent::server(), Vec::new());
    agent.connect().put(instance("s0", 0, 1));
    let index = agent.connect().get("/v1/health/service/s0").index;
    let memory = memory_each(&agent, count, || open = agent.open_watchers(count, |n| format!("/v1/health/service/w{n}?index={index}")));
    Growth { memory, change: watched_change(&agent, &agent, changes) }
}

fn followed_services(count: usize, changes: usize) -> Growth {
    let server = Agent::server();
    server.put_all(count, |number| instance(&format!("s{number}"), number, 1));
    let client = Agent::client_of(&server);
    let mut reader = client.connect();
    let memory = memory_each(&server, count, || (0..count).for_each(|n| drop(reader.get(&format!("/v1/health/service/s{n}?cached")))));
    Growth { memory, change: watched_change(&server, &client, changes) }
}
