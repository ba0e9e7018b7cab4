//! Crowds of connections at a server that sees a machine of 64 MiB.

use super::preload::preload;
use super::{Agent, LONG, SOON, Site, eventually, text};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

const SMALL_MACHINE: &str = r#"
int open64(const char *path, int flags, int mode) {
    if (strcmp(path, "/proc/meminfo") == 0) path = getenv("MEMINFO");
    return syscall(SYS_openat, -100, path, flags, mode);
}
"#;

/// A head of this size makes a connection large, so that a few hundred fill the 22 MiB that they may take.
const PADDING: usize = 30_000;

/// `None` if the test is skipped.
fn small_server(site: &Site) -> Option<Agent> {
    let limits = r#"-hcl=limits { http_max_conns_per_client = 0 rpc_max_conns_per_client = 0 rpc_handshake_timeout = "5m" }"#;
    let mut agent = site.agent(1, &["-server", "-bootstrap-expect=1", limits]);
    if !cfg!(target_os = "linux") || !preload(site, &mut agent, SMALL_MACHINE) {
        return None;
    }

    let meminfo = site.folder.join("meminfo");
    fs::write(&meminfo, "MemTotal: 65536 kB\n").unwrap();
    agent
        .variables
        .push(("MEMINFO", meminfo.display().to_string()));

    agent.start();
    eventually("it leads", LONG, || agent.put("a", "1"), || agent.said());
    assert_eq!(agent.gauge("memory.limit_bytes"), Some(64 << 20));
    Some(agent)
}

/// A connection that is kept after its request.
struct KeptConnection(BufReader<TcpStream>);

impl KeptConnection {
    fn open(agent: &Agent) -> KeptConnection {
        let stream = TcpStream::connect(&agent.http).unwrap();
        stream.set_read_timeout(Some(LONG)).unwrap();
        KeptConnection(BufReader::new(stream))
    }

    fn get(agent: &Agent, path: &str, padding: usize) -> KeptConnection {
        let mut connection = KeptConnection::open(agent);
        let padding = "x".repeat(padding);
        let head =
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nX-Padding: {padding}\r\n\r\n");
        connection.0.get_mut().write_all(head.as_bytes()).unwrap();
        connection
    }

    /// The status and the body of its next response.
    fn response(&mut self) -> (u16, String) {
        let lines = (&mut self.0).lines().map(Result::unwrap);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let length = head
            .iter()
            .find_map(|it| it.strip_prefix("Content-Length: "));

        let mut body = vec![0; length.expect("a response").parse().unwrap()];
        self.0.read_exact(&mut body).unwrap();
        (head[0][9..12].parse().unwrap(), text(&body))
    }

    /// Whether the agent has neither responded nor closed it.
    fn is_quiet(&self) -> bool {
        let stream = self.0.get_ref();
        stream.set_nonblocking(true).unwrap();
        let peeked = stream.peek(&mut [0]);
        stream.set_nonblocking(false).unwrap();
        peeked.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    }
}

/// The path of a query that waits until the key `a` changes.
fn watch_path(agent: &Agent) -> String {
    let index = &agent.json("/v1/kv/a").unwrap()[0]["ModifyIndex"];
    format!("/v1/kv/a?index={index}")
}

fn metric(agent: &Agent, name: &str, owner: Option<&str>) -> f64 {
    let metrics = agent.json("/v1/agent/metrics").expect("metrics");
    let kinds = [("Gauges", "Value"), ("Counters", "Sum")];

    let found = kinds.into_iter().find_map(|(kind, field)| {
        let mut rows = metrics[kind].as_array()?.iter();
        let is_wanted = |row: &&Value| {
            row["Name"].as_str().unwrap().ends_with(name) && row["Labels"]["owner"] == json!(owner)
        };
        rows.find(is_wanted)?[field].as_f64()
    });
    found.unwrap_or_else(|| panic!("no {name} in {metrics}"))
}

