//! A snapshot and a client agent's data directory that Consul 1.10 has written.

use super::{Agent, ROOT, Site, server};
use serde_json::{Map, Value, json};
use std::fs;
use std::process::Command;

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/consul");
const MANAGEMENT: &str = "sample-root-secret";

/// Removes the rows that an import leaves out or adds, and the fields that depend on the release.
fn comparable(value: &mut Value) {
    let is_apart = |row: &Value| {
        let has = |field: &str, parts: &[&str]| {
            row[field]
                .as_str()
                .is_some_and(|text| parts.iter().any(|part| text.contains(part)))
        };
        has("Node", &["n1"])
            || has("ServiceID", &["sidecar"])
            || has("Name", &["builtin/", "legacy-"])
            || has("SecretID", &[ROOT])
            || row["ExpirationTime"].is_string()
    };
    match value {
        Value::Array(rows) => {
            rows.retain(|row| !is_apart(row));
            rows.iter_mut().for_each(comparable);
            rows.sort_by_key(|row| row.is_object().then(|| row.to_string()));
        }
        Value::Object(fields) => {
            let (is_token, is_large) = (
                fields.contains_key("AccessorID"),
                fields.get("Key").is_some_and(|key| key == "app/large"),
            );
            // Muster shows a session's older list of checks as part of the newer one.
            if let Some(checks) = fields
                .contains_key("NodeChecks")
                .then(|| fields.remove("Checks"))
                .flatten()
            {
                fields.insert("NodeChecks".to_owned(), checks);
            }
            fields.values_mut().for_each(comparable);
            fields.retain(|name, value| match name.as_str() {
                "Legacy" | "Rules" => !is_token,
                "Policies" | "Tags" => value.get(0).is_some(),
                "Index" => false,
                "Value" => !is_large,
                name => name != "consul" && !name.ends_with("-proxy"),
            });
        }
        _ => {}
    }
}

/// The result of a prepared query shows no secret of a check's definition.
fn mask_headers(result: &mut Value) {
    fn rows<'a>(of: &'a mut Value, field: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
        of.get_mut(field)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
    }

    for check in rows(result, "Nodes").flat_map(|node| rows(node, "Checks")) {
        let headers = check
            .pointer_mut("/Definition/Header")
            .and_then(Value::as_object_mut);
        for values in headers.into_iter().flat_map(|it| it.values_mut()) {
            values.as_array_mut().unwrap().fill("***".into());
        }
    }
}

