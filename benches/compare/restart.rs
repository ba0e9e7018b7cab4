//! The CPU time of a restart with a large catalog, against that of its snapshots.

use crate::agent::{Agent, wait_until};
use crate::results::Results;
use serde_json::{Value, json};
use std::fs;

const PER_NODE: usize = 10;
const SERVICES: usize = 1_000;

pub fn restart(results: &mut Results) {
    let instances: usize = std::env::args()
        .find_map(|arg| arg.parse().ok())
        .unwrap_or(1_000_000);
    let settings = format!(
        "{}/restart-{}.hcl",
        env!("CARGO_TARGET_TMPDIR"),
        std::process::id()
    );
    fs::write(&settings, r#"raft_snapshot_interval = "1h""#).expect("room on the disk");
    let mut server = Agent::start(&["-server", "-bootstrap", "-config-file", &settings]);
    server.put_all(instances / PER_NODE, |node| {
        ("/v1/txn".to_owned(), registration(node))
    });
    let (mut connection, before) = (server.connect(), idle_seconds(&server));
    connection.send("GET", "/v1/snapshot", "");
    let (index, archived) = (connection.skim().ok().index, idle_seconds(&server));
    fs::write(
        &settings,
        r#"raft_snapshot_interval = "1s" raft_snapshot_threshold = 10"#,
    )
    .expect("room on the disk");
    connection.call("PUT", "/v1/agent/reload", "").ok();
    wait_until("a snapshot has the whole catalog", || {
        let files = fs::read_dir(server.folder.join("raft/snapshots"))
            .expect("a server's directory")
            .flatten();
        files
            .filter_map(|file| file.file_name().into_string().ok())
            .any(|name| name.ends_with(".snapshot") && name > format!("{index:020}"))
    });
    let snapshot = idle_seconds(&server) - archived;
    server.kill();
    server.restart();
    wait_until("the server listens", || server.is_listening());
    assert!(
        server
            .connect()
            .get("/v1/health/service/service-0000")
            .length
            > 3
    );
    let restart = server.cpu_time().as_secs_f64();

    let what = format!("ms of CPU time for a server to restart and load {instances} instances");
    results.ratio(
        &what,
        "writing a Raft snapshot of them",
        [[restart * 1e3, snapshot * 1e3]],
    );
    results.ratio(
        &what,
        "serving `snapshot save` of them",
        [[restart * 1e3, (archived - before) * 1e3]],
    );
    fs::remove_file(settings).expect("it is ours");
}

/// A node and its instances, each with a check.
fn registration(node: usize) -> Value {
    let (name, address) = (
        format!("node-{node:06}"),
        std::net::Ipv4Addr::from(0x0a00_0000 + node as u32).to_string(),
    );
    let instances = (node * PER_NODE..).take(PER_NODE).flat_map(|number| {
        let service = format!("service-{:04}", number % SERVICES);
        let id = format!("{service}-{number:07}");
        let instance = json!({"ID": id, "Service": service, "Port": 8080, "Tags": ["v1", "primary"], "Meta": {"version": "1.4.2"}});
        let check = json!({"Node": name, "CheckID": format!("service:{id}"), "Name": service, "ServiceID": id, "Status": "passing"});
        [json!({"Service": {"Verb": "set", "Node": name, "Service": instance}}), json!({"Check": {"Verb": "set", "Check": check}})]
    });
    [json!({"Node": {"Verb": "set", "Node": {"Node": name, "Address": address}}})]
        .into_iter()
        .chain(instances)
        .collect()
}

fn idle_seconds(server: &Agent) -> f64 {
    server.settle();
    server.cpu_time().as_secs_f64()
}