#[test]
fn the_longest_idle_connections_are_closed_and_watchers_stay() {
    let site = Site::new("memory-idle");
    let Some(agent) = small_server(&site) else {
        return;
    };

    let path = watch_path(&agent);
    let mut watchers = Vec::from_iter((0..5).map(|_| KeptConnection::get(&agent, &path, 0)));
    agent.await_gauge("http.blocking_queries", watchers.len());

    let idle = |count| {
        Vec::from_iter((0..count).map(|_| {
            let mut connection = KeptConnection::get(&agent, "/v1/kv/a", PADDING);
            assert_eq!(connection.response().0, 200);
            connection
        }))
    };
    let older = idle(130);
    assert!(older.iter().all(KeptConnection::is_quiet));

    // A shorter pause does not count as idle.
    thread::sleep(Duration::from_millis(1_100));
    let newer = idle(80);

    eventually(
        "the oldest is closed",
        SOON,
        || !older[0].is_quiet(),
        || agent.said(),
    );
    assert!(
        older[100..]
            .iter()
            .chain(&newer)
            .all(KeptConnection::is_quiet)
    );
    assert!(metric(&agent, "memory.connections_closed", None) > 0.0);
    assert_eq!(metric(&agent, "memory.refused", Some("connections")), 0.0);

    assert!(agent.put("a", "2"));
    assert!(watchers.iter_mut().all(|it| it.response().0 == 200));
}

/// Adds watchers, first large and then small ones, until one is refused.
fn fill_with_watchers(agent: &Agent, path: &str) -> Vec<KeptConnection> {
    let mut watchers = Vec::new();

    for padding in [PADDING, 0] {
        loop {
            assert!(watchers.len() < 400, "none is refused");
            let mut watcher = KeptConnection::get(agent, path, padding);
            let is_parked = || agent.gauge("http.blocking_queries") > Some(watchers.len());

            // These surely fit.
            if watchers.len() > 150 {
                let is_decided = || !watcher.is_quiet() || is_parked();
                eventually("it waits or is refused", LONG, is_decided, || agent.said());
            }
            if !watcher.is_quiet() {
                assert_eq!(watcher.response().0, 503);
                break;
            }
            watchers.push(watcher);
        }
    }
    watchers
}

#[test]
fn silent_rpc_connections_are_turned_away_when_the_pool_is_full() {
    let site = Site::new("memory-rpc");
    let Some(agent) = small_server(&site) else {
        return;
    };
    let _watchers = fill_with_watchers(&agent, &watch_path(&agent));

    // The rest of the pool holds about 130, and the reserved places 256.
    let host = agent.address.as_str();
    let mut silent = Vec::from_iter((0..500).map(|_| TcpStream::connect((host, 8300)).unwrap()));

    let mut refusal = Vec::new();
    let last = silent.last_mut().unwrap();
    last.set_read_timeout(Some(LONG)).unwrap();
    last.read_to_end(&mut refusal).unwrap();
    assert!(text(&refusal).contains("as many connections as its memory limit allows"));
}

