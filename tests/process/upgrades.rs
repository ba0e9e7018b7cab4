//! Finalizing an upgrade, on the data directories of earlier releases. `mixed.rs` has the tests that
//! need their binaries.

use super::stored::{SERVER, Stored, V0_1_0, V0_3_0};
use super::{Agent, LONG, Site, eventually, text};
use serde_json::{Value, json};
use std::path::Path;

impl Agent {
    pub(super) fn upgrade_status(&self) -> Value {
        self.json("/v1/operator/upgrade").unwrap_or_default()
    }

    pub(super) fn await_level(&self, level: u8) {
        let is_active = || self.upgrade_status()["ActiveLevel"] == level;
        eventually(
            &format!("level {level} is in force"),
            LONG,
            is_active,
            || self.said(),
        );
    }

    /// Registers the instance `name` with a `Locality` and `Ports`.
    pub(super) fn register_located(&self, name: &str) {
        let service = json!({
            "Name": name,
            "Locality": {"Region": "eu", "Zone": "eu-1"},
            "Ports": [{"Name": "http", "Port": 80, "Default": true}],
        });
        self.must("", "PUT /v1/agent/service/register", &service);
    }

    /// Waits until the catalog shows that instance with both fields, and no reserved key.
    pub(super) fn await_located(&self, name: &str, query: &str) {
        let read = || {
            self.json(&format!("/v1/health/service/{name}?{query}"))
                .unwrap_or_default()
        };
        let is_whole = || {
            let service = read()[0]["Service"].clone();
            service["Locality"]["Zone"] == "eu-1"
                && service["Ports"][0]["Port"] == 80
                && service["Meta"].is_null()
        };
        eventually("the instance has its fields", LONG, is_whole, || {
            format!("{}{}", read(), self.said())
        });
    }
}

/// How often the files of `directory` contain a reserved metadata key.
fn reserved_keys_in(directory: &Path) -> usize {
    let files = std::fs::read_dir(directory).expect("a directory").flatten();
    let contents = files.filter_map(|file| std::fs::read(file.path()).ok());

    contents
        .map(|bytes| text(&bytes).matches("consul-field-zone").count())
        .sum()
}

#[test]
fn an_upgraded_cluster_keeps_its_formats_until_it_is_finalized() {
    let stored = Stored::unpack(V0_3_0);
    let mut server = stored.start(1, "s1", "server", &SERVER, "");
    let log = stored.path("server/raft/wal");
    let archive = stored.path("new.snap").display().to_string();

    server.register_located("before");
    server.await_located("before", "");
    let keys_before = reserved_keys_in(&log);
    assert!(keys_before > 0, "the log has the layout of 0.3.0");

    server.says(
        "operator upgrade status",
        &[
            "Finalized:         false",
            "4 of 8",
            "0.3.0",
            "Finalizes In:      23h59m",
        ],
    );
    server.says(
        "doctor",
        &["The upgrade is not finalized", "operator upgrade finalize"],
    );
    server.says(
        &format!("snapshot save {archive}"),
        &["Readable by muster 0.1.0 or later"],
    );

    server.says(
        "operator upgrade finalize",
        &["Finalized:         true", "8 of 8", "exit 0"],
    );
    server.says(
        "operator upgrade finalize",
        &["Finalized:         true", "exit 0"],
    );
    assert!(!server.run("", "doctor", &[]).1.contains("not finalized"));

    server.register_located("after");
    server.await_located("after", "");
    assert_eq!(reserved_keys_in(&log), keys_before);
    server.says(
        &format!("snapshot save {archive}"),
        &["Readable by muster 0.4.0 or later"],
    );

    let inspected = super::muster()
        .args(["snapshot", "inspect", "-format=json", &archive])
        .output();
    let inspected: Value =
        serde_json::from_slice(&inspected.expect("it runs").stdout).expect("JSON");
    assert_eq!(inspected["OldestRelease"], "0.4.0");

    server.kill();
    server.start();
    server.await_level(8);
    server.await_located("before", "");
    server.await_located("after", "");
}

#[test]
#[ignore = "long tier"]
fn the_delay_continues_after_a_crash_and_follows_a_reload() {
    let stored = Stored::unpack(V0_3_0);
    let file = stored.path("delay.hcl");
    let set_delay = |delay: &str| {
        std::fs::write(&file, format!("upgrade {{ finalize_delay = \"{delay}\" }}"))
            .expect("a file")
    };
    set_delay("100s");

    let config = format!("-config-file={}", file.display());
    let mut server = stored.start(1, "s1", "server", &[SERVER[0], SERVER[1], &config], "");

    let saved_millis = || {
        let saved = std::fs::read_to_string(stored.path("server/upgrade-timer")).ok()?;
        saved.split_whitespace().nth(2)?.parse::<u64>().ok()
    };
    eventually(
        "the count is saved",
        LONG,
        || saved_millis() >= Some(5_000),
        || server.said(),
    );

    server.kill();
    server.start();
    let mut left = None;
    let is_counting = || {
        left = server.upgrade_status()["FinalizesInSeconds"].as_u64();
        left.is_some()
    };
    eventually("it counts again", LONG, is_counting, || server.said());
    assert!(left <= Some(95), "{left:?}");
    assert_eq!(server.upgrade_status()["Finalized"], false);

    set_delay("1s");
    server.says("reload", &["exit 0"]);
    server.await_level(8);
    eventually(
        "the count is removed",
        LONG,
        || saved_millis().is_none(),
        || server.said(),
    );
}

