//! One client sends a large request while another reads a key every 10 ms.

use super::agent::{Agent, Usage, wait_until};
use super::dimensions::{fill_keys, instance};
use serde_json::json;
use std::time::{Duration, Instant};

/// Cost of the large request.
#[derive(Debug)]
pub struct Disturbance {
    pub longest_wait: Duration,
    pub cost: Usage,
    /// Response size in bytes.
    pub answer: u64,
}

fn beside_a_reader(agent: &Agent, large: impl Fn() -> u64 + Sync) -> Disturbance {
    let (mut bystander, mut longest_wait, mut answer) = (agent.connect(), Duration::ZERO, 0);
    let cost = agent.cost_of(1, |_| {
        std::thread::scope(|scope| {
            let large = scope.spawn(&large);
            while !large.is_finished() {
                let start = Instant::now();
                assert_eq!(bystander.get("/v1/kv/bystander?raw").body, b"here");
                longest_wait = longest_wait.max(start.elapsed());
                std::thread::sleep(Duration::from_millis(10));
            }
            answer = large.join().expect("it went well");
        });
    });
    Disturbance {
        longest_wait,
        cost,
        answer,
    }
}

/// Deletes a watched prefix. The reader continues for `afterwards`, while the rows are freed.
pub fn delete_prefix(keys: usize, afterwards: Duration) -> Disturbance {
    let agent = Agent::server();
    fill_keys(&agent, keys);
    beside_a_reader(&agent, || {
        let (mut writer, mut watcher) = (agent.connect(), agent.connect());
        let index = writer.get("/v1/kv/app/0000007").index;
        watcher.send("GET", &format!("/v1/kv/app/0000007?index={index}"), "");
        let answer = writer.call("DELETE", "/v1/kv/app/?recurse", "").ok();
        let (woken, list) = (
            watcher.receive(),
            writer.call("GET", "/v1/kv/app/?keys", ""),
        );
        assert_eq!(
            (woken.status, list.status, woken.index),
            (404, 404, list.index),
            "all keys go at one index"
        );
        std::thread::sleep(afterwards);
        answer.length
    })
}

/// Changes one instance of a service whose `path` is watched at the server, or at a client agent.
pub fn change_watched(
    instances: usize,
    watchers: usize,
    path: &str,
    at_client: bool,
) -> Disturbance {
    let server = Agent::server();
    server.put_all(instances, |number| instance("web", number, 1));
    let client = at_client.then(|| Agent::client_of(&server));
    let agent = client.as_ref().unwrap_or(&server);
    // Fill the client agent's cache before the watchers start.
    let index = agent.connect().get(&format!("{path}?cached")).index;
    let from_copy = if at_client && path.contains("/health/") {
        "&cached"
    } else {
        ""
    };
    let open = std::sync::Mutex::new(agent.open_watchers(watchers, |_| {
        format!("{path}?passing&index={index}{from_copy}")
    }));
    [agent, &server].into_iter().for_each(Agent::settle);
    beside_a_reader(agent, || {
        server.connect().put(instance("web", 7, 2));
        let answers: Vec<_> = open
            .lock()
            .expect("one user")
            .iter_mut()
            .map(|watcher| watcher.skim().ok())
            .collect();
        assert!(
            answers
                .iter()
                .all(|answer| answer.index > index && answer.length == answers[0].length)
        );
        answers[0].length
    })
}

/// Queries a template that repeats the first group of `regexp` 3,000 times for a name of `bytes`.
pub fn ask_template(regexp: &str, bytes: usize) -> Disturbance {
    let agent = Agent::server();
    let template = json!({"Type": "name_prefix_match", "Regexp": regexp});
    let query = json!({"Name": "g", "Template": template, "Service": {"Service": "${match(1)}".repeat(3_000)}});
    agent
        .connect()
        .call("POST", "/v1/query", &query.to_string())
        .ok();
    beside_a_reader(&agent, || {
        agent
            .connect()
            .call(
                "GET",
                &format!("/v1/query/g{}/execute", "a".repeat(bytes)),
                "",
            )
            .length
    })
}

/// Two clients concurrently request `path` with a regular expression that needs 25 ms for each of `checks` outputs.
pub fn ask_slow_filter(checks: usize, path: &str) -> Disturbance {
    let agent = Agent::server();
    register_long_outputs(&agent, checks);
    beside_a_reader(&agent, || {
        let mut clients = [agent.connect(), agent.connect()];
        clients
            .iter_mut()
            .zip(0..)
            .for_each(|(client, number)| client.send("GET", &slow_filter(path, number), ""));
        clients
            .iter_mut()
            .map(|client| client.receive().ok().length)
            .sum()
    })
}

/// Instances of `web` at `agent`, each with a check whose output is 4,000 times `a` or `b`, in no regular pattern.
pub fn register_long_outputs(agent: &Agent, checks: usize) {
    let output: String = (0..4_000_u64)
        .map(|n| if n.pow(3) % 1_009 % 2 == 0 { 'a' } else { 'b' })
        .collect();
    let service = |n| json!({"ID": format!("web{n}"), "Name": "web", "Check": {"TTL": "1h"}});
    agent.put_all(checks, |n| {
        ("/v1/agent/service/register".to_owned(), service(n))
    });
    agent.put_all(checks, |n| {
        (
            format!("/v1/agent/check/update/service:web{n}"),
            json!({"Status": "passing", "Output": output}),
        )
    });
    wait_until("the catalog has them", || {
        agent.connect().get("/v1/health/checks/web").length > 4_000 * checks as u64
    });
}

/// `path` ends where the selector of the output belongs. Different `number`s share no result.
pub fn slow_filter(path: &str, number: usize) -> String {
    format!("{path}Output%20matches%20%22%5Bab%5D*a%5Bab%5D%7B200%7Dc{number}%22")
}

/// Deletes a million keys by a transaction of 100 prefixes, each of which begins and ends among other keys.
pub fn delete_in_transaction() -> Disturbance {
    let agent = Agent::server();
    fill_keys(&agent, 2_000_000);
    agent.settle();
    let ops = || {
        (0..100)
            .map(|n| json!({"KV": {"Verb": "delete-tree", "Key": format!("app/{:03}", 2 * n)}}))
            .collect()
    };
    beside_a_reader(&agent, || {
        agent.connect().put(("/v1/txn".to_owned(), ops())).length
    })
}
