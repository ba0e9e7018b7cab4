//! Fills a catalog with instances on external nodes.

use crate::agent::Connection;
use serde_json::{Value, json};

const NODES: usize = 1_000;
/// Consul's limit.
const MAX_OPERATIONS: usize = 64;

fn commit(server: &mut Connection, operations: impl Iterator<Item = Value>) {
    for batch in Vec::from_iter(operations).chunks(MAX_OPERATIONS) {
        server.put(("/v1/txn".to_owned(), batch.into()));
    }
}

fn address(network: u8, number: usize) -> String {
    format!("10.{network}.{}.{}", number / 250, number % 250 + 1)
}

fn instance(service: &str, number: usize, version: usize) -> Value {
    json!({
        "ID": format!("{service}-{number}"), "Service": service, "Address": address(100, number), "Port": 8080,
        "Tags": ["http"], "Meta": {"version": version.to_string()},
    })
}

pub fn add_nodes(server: &mut Connection) {
    let node = |number| json!({"Node": {"Verb": "set", "Node": {"Node": format!("n{number}"), "Address": address(1, number)}}});
    commit(server, (0..NODES).map(node));
}

/// Adds services by name and size. Each instance has a passing check.
pub fn add_services(server: &mut Connection, services: impl Iterator<Item = (String, usize)>) {
    let mut first_node = 0;
    let mut operations = Vec::new();

    for (service, size) in services {
        for number in 0..size {
            let (node, id) = (
                format!("n{}", (first_node + number) % NODES),
                format!("{service}-{number}"),
            );
            let check = json!({
                "Node": node, "CheckID": id, "Name": "http", "Status": "passing", "ServiceID": id,
                "Output": "HTTP GET /health: 200 OK",
            });
            operations.push(json!({"Service": {"Verb": "set", "Node": node, "Service": instance(&service, number, 0)}}));
            operations.push(json!({"Check": {"Verb": "set", "Check": check}}));
        }
        first_node += size;
    }
    commit(server, operations.into_iter());
}

/// Gives the first instance of a service that was added alone another version.
pub fn deploy(server: &mut Connection, service: &str, version: usize) {
    let set =
        json!({"Service": {"Verb": "set", "Node": "n0", "Service": instance(service, 0, version)}});
    commit(server, std::iter::once(set));
}
