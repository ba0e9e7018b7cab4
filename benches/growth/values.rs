//! What the size of values costs, in states of 100 MB and 1 GB.

use super::agent::Agent;
use serde_json::Value;
use std::time::Duration;

const STATE_BYTES: [usize; 2] = [100_000_000, 1_000_000_000];
const VALUE_BYTES: [usize; 2] = [10_000, 400_000];
const MIB: f64 = (1 << 20) as f64;

pub fn print_table() {
    println!(
        "| state | value | `RssAnon` | µs per small write | µs per `?keys&separator=/` | a list adds at the server | at a client agent |"
    );
    println!("|---|---|---|---|---|---|---|");

    for state_bytes in STATE_BYTES {
        for value_bytes in VALUE_BYTES {
            print_row(state_bytes, value_bytes);
        }
    }
}

fn print_row(state_bytes: usize, value_bytes: usize) {
    let server = Agent::server();
    let client = Agent::client_of(&server);
    let value = Value::from("x".repeat(value_bytes - 2));
    server.put_all(state_bytes / value_bytes, |number| {
        (
            format!("/v1/kv/tree/{}/{number}", number % 10),
            value.clone(),
        )
    });
    server.settle();
    let resident = server.memory();

    let mut connection = server.connect();
    let write = server.cost_of(101, |number| {
        connection.put(("/v1/kv/small".to_owned(), number.into()));
    });
    // Each has another prefix, because an identical list would be shared.
    let names = server.cost_of(5, |number| {
        connection.get(&format!("/v1/kv/{}?keys&separator=/", &"tree/"[..=number]));
    });

    let [direct, _] = added_by_list(&server, [&server, &client], state_bytes);
    let [relayed, at_client] = added_by_list(&client, [&server, &client], state_bytes);
    println!(
        "| {} MB | {} kB | {:.0} MiB | {:.0} | {:.0} | {:.0} MiB | {:.0} MiB |",
        state_bytes / 1_000_000,
        value_bytes / 1_000,
        resident / MIB,
        write.micros,
        names.micros,
        direct.max(relayed) / MIB,
        at_client / MIB
    );
}

/// The peak of the memory that each of `watched` gains while the whole tree is read through `agent`.
fn added_by_list(agent: &Agent, watched: [&Agent; 2], state_bytes: usize) -> [f64; 2] {
    let before = watched.map(Agent::memory);
    let mut reader = agent.connect();

    std::thread::scope(|scope| {
        let reading = scope.spawn(|| {
            reader.send("GET", "/v1/kv/tree/?recurse", "");
            assert!(reader.skim().ok().length > state_bytes as u64);
        });

        let mut added = [0.0; 2];
        while !reading.is_finished() {
            for (place, agent) in watched.iter().enumerate() {
                added[place] = f64::max(added[place], agent.memory() - before[place]);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        added
    })
}
