//! `check live` against real processes. The clusters are on loopback addresses of their own, or in a private network.
#![allow(
    clippy::disallowed_methods,
    reason = "a test of real processes lives on the real clock"
)]

use test_support::skip;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const FOLDER: &str = env!("CARGO_TARGET_TMPDIR");

fn command(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_muster-sim"));
    command
        .args(line.split(' '))
        .current_dir(FOLDER)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// Returns the exit code and all output.
fn run(line: &str) -> (i32, String) {
    let output = command(line).output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned(),
    )
}

/// Runs a check until it has reported this many faults, and then presses Ctrl-C.
fn interrupt_after(faults: usize, line: &str) -> (i32, String) {
    let mut check = command(&format!("check live --for 10m --rate 100 {line}"))
        .spawn()
        .unwrap();
    let (mut remarks, mut text) = (BufReader::new(check.stderr.take().unwrap()), String::new());
    while text.matches(" s  ").count() < faults {
        assert!(remarks.read_line(&mut text).unwrap() > 0, "{text}");
    }
    kill_process(Pid::from_child(&check), Signal::INT).unwrap();
    remarks.read_to_string(&mut text).unwrap();
    let output = check.wait_with_output().unwrap();
    assert!(
        text.contains("interrupted: checking the history so far"),
        "{text}"
    );
    (
        output.status.code().unwrap(),
        text + &String::from_utf8_lossy(&output.stdout),
    )
}

fn history(name: &str) -> String {
    std::fs::read_to_string(format!("{FOLDER}/{name}")).unwrap()
}

/// Installs a server that runs a line of shell before each start. Returns its path.
fn server_script(name: &str, line: &str) -> String {
    let path = format!("{FOLDER}/{name}-{}", std::process::id());
    let script = format!(
        "#!/bin/sh\n{line}\nexec {} \"$@\"\n",
        env!("CARGO_BIN_EXE_sim")
    );

    // Another process writes it: a file that this one has open for writing cannot be executed.
    let install = r#"rm -f "$2.started"; printf %s "$1" >"$2"; chmod +x "$2""#;
    let installed = Command::new("sh")
        .args(["-c", install, "sh", &script, &path])
        .status();
    assert!(installed.unwrap().success());
    path
}

