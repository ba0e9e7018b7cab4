//! This release reads the data of an earlier one: data directories, an archive and an export written by `fbae89b`,
//! compared with its recorded responses.

use super::{Agent, LONG, Site, eventually, text};
use crate::http::{Request, call};
use serde_json::{Map, Value};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const RELEASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/fbae89b");

/// Fields that change with each start of an agent.
const NEW_IN_EACH_LIFE: [&str; 5] = [
    "ModifyIndex",
    "CreateIndex",
    "LockIndex",
    "Coord",
    "Definition",
];
/// A check's status depends on how long its agent was down.
const OF_A_CHECK: [&str; 2] = ["Status", "Output"];

fn without(value: Value, fields: &[&str]) -> Value {
    match value {
        Value::Object(pairs) => {
            let kept = pairs
                .into_iter()
                .filter(|(name, _)| !fields.contains(&name.as_str()));
            Value::Object(
                kept.map(|(name, value)| (name, without(value, fields)))
                    .collect(),
            )
        }
        Value::Array(items) => Value::Array(
            items
                .into_iter()
                .map(|item| without(item, fields))
                .collect(),
        ),
        plain => plain,
    }
}

/// The agent's response to the request recorded under this name.
fn answer(agent: &Agent, name: &str) -> Option<Value> {
    let stored = |path: &str| Some(without(agent.json(path)?, &NEW_IN_EACH_LIFE));
    match name {
        "kv" => {
            let entries = agent.json("/v1/kv/?recurse")?;
            // It only shows that the agent accepts writes.
            Some(
                entries
                    .as_array()?
                    .iter()
                    .filter(|entry| entry["Key"] != "ready")
                    .cloned()
                    .collect(),
            )
        }
        "services" => agent.json("/v1/catalog/services"),
        "cache" => stored("/v1/health/service/cache"),
        "queries" => stored("/v1/query"),
        "sessions" => stored("/v1/session/list"),
        "autopilot" => stored("/v1/operator/autopilot/configuration"),
        "nodes" => {
            let nodes = agent.json("/v1/catalog/nodes")?;
            let mut names: Vec<String> = nodes
                .as_array()?
                .iter()
                .filter_map(|node| Some(node["Node"].as_str()?.to_owned()))
                .collect();
            names.sort();
            Some(names.into())
        }
        "own services" => stored("/v1/agent/services"),
        "own checks" => Some(without(stored("/v1/agent/checks")?, &OF_A_CHECK)),
        other => panic!("the record has an answer that this test does not ask for: {other}"),
    }
}

/// Waits until all of these responses match those of the earlier release.
fn same_answers(agent: &Agent, wanted: &Map<String, Value>, chosen: impl Fn(&str) -> bool) {
    for (name, value) in wanted.iter().filter(|(name, _)| chosen(name)) {
        let differs = || {
            format!(
                "\n{name}: stored {value}\nanswered {:?}{}",
                answer(agent, name).map(|v| v.to_string()),
                agent.said()
            )
        };
        eventually(
            "it answers as the release did",
            LONG,
            || answer(agent, name).as_ref() == Some(value),
            differs,
        );
    }
}

fn agent(site: &Site, host: u8, name: &str, folder: &Path, flags: &[&str]) -> Agent {
    let own = [
        format!("-node={name}"),
        format!("-data-dir={}", folder.display()),
    ];
    let flags: Vec<&str> = own
        .iter()
        .map(String::as_str)
        .chain(flags.iter().copied())
        .collect();
    let mut agent = site.agent(host, &[]);
    agent
        .flags
        .retain(|flag| !flag.starts_with("-node=") && !flag.starts_with("-data-dir="));
    agent.flags.extend(flags.into_iter().map(str::to_owned));
    agent.started()
}

#[test]
fn what_was_stored_with_the_release_opens_whole() {
    let site = Site::new("stored");
    let unpacked = Command::new("tar")
        .args(["-xzf", &format!("{RELEASE}.tar.gz"), "-C"])
        .arg(&site.folder)
        .status();
    assert!(unpacked.expect("tar runs").success());
    let record = std::fs::read(format!("{RELEASE}.json")).expect("the record");
    let record: Value = serde_json::from_slice(&record).expect("the record is JSON");
    let (of_server, of_client) = (
        record["server"].as_object().unwrap(),
        record["client"].as_object().unwrap(),
    );
    let stored = site.folder.join("f");

    let server = agent(
        &site,
        1,
        "s1",
        &stored.join("server"),
        &["-server", "-bootstrap-expect=1"],
    );
    eventually(
        "it leads",
        LONG,
        || server.put("ready", ""),
        || server.said(),
    );
    same_answers(&server, of_server, |_| true);
    let client = agent(
        &site,
        2,
        "c1",
        &stored.join("client"),
        &[&format!("-retry-join={}", server.address)],
    );
    same_answers(&client, of_client, |_| true);

    let fresh = agent(
        &site,
        3,
        "s1",
        &site.folder.join("fresh"),
        &["-server", "-bootstrap-expect=1"],
    );
    eventually("it leads", LONG, || fresh.put("ready", ""), || fresh.said());
    let archive = std::fs::read(stored.join("backup.snap")).expect("the archive");
    let restore = Request {
        method: "PUT".to_owned(),
        body: Some(archive),
        ..Request::get("/v1/snapshot", Duration::from_secs(30))
    };
    let restored = call(&fresh.http, &restore).expect("an answer");
    assert_eq!(restored.status, 200, "{}", text(&restored.body));
    // The rest concerns the agents of the original cluster.
    same_answers(&fresh, of_server, |name| {
        ["kv", "queries", "sessions", "cache", "autopilot"].contains(&name)
    });
    let imported = fresh.command(
        &["kv", "import"],
        &[&format!("@{}", stored.join("export.json").display())],
    );
    assert!(imported.status.success(), "{}", text(&imported.stderr));
}
