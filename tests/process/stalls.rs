//! Real agents answer in time when a disk or a client stalls, and wait for a client that is only slow.

use super::hosts::Host;
use super::{Agent, LONG, SOON, Site, eventually, text};
use crate::http::{self, Answer, Request};
use muster_agent::http::route_permissions;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::thread;
use std::time::{Duration, Instant};
use test_support::agent::AgentLauncher;
use test_support::skip::{has, has_namespaces, has_programs};

const SHORT_HOLD: &str = r#"-hcl=performance { rpc_hold_timeout = "1s" }"#;
/// The guaranteed time of a server with that hold.
const DEADLINE: Duration = Duration::from_secs(11);
/// A client agent's further hold, and the allowance for a loaded host.
const SLACK: Duration = Duration::from_secs(4);

/// A file system of its own, mounted at a directory.
struct LoopVolume(PathBuf);

/// Every write to the volume hangs until this is dropped.
struct FrozenVolume<'a>(&'a LoopVolume);

impl LoopVolume {
    fn mount(at: PathBuf) -> LoopVolume {
        let volume = LoopVolume(at);
        let script = r#"mkdir "$0" && truncate -s 400M "$0.img" && mkfs.ext4 -q "$0.img" && mount -o loop "$0.img" "$0""#;
        assert!(volume.run(script), "the volume is mounted");
        volume
    }