#[test]
#[ignore = "long tier"]
fn muster_passes_while_servers_are_killed_and_its_history_is_refused_once_a_value_is_changed() {
    let (code, text) = interrupt_after(
        2,
        "--start 3 --nemesis kill,pause --workload transactions --history killed.jsonl",
    );
    assert!(
        code == 0 && text.contains("kill s") && text.contains("Passed: "),
        "{text}"
    );
    let lines = history("killed.jsonl");
    assert!(
        [
            r#""op":"txn""#,
            r#""mode":"stale""#,
            r#""op":"cas""#,
            r#"{"fault":"kill"#
        ]
        .iter()
        .all(|it| lines.contains(it))
    );
    assert_eq!(run("check history killed.jsonl").0, 0);
    std::fs::write(
        format!("{FOLDER}/changed.jsonl"),
        lines.replacen(r#""found":{"value":""#, r#""found":{"value":"x"#, 1),
    )
    .unwrap();
    assert_eq!(run("check history changed.jsonl").0, 1);
}

#[test]
#[ignore = "long tier"]
fn a_server_that_cannot_restart_fails_the_check() {
    let server = server_script(
        "unrestartable",
        r#"[ -e "$0.started" ] && echo cannot open the log && exit 1; touch "$0.started""#,
    );
    let (code, text) = run(&format!(
        "check live --start 1 --binary {server} --nemesis crash --rate 40 --history dead.jsonl"
    ));
    assert!(
        code == 1 && text.contains("Failed: server s1") && text.contains("cannot open the log"),
        "{text}"
    );
    assert!(!text.contains("Passed"), "{text}");
}

#[test]
fn a_leader_that_answers_without_proof_is_caught_when_it_is_cut_off() {
    if skip::has(
        "a user namespace with a bridge",
        "unshare --net --map-root-user ip link add name b type bridge",
    ) {
        // On a busy host, leadership may have moved before the partition starts.
        let mut tries = (2..6).map(|faults| {
            interrupt_after(
                faults,
                "--start 3 --nemesis partition --plant unproven-reads --history cut.jsonl",
            )
        });
        assert!(
            tries.any(|(code, text)| code == 1 && text.contains("Failed: ")),
            "{}",
            run("check cut.jsonl").1
        );
    }
}

#[test]
#[ignore = "long tier"]
fn stale_reads_go_on_at_a_server_that_is_cut_off_and_fail_a_strict_check() {
    if skip::has(
        "a user namespace with a bridge",
        "unshare --net --map-root-user ip link add name b type bridge",
    ) {
        // With this timeout, a client that blocks at the cut-off server is stuck for the whole fault.
        let (code, text) = interrupt_after(
            2,
            "--start 3 --nemesis partition --timeout 10s --history behind.jsonl --stale-reads strict",
        );
        assert!(
            code == 1 && text.contains("get?stale") && text.contains("Out of date: "),
            "{text}"
        );
        let (code, text) = run("check behind.jsonl --format json");
        let stale = &serde_json::from_str::<Value>(&text).unwrap()["stale_reads"];
        assert!(
            code == 0 && stale["out_of_date"].as_u64() >= Some(3),
            "{text}"
        );
    }
}

#[test]
fn the_probe_of_a_cluster_touches_no_key_of_the_clients() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let check = command(&format!(
        "check live --http {}",
        listener.local_addr().unwrap()
    ))
    .spawn()
    .unwrap();
    let mut request = String::new();
    BufReader::new(listener.accept().unwrap().0)
        .read_line(&mut request)
        .unwrap();
    assert_eq!(check.wait_with_output().unwrap().status.code(), Some(2));
    assert!(
        request.starts_with("DELETE /v1/kv/muster-check/") && request.contains("/probe "),
        "{request}"
    );
}