#[test]
fn a_server_full_of_watchers_serves_what_keeps_sessions_and_services_correct() {
    let site = Site::new("memory-full");
    let Some(agent) = small_server(&site) else {
        return;
    };
    let client = site
        .agent(2, &[&format!("-retry-join={}", agent.address)])
        .started();
    eventually(
        "it has joined",
        LONG,
        || client.put("b", "1"),
        || client.said(),
    );

    let put = |agent: &Agent, path: &str, body: &str| {
        let answer = agent.call("PUT", path, Some(body), LONG).unwrap();
        assert_eq!(answer.status, 200, "{path}: {}", text(&answer.body));
        serde_json::from_slice(&answer.body).unwrap_or(Value::Null)
    };
    let service = r#"{"Name": "web", "Check": {"TTL": "10m"}}"#;
    put(&agent, "/v1/agent/service/register", service);
    let session = put(
        &agent,
        "/v1/session/create",
        r#"{"TTL": "10m", "NodeChecks": []}"#,
    );
    let session = session["ID"].as_str().unwrap();
    put(&agent, &format!("/v1/kv/lock?acquire={session}"), "");

    let path = watch_path(&agent);
    let mut watchers = fill_with_watchers(&agent, &path);

    // Other agents' queries take the rest, and are then refused too.
    let mut forwarded = Vec::from_iter((0..40).map(|_| KeptConnection::get(&client, &path, 0)));
    let answered = || forwarded.iter().position(|it| !it.is_quiet());
    eventually(
        "one is refused",
        LONG,
        || answered().is_some(),
        || client.said(),
    );
    let refused = answered().unwrap();
    let (status, why) = forwarded[refused].response();
    assert!(
        status == 503 && why.contains("memory limit of a server (64 MiB)"),
        "{why}"
    );

    // More than the reserve holds, and each has buffers for its unfinished head.
    let _silent = Vec::from_iter((0..100).map(|_| {
        let mut connection = KeptConnection::open(&agent);
        let _may_be_closed = connection.0.get_mut().write_all(b"GET /");
        connection
    }));
    thread::sleep(Duration::from_millis(500));

    let (status, why) = KeptConnection::get(&agent, "/v1/kv/a", 0).response();
    assert!(
        status == 503 && why.contains("memory limit of this agent (64 MiB)"),
        "{why}"
    );

    put(&agent, &format!("/v1/session/renew/{session}"), "");
    put(&client, &format!("/v1/session/renew/{session}"), "");
    put(
        &agent,
        "/v1/agent/check/update/service:web",
        r#"{"Status": "passing"}"#,
    );
    assert_eq!(
        put(&agent, &format!("/v1/kv/lock?release={session}"), ""),
        true
    );
    put(&agent, "/v1/agent/service/deregister/web", "");

    assert!(metric(&agent, "memory.used_bytes", Some("connections")) > 21e6);
    assert!(metric(&agent, "memory.used_bytes", Some("reserve")) <= f64::from(1 << 20));
    assert!(metric(&agent, "memory.refused", Some("connections")) >= 4.0);
    let doctor = text(&agent.command(&["doctor"], &[]).stdout);
    for words in [
        "memory for connections and waiting queries is reached",
        "Raise the agent's memory limit",
        "\nconnections  ",
    ] {
        assert!(doctor.contains(words), "{doctor}");
    }

    assert!(client.put("a", "2"));
    assert!(watchers.iter_mut().all(|it| it.response().0 == 200));
    drop(watchers);
    eventually(
        "reads are served",
        LONG,
        || agent.value("a").is_some(),
        || agent.said(),
    );
}

#[test]
fn large_bodies_wait_their_turn_and_the_state_is_charged() {
    let site = Site::new("memory-bodies");
    let Some(agent) = small_server(&site) else {
        return;
    };
    let value = "x".repeat(400_000);

    // Together they announce more than connections may take.
    let head = format!(
        "PUT /v1/kv/large HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n",
        value.len()
    );
    let writers = Vec::from_iter((0..40).map(|_| {
        let mut connection = KeptConnection::open(&agent);
        connection.0.get_mut().write_all(head.as_bytes()).unwrap();
        connection
    }));

    let used = || metric(&agent, "memory.used_bytes", Some("connections"));
    eventually("some are admitted", LONG, || used() > 5e6, || agent.said());
    assert!(used() < 12e6 && agent.value("a").is_some());

    let write = |mut writer: KeptConnection| {
        writer.0.get_mut().write_all(value.as_bytes()).unwrap();
        writer.response()
    };
    let responses = thread::scope(|scope| {
        let writing = Vec::from_iter(writers.into_iter().map(|it| scope.spawn(move || write(it))));
        Vec::from_iter(writing.into_iter().map(|it| it.join().unwrap()))
    });
    let is_named = |(status, why): &(u16, String)| *status == 200 || why.contains("memory limit");
    assert!(responses.iter().all(is_named), "{responses:?}");
    assert!(responses.iter().filter(|it| it.0 == 200).count() > 10);

    // The history keeps the value that this replaces.
    assert!(agent.put("large", &"y".repeat(value.len())));
    let is_charged = |owner| metric(&agent, "memory.used_bytes", Some(owner)) >= 400e3;
    let is_settled = || used() < 1e6 && ["state", "history", "raft"].into_iter().all(is_charged);
    eventually(
        "the value has moved to its owners",
        LONG,
        is_settled,
        || agent.said(),
    );
}