    fn freeze(&self) -> FrozenVolume<'_> {
        assert!(self.run(r#"fsfreeze --freeze "$0""#));
        FrozenVolume(self)
    }

    fn run(&self, script: &str) -> bool {
        let status = Command::new("sh")
            .args(["-c", script])
            .arg(&self.0)
            .status();
        status.is_ok_and(|status| status.success())
    }
}

impl Drop for LoopVolume {
    fn drop(&mut self) {
        self.run(r#"umount --lazy "$0""#);
    }
}

impl Drop for FrozenVolume<'_> {
    fn drop(&mut self) {
        self.0.run(r#"fsfreeze --unfreeze "$0""#);
    }
}

fn await_cluster(agent: &Agent) {
    eventually("a write", LONG, || agent.put("up", "1"), || agent.said());
}

fn server(site: &Site) -> Agent {
    let flags = ["-server", "-bootstrap-expect=1", SHORT_HOLD];
    let server = site.agent(1, &flags).started();
    await_cluster(&server);
    server
}

fn archive_of(server: &Agent) -> Vec<u8> {
    let saved = server.get("/v1/snapshot").expect("a response");
    assert_eq!(saved.status, 200);
    saved.body
}

/// A request for each route, with a body that reaches the disk where one is needed.
fn every_request(archive: &[u8]) -> Vec<Request> {
    let mut requests = Vec::new();

    for (method, path, _) in route_permissions() {
        let body: &[u8] = match path {
            // One has no end, and the other ends the agent.
            "/v1/agent/monitor" | "/v1/agent/leave" => continue,
            "/v1/agent/service/register" => br#"{"Name":"late"}"#,
            "/v1/agent/check/register" => br#"{"Name":"late","TTL":"1h"}"#,
            "/v1/snapshot" => archive,
            _ => b"{}",
        };
        let takes_name = path.len() > 1 && path.ends_with('/');
        let name = if takes_name { "x" } else { "" };

        requests.push(Request {
            method: method.to_owned(),
            body: (method != "GET").then(|| body.to_vec()),
            ..Request::get(&format!("{path}{name}"), DEADLINE + SLACK)
        });
    }
    requests
}

/// Sends all `requests` at once. Returns the responses by method and path, and fails if one is missing.
fn answers(address: &str, requests: &[Request]) -> BTreeMap<String, Answer> {
    let answer = |request: &Request| {
        let name = format!("{} {}", request.method, request.path);
        match http::call(address, request) {
            Ok(answer) => (name, answer),
            Err(error) => panic!("{name} at {address}: {error}"),
        }
    };

    thread::scope(|scope| {
        let calls = Vec::from_iter(requests.iter().map(|it| scope.spawn(move || answer(it))));
        BTreeMap::from_iter(
            calls
                .into_iter()
                .map(|call| call.join().expect("a response")),
        )
    })
}

#[test]
fn a_body_that_never_comes_does_not_hold_up_a_response_that_needs_none() {
    let site = Site::new("missing-body");
    let agent = site.agent(1, &[]).started();
    let is_up = || agent.get("/v1/agent/version").is_some();
    eventually("a response", LONG, is_up, || agent.said());

    let request = Request {
        headers: vec![("Content-Length".to_owned(), "2".to_owned())],
        ..Request::get("/v1/agent/version", SOON)
    };
    let answer = http::call(&agent.http, &request).expect("a response");

    assert_eq!(
        (answer.status, answer.header("Connection")),
        (200, Some("close"))
    );
}

#[test]
#[ignore = "long tier"]
fn every_route_answers_in_time_on_a_hung_disk() {
    if !has_namespaces()
        || !has_programs(&["mkfs.ext4", "fsfreeze"])
        || !has("a loop device", "losetup --find")
    {
        return;
    }
    let site = Site::new("hung-disk");
    let volumes = ["n1", "n2"].map(|name| LoopVolume::mount(site.folder.join(name)));

    let server = server(&site);
    let join = format!("-retry-join={}", server.address);
    let client = site.agent(2, &[&join, SHORT_HOLD]).started();
    await_cluster(&client);
    let requests = every_request(&archive_of(&server));

    let _frozen = volumes.each_ref().map(LoopVolume::freeze);
    let of_agents = thread::scope(|scope| {
        let addresses = [&server.http, &client.http];
        let asking = addresses.map(|address| scope.spawn(|| answers(address, &requests)));
        asking.map(|it| it.join().expect("all responses"))
    });

    for answers in of_agents {
        for change in ["PUT /v1/agent/service/register", "PUT /v1/snapshot"] {
            let outcome = answers[change].header("X-Muster-Outcome");
            assert_eq!(outcome, Some("unknown"), "{change}");
        }
        let save = text(&answers["GET /v1/snapshot"].body);
        assert!(save.contains("its disk does not respond"), "{save}");
    }
}

#[test]
#[ignore = "long tier"]
fn a_restore_may_take_longer_than_the_deadline_while_it_moves() {
    const PARTS: u32 = 12;

    let site = Site::new("slow-restore");
    let server = server(&site);
    let archive = archive_of(&server);
    assert!(server.put("up", "2"));

    let mut stream = TcpStream::connect(&server.http).expect("a connection");
    stream.set_read_timeout(Some(LONG)).expect("a timeout");
    let head = format!(
        "PUT /v1/snapshot HTTP/1.1\r\nHost: l\r\nContent-Length: {}\r\n\r\n",
        archive.len()
    );
    stream.write_all(head.as_bytes()).expect("it is sent");

    for part in archive.chunks(archive.len() / PARTS as usize) {
        thread::sleep(DEADLINE / PARTS);
        stream.write_all(part).expect("it is sent");
    }

    let (status, _) = http::read_head(&mut BufReader::new(stream)).expect("a response");
    assert_eq!(status, "HTTP/1.1 200 OK");
    assert_eq!(server.value("up").as_deref(), Some("1"));
}

/// Limits a link to the least bandwidth that is supported.
const NARROW: &str = "root tbf rate 1mbit burst 4k latency 1s";

/// The response of the agent on `host`. With `upload`, the request is a `PUT` of that file.
fn curl(host: &Host, path: &str, upload: Option<&Path>) -> Output {
    let mut command = host.command("curl");
    command.args(["--silent", "--fail-with-body", "--max-time", "120"]);
    if let Some(file) = upload {
        command.arg("--upload-file").arg(file);
    }
    command.arg(format!("http://127.0.0.1:8500{path}"));
    command.output().expect("curl runs")
}

#[test]
#[ignore = "long tier"]
fn one_step_of_a_restore_may_take_longer_than_the_deadline_on_a_slow_link() {
    let probe = format!("unshare --net tc qdisc add dev lo {NARROW}");
    if !has_namespaces() || !has_programs(&["curl", "tc"]) || !has("a token bucket filter", &probe)
    {
        return;
    }
    let site = Site::new("restore-on-a-slow-link");
    let hosts = Host::pair("slow-restore").expect("two hosts");
    let logs = [0, 1].map(|at| site.folder.join(format!("n{at}.log")));
    let said = |at: usize| fs::read_to_string(&logs[at]).unwrap_or_default();

    let _servers = [0, 1].map(|at| {
        let name = format!("n{at}");
        AgentLauncher::through(hosts[at].muster())
            .flags(hosts[at].flags(&name, &site.folder.join(&name)))
            .flags(["-server", "-bootstrap-expect=2", SHORT_HOLD])
            .flags(["-hcl=limits { txn_max_req_len = 4194304 }"])
            .flags([format!("-retry-join={}", hosts[0].address)])
            .log_to(&logs[at])
            .start()
    });

    // After this, the next entry is the test's.
    for at in [0, 1] {
        let is_synced = || said(at).contains("Synced node info");
        eventually("it is registered", LONG, is_synced, || said(at));
    }
    let leader = text(&curl(&hosts[0], "/v1/status/leader", None).stdout);
    let is_leader = |host: &&Host| leader.contains(&host.address);
    let leader = hosts.iter().find(is_leader).expect("one of them");

    let archive = site.folder.join("archive");
    fs::write(&archive, curl(leader, "/v1/snapshot", None).stdout).expect("written");

    // An entry of 2.1 MB is ahead of the restore's first step for 17 s.
    let value = "eHh4".repeat(140_000);
    let set = |n| json!({"KV": {"Verb": "set", "Key": format!("big/{n}"), "Value": value}});
    let transaction = site.folder.join("transaction");
    fs::write(&transaction, Value::from_iter((0..5).map(set)).to_string()).expect("written");

    let mut narrowing = leader.command("tc");
    narrowing.args(format!("qdisc add dev wire {NARROW}").split(' '));
    assert!(narrowing.status().expect("tc runs").success());

    let last_index = || {
        let own = curl(leader, "/v1/agent/self", None).stdout;
        let own: Value = serde_json::from_slice(&own).expect("JSON");
        own["Stats"]["raft"]["last_log_index"].clone()
    };
    let before = last_index();

    thread::scope(|scope| {
        scope.spawn(|| curl(leader, "/v1/txn", Some(&transaction)));
        let is_in_log = || last_index() != before;
        eventually("the log has it", LONG, is_in_log, || said(0));

        let began = Instant::now();
        let restored = curl(leader, "/v1/snapshot", Some(&archive));
        assert!(restored.status.success(), "{}", text(&restored.stdout));
        assert!(began.elapsed() > DEADLINE, "the link was slow");
    });
}

#[test]
#[ignore = "long tier"]
fn a_restore_that_loses_its_quorum_midway_is_answered_in_time() {
    let site = Site::new("interrupted-restore");
    let hold = r#"-hcl=performance { rpc_hold_timeout = "4s" }"#;
    let first = site
        .agent(1, &["-server", "-bootstrap-expect=2", hold])
        .started();
    let join = format!("-retry-join={}", first.address);
    let second = site
        .agent(2, &["-server", "-bootstrap-expect=2", &join, hold])
        .started();
    await_cluster(&first);

    // It takes many pieces, and compresses to little.
    let value = "x".repeat(400_000);
    (0..60).for_each(|key| assert!(first.put(&format!("large/{key}"), &value)));
    let restore = Request {
        method: "PUT".to_owned(),
        body: Some(archive_of(&first)),
        ..Request::get("/v1/snapshot", LONG)
    };

    let address = first.http.clone();
    let restoring = thread::spawn(move || http::call(&address, &restore));
    let has_begun = || first.said().contains("restoring a snapshot");
    eventually("the restore", LONG, has_begun, || first.said());
    drop(second);

    let lost = Instant::now();
    let answer = restoring.join().expect("no panic").expect("a response");
    assert_eq!(
        answer.header("X-Muster-Outcome"),
        Some("unknown"),
        "{}",
        text(&answer.body)
    );
    assert!(lost.elapsed() < Duration::from_secs(14) + SLACK);
}

#[test]
#[ignore = "long tier"]
fn a_restore_without_a_leader_is_answered_in_time() {
    let site = Site::new("leaderless-restore");
    let archive = archive_of(&server(&site));

    // A restore repeats its writes for five holds, which would exceed the deadline of 14 s.
    let hold = r#"-hcl=performance { rpc_hold_timeout = "4s" }"#;
    let waiting = site
        .agent(2, &["-server", "-bootstrap-expect=3", hold])
        .started();
    let is_up = || waiting.get("/v1/status/leader").is_some();
    eventually("a response", LONG, is_up, || waiting.said());

    let restore = Request {
        method: "PUT".to_owned(),
        body: Some(archive),
        ..Request::get("/v1/snapshot", Duration::from_secs(14) + SLACK)
    };
    let answer = http::call(&waiting.http, &restore).expect("a response in time");
    assert_eq!(
        answer.header("X-Muster-Outcome"),
        Some("unknown"),
        "{}",
        text(&answer.body)
    );
}