#[test]
fn a_restored_snapshot_answers_as_consul_did() {
    let site = Site::new("consul-snapshot");
    let (mut agent, file) = (server(&site, &[]), format!("{SAMPLES}/sample.snap"));
    let inspected: Value =
        serde_json::from_str(&agent.prints("", "snapshot inspect -format=json", &[&file]))
            .expect("JSON");
    assert_eq!(
        inspected["Import"][0],
        json!({"Action": "taken", "Rows": "keys", "Count": 17, "Reason": ""})
    );
    assert!(
        agent
            .prints(ROOT, "snapshot restore", &[&file])
            .contains("Left out: proxies and gateways")
    );
    agent.kill();
    agent.start();
    agent.until("it leads again", || agent.leader().is_some());
    let (lines, mut differences) = (
        fs::read_to_string(format!("{SAMPLES}/answers.jsonl")).expect("the answers"),
        Vec::new(),
    );
    for (path, mut consuls) in lines
        .lines()
        .flat_map(|line| serde_json::from_str::<Map<String, Value>>(line).expect("JSON"))
    {
        for (name, token) in consuls
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(name, _)| path == "may" && *name != "expires")
        {
            for (line, status) in token
                .as_object()
                .into_iter()
                .flatten()
                .filter(|(line, _)| *line != "secret")
            {
                assert_eq!(
                    *status,
                    agent.ask(&super::string(&token["secret"]), line, "").status,
                    "{name}: {line}"
                );
            }
        }
        if path == "may" || consuls["body"]["ExpirationTime"].is_string() {
            continue;
        }
        let answer = agent.ask(MANAGEMENT, &format!("GET {path}"), "");
        let mut ours = serde_json::from_slice(&answer.body).unwrap_or_default();
        [&mut ours, &mut consuls["body"]]
            .into_iter()
            .for_each(comparable);
        if path.ends_with("/execute") {
            mask_headers(&mut consuls["body"]);
        }
        if consuls["status"] != answer.status || answer.status == 200 && ours != consuls["body"] {
            differences.push(format!("{path}\n{ours}\n{}", consuls["body"]));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert_eq!(agent.ask("", "PUT /v1/acl/bootstrap", "").status, 403);
}

#[test]
fn a_cut_snapshot_or_that_of_another_datacenter_changes_nothing() {
    let site = Site::new("consul-snapshot-refused");
    let (agent, whole, cut) = (
        server(&site, &["-datacenter=east"]),
        format!("{SAMPLES}/sample.snap"),
        site.folder.join("cut"),
    );
    fs::write(&cut, &fs::read(&whole).expect("the sample")[..9_000]).expect("written");
    agent.must(ROOT, "PUT /v1/kv/own", &json!(1));
    for (file, why) in [
        (whole.as_str(), "datacenter \"dc1\", and this is \"east\""),
        (cut.to_str().expect("UTF-8"), "cut off"),
    ] {
        let (code, printed) = agent.run(ROOT, "snapshot restore", &[file]);
        assert!(code == 1 && printed.contains(why), "{printed}");
    }
    assert_eq!(
        agent.must(ROOT, "GET /v1/kv/?keys", &Value::Null),
        json!(["own"])
    );
}

#[test]
fn a_client_agent_takes_up_consuls_files_once_and_changes_only_what_it_must() {
    let site = Site::new("consul-data-dir");
    let (sample, own) = (format!("{SAMPLES}/client-data-dir"), site.folder.join("n2"));
    assert!(
        Command::new("cp")
            .args(["-r", &sample])
            .arg(&own)
            .status()
            .expect("cp runs")
            .success()
    );
    let heartbeat = json!({"CheckID": "node-ttl", "Status": "warning", "Output": "alive", "Expires": 1_u64 << 33});
    fs::write(
        own.join("checks/state").join("f".repeat(32)),
        heartbeat.to_string(),
    )
    .expect("written");
    let restart = |agent: &mut Agent| {
        agent.kill();
        agent.start();
        agent.until("it serves", || agent.json("/v1/agent/checks").is_some());
        let services = agent.json("/v1/agent/services").expect("the services");
        (
            services
                .as_object()
                .expect("a map")
                .keys()
                .cloned()
                .collect::<Vec<_>>()
                .join(" "),
            agent.json("/v1/agent/checks").expect("the checks"),
        )
    };
    let mut agent = site.agent(2, &[]);
    let (services, checks) = restart(&mut agent);
    assert_eq!(services, "in-maintenance meshed odd/id:1 web-1");
    assert_eq!(
        [
            &checks["node-ttl"]["Status"],
            &checks["web-http"]["Type"],
            &checks["_node_maintenance"]["Notes"]
        ],
        ["warning", "http", "whole node"]
    );
    assert!(
        checks["script"].is_null() && agent.said().contains("enable_script_checks"),
        "{}",
        agent.said()
    );
    let compared = super::text(
        &Command::new("diff")
            .args(["-rq", &sample])
            .arg(&own)
            .env("LC_ALL", "C")
            .output()
            .expect("diff runs")
            .stdout,
    );
    assert!(!compared.contains(&sample), "{compared}");

    agent.must("", "PUT /v1/agent/service/deregister/web-1", &Value::Null);
    assert_eq!(restart(&mut agent).0, "in-maintenance meshed odd/id:1");
    let is_of_web = |file: fs::DirEntry| {
        fs::read_to_string(file.path()).is_ok_and(|text| text.contains(r#""ID":"web-1""#))
    };
    agent.until("Consul's file is gone too", || {
        !fs::read_dir(own.join("services"))
            .expect("a folder")
            .flatten()
            .any(is_of_web)
    });

    // Consul has run here again, and has deregistered a service.
    fs::write(own.join("serf/local.snapshot"), "clock: 2\n").expect("written");
    let files = fs::read_dir(own.join("services"))
        .expect("a folder")
        .flatten()
        .map(|file| file.path());
    files
        .filter(|file| {
            fs::read_to_string(file)
                .is_ok_and(|text| text.starts_with('{') && text.contains("odd/id"))
        })
        .for_each(|file| fs::remove_file(file).expect("removed"));
    assert_eq!(restart(&mut agent).0, "in-maintenance meshed");
}