#[test]
fn a_cluster_of_the_first_release_is_not_taken_for_a_new_one() {
    let stored = Stored::unpack(V0_1_0);
    let server = stored.start(1, "s1", "server", &SERVER, "");

    server.await_level(4);
    assert!(server.put("a", "1"));
    assert_eq!(server.upgrade_status()["Finalized"], false);
}

#[test]
#[ignore = "long tier"]
fn an_archive_of_level_5_waits_for_the_upgrade_to_be_finalized() {
    let site = Site::new("newer-archive");
    let new = site.agent(1, &SERVER).started();
    new.await_level(8);
    new.register_located("web");
    new.await_located("web", "");

    let archive = site.folder.join("new.snap").display().to_string();
    new.says(&format!("snapshot save {archive}"), &["format level 5"]);

    // A client agent knows only what the servers announce, which is the newest level already.
    let stored = Stored::unpack(V0_3_0);
    let server = stored.start(1, "s1", "server", &SERVER, "");
    let join = format!("-retry-join={}", server.address);
    let client = stored.start(2, "c1", "client", &[&join], "");

    let restore = format!("snapshot restore {archive}");
    for agent in [&server, &client] {
        let (code, printed) = agent.run("", &restore, &[]);
        assert!(
            code == 1 && printed.contains("muster operator upgrade finalize"),
            "{printed}"
        );
    }

    client.says("operator upgrade finalize", &["exit 0"]);
    client.says(&restore, &["exit 0"]);
    client.await_located("web", "");
}

#[test]
fn the_catalog_refuses_reserved_metadata_keys_by_name() {
    let site = Site::new("reserved-keys");
    let server = site.agent(1, &SERVER).started();
    server.await_level(8);

    let meta = json!({"consul-field-owner": "ops"});
    let writes = [
        (
            "catalog/register",
            json!({"Node": "a", "Address": "192.0.2.1", "NodeMeta": meta}),
        ),
        (
            "catalog/register",
            json!({"Node": "a", "Address": "192.0.2.1", "Service": {"Service": "web", "Meta": meta}}),
        ),
        (
            "txn",
            json!([{"Node": {"Verb": "set", "Node": {"Node": "a", "Address": "192.0.2.1", "Meta": meta}}}]),
        ),
        (
            "txn",
            json!([{"Service": {"Verb": "set", "Node": "n1", "Service": {"Service": "web", "Meta": meta}}}]),
        ),
    ];

    for (path, body) in writes {
        let answer = server.ask("", &format!("PUT /v1/{path}"), &body.to_string());
        assert_eq!(answer.status, 400, "{body}");
        assert!(
            text(&answer.body).contains("consul-field-owner"),
            "{}",
            text(&answer.body)
        );
    }
}

#[test]
#[ignore = "long tier"]
fn a_failed_write_names_its_outcome() {
    let cluster = super::cluster::Cluster::formed("outcomes");
    let outcome = |agent: &Agent, line: &str, body: &str| {
        let answer = agent.ask("", line, body);
        assert_eq!(answer.status, 500, "{}", text(&answer.body));
        crate::http::header(&answer.headers, "X-Muster-Outcome")
            .expect("the header")
            .to_owned()
    };

    assert_eq!(
        outcome(
            &cluster.client,
            "PUT /v1/session/create",
            r#"{"Node": "nobody"}"#
        ),
        "rejected"
    );
    assert_eq!(
        outcome(&cluster.client, "PUT /v1/kv/a?dc=nowhere", "1"),
        "no-effect"
    );

    let nobody = "11111111-2222-3333-4444-555555555555";
    for agent in cluster.servers.iter().chain([&cluster.client]) {
        let answer = agent.ask("", &format!("PUT /v1/kv/a?acquire={nobody}"), "");
        assert_eq!(answer.header("X-Muster-Error"), Some("session-not-found"));
        assert_eq!(
            text(&answer.body),
            format!("raft apply failed: invalid session \"{nobody}\"")
        );
    }

    // The leader appends the write before it notices that its followers are frozen, or it refuses it.
    let leader = cluster.leader();
    for (_, follower) in cluster
        .servers
        .iter()
        .enumerate()
        .filter(|(at, _)| *at != leader)
    {
        follower.signal(rustix::process::Signal::STOP);
    }
    let leader = &cluster.servers[leader];
    let last_index = || {
        leader.json("/v1/agent/self").expect("it answers")["Stats"]["raft"]["last_log_index"]
            .clone()
    };

    let before = last_index();
    match outcome(leader, "PUT /v1/kv/a", "1").as_str() {
        "unknown" => assert_ne!(last_index(), before),
        other => assert_eq!(other, "no-effect"),
    }
}