#[test]
fn etcd_passes_while_its_leader_is_paused() {
    if skip::has_programs(&["etcd"]) {
        let (code, text) =
            interrupt_after(2, "--etcd --start 3 --nemesis pause --history etcd.jsonl");
        assert!(
            code == 0 && history("etcd.jsonl").contains(r#""found":{"value":"#),
            "{text}"
        );
    }
}

struct Agent(Child);

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// A dev agent on a loopback address that ends with `host`, once it serves. Returns that address too.
fn dev_agent(host: u8) -> (Agent, String) {
    let [.., high, low] = std::process::id().to_be_bytes();
    let ip = format!("127.{}.{low}.{host}", high | 0x80);
    let line = format!("agent -dev -log-level=error -bind={ip} -client={ip}");
    let agent = Agent(command(&line).spawn().unwrap());

    wait_until(|| request(&ip, "PUT kv/theirs", "").is_some_and(|body| body == true));
    wait_until(|| contents(&ip)[1].get("consul").is_some());
    (agent, ip)
}

fn wait_until(mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_secs(60));
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The JSON of the response to a request such as `GET kv/a`.
fn request(ip: &str, line: &str, body: &str) -> Option<Value> {
    let (method, path) = line.split_once(' ')?;
    let mut stream = TcpStream::connect((ip, 8500)).ok()?;
    write!(
        stream,
        "{method} /v1/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .ok()?;

    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()
}

/// The names of all keys, services and sessions.
fn contents(ip: &str) -> [Value; 4] {
    [
        "kv/?keys",
        "catalog/services",
        "agent/services",
        "session/list",
    ]
    .map(|path| request(ip, &format!("GET {path}"), "").unwrap())
}

#[test]
fn discovery_in_a_running_cluster_removes_all_of_its_names_after_ctrl_c() {
    let (_agent, ip) = dev_agent(199);
    request(
        &ip,
        "PUT agent/service/register",
        r#"{"Name": "muster-check-theirs"}"#,
    );
    wait_until(|| contents(&ip)[1].as_object().unwrap().len() == 2);
    let before = contents(&ip);

    let line = format!(
        "check live --http {ip} --dns {ip} --workload discovery --for 10m --hide-within 5s --format json --history own.jsonl"
    );
    let check = command(&line).spawn().unwrap();

    // The tag rises after its watchers have had the last one.
    wait_until(|| {
        let services = request(&ip, "GET catalog/services", "").unwrap();
        let mut tags = services.as_object().unwrap().values();
        tags.any(|tags| {
            tags[0]
                .as_str()
                .is_some_and(|tag| tag.parse::<u64>().unwrap() >= 8)
        })
    });
    kill_process(Pid::from_child(&check), Signal::INT).unwrap();

    let output = check.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert_eq!(contents(&ip), before);

    let verdict: Value = serde_json::from_str(&text).unwrap();
    let result_of = |name: &str| {
        let mut laws = verdict["laws"].as_array().unwrap().iter();
        &laws.find(|law| law["law"] == name).unwrap()["result"]
    };
    for law in [
        "key-changes-arrive",
        "service-changes-arrive",
        "indexes-match-bodies",
        "dns-responds",
    ] {
        assert_eq!(result_of(law), "passed", "{text}");
    }
    assert_eq!(verdict["result"], "passed");
}

#[test]
fn a_watch_that_returns_an_old_body_with_a_new_index_is_caught() {
    let (code, text) = run(
        "check live --start 1 --workload discovery --plant index-newer-than-body --for 3s --history old-body.jsonl",
    );
    assert!(
        code == 1 && text.contains("a response's index disagrees with its body"),
        "{text}"
    );
}

#[test]
#[ignore = "long tier"]
fn discovery_exercises_every_law() {
    // On a busy host so many probes may be slow that a law never applies.
    let is_complete = [20, 40, 80].into_iter().any(|seconds| {
        let (code, text) = run(&format!(
            "check live --start 3 --workload discovery --rate 50 --timeout 10s --hide-within 4s --show-within 5s \
             --for {seconds}s --history laws.jsonl"
        ));
        assert_eq!(code, 0, "{text}");
        text.matches(" passed ").count() == 8
    });
    assert!(is_complete);
}

#[test]
fn a_server_that_forgets_its_keys_is_caught_after_all_were_killed() {
    let server = server_script(
        "forgetful",
        r#"for flag; do case $flag in --data-dir=*) rm -rf "${flag#*=}" ;; esac; done"#,
    );

    // The clients stop while it is down, so only the reads at the end can show the loss.
    let (code, text) = interrupt_after(
        1,
        &format!("--start 1 --binary {server} --nemesis kill-all --history forgotten.jsonl"),
    );
    assert!(
        code == 1 && text.contains("NOT linearizable") && text.contains("every key was read"),
        "{text}"
    );
}

#[test]
#[ignore = "long tier"]
fn muster_keeps_its_keys_and_locks_when_all_servers_are_killed() {
    for workload in ["keys", "locks", "discovery"] {
        let (code, text) = interrupt_after(
            2,
            &format!("--start 3 --workload {workload} --nemesis kill-all --history all.jsonl"),
        );
        assert!(code == 0 && text.contains("every key was read"), "{text}");
    }
}

#[test]
fn locks_move_to_fresh_keys_and_sessions_which_are_all_removed() {
    let (_agent, ip) = dev_agent(198);
    let before = contents(&ip);

    let line = format!(
        "check live --http {ip} --workload locks --clients 1 --for 10m --history fresh.jsonl"
    );
    let check = command(&line).spawn().unwrap();
    wait_until(|| contents(&ip)[0].to_string().contains("/2/"));
    kill_process(Pid::from_child(&check), Signal::INT).unwrap();

    let output = check.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert_eq!(contents(&ip), before);

    let mut keys = BTreeMap::new();
    for line in history("fresh.jsonl")
        .lines()
        .filter(|line| line.contains(r#""op":"acquire""#))
    {
        let acquire = &serde_json::from_str::<Value>(line).unwrap()["parts"][0];
        let key = keys
            .entry(acquire["session"].to_string())
            .or_insert(acquire["key"].clone());
        assert_eq!(*key, acquire["key"]);
    }
    assert!(keys.len() >= 3, "{keys:?}");
}

#[test]
fn a_given_process_is_paused_and_goes_on_after_ctrl_c() {
    let [.., high, low] = std::process::id().to_be_bytes();
    let ip = format!("127.{}.{low}.200", high | 0x80);
    let mut agent = Agent(
        command(&format!(
            "agent -dev -log-level=error -bind={ip} -client={ip}"
        ))
        .spawn()
        .unwrap(),
    );
    let (began, address) = (Instant::now(), format!("{ip}:8500"));
    while run(&format!(
        "check live --http {address} --workload locks --for 100ms --history given.jsonl"
    ))
    .0 != 0
    {
        assert!(began.elapsed() < Duration::from_secs(60) && agent.0.try_wait().unwrap().is_none());
        std::thread::sleep(Duration::from_millis(20));
    }
    let flags = format!("--http {address} --timeout 20s --workload locks --history given.jsonl");
    let (code, text) = interrupt_after(
        1,
        &format!("{flags} --nemesis pause --pid {}", agent.0.id()),
    );
    assert!(
        code == 0
            && text.contains("pause process")
            && history("given.jsonl").contains(r#""op":"acquire""#),
        "{text}"
    );
    let state = std::fs::read_to_string(format!("/proc/{}/status", agent.0.id())).unwrap();
    assert!(!state.contains("(stopped)"), "{state}");
    drop(agent);
    let (code, text) = run(&format!("check live {flags}"));
    assert!(
        code == 2
            && text.contains(&format!("{address}: Connection refused"))
            && !history("given.jsonl").is_empty(),
        "{text}"
    );
}

#[test]
fn what_it_must_not_touch_is_refused_with_the_reason() {
    for (flags, reason) in [
        (
            "--http 127.255.0.1:1 --nemesis partition",
            "a cluster that this command did not start",
        ),
        (
            "--http 127.255.0.1:1 --nemesis kill",
            "name them with --pid",
        ),
        (
            "--http 127.255.0.1:1 --nemesis kill --pid 2147483647",
            "there is no process 2147483647",
        ),
        (
            "--http 127.255.0.1:1 --start 3",
            "cannot be used with '--start <N>'",
        ),
        (
            "--http 127.255.0.1:1 --nemesis kill-all",
            "could not start the servers again",
        ),
        (
            "--start 1 --hide-within 2s",
            "--hide-within needs --workload discovery",
        ),
        (
            "--start 1 --workload discovery --notify-within 1ms",
            "'1ms' for '--notify-within <TIME>': must be from 500ms to 180s",
        ),
        (
            "--http 127.255.0.1:1 --workload discovery --dns 127.255.0.1:1,127.255.0.1:2",
            "give one for each agent",
        ),
        (
            "--http 127.255.0.1:1 --workload discovery --domain a..b",
            "must be a DNS name",
        ),
        ("--start 10", "'--start <N>': 10 is not in 1..=9"),
        (
            "--start 1 --binary /nowhere",
            "server s1 of /nowhere has ended",
        ),
        (
            "--start 1 --history /nowhere/h",
            "name another file with --history",
        ),
    ] {
        let (code, text) = run(&format!("check live {flags}"));
        assert!(code == 2 && text.contains(reason), "{flags}: {text}");
    }
}
