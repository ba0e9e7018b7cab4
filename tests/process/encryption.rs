//! Gossip keys: enabled in a running cluster, rotated, and persisted.

use super::{Agent, LONG, Site, eventually, muster, text};
use crate::http::{self, Request};
use rustix::process::Signal;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

fn new_key() -> String {
    let made = muster().arg("keygen").output().expect("the binary runs");
    text(&made.stdout).trim().to_owned()
}

/// Whether an agent sees this many live members, itself included.
fn sees(agent: &Agent, members: usize) -> bool {
    let alive =
        |list: &Vec<serde_json::Value>| list.iter().filter(|member| member["Status"] == 1).count();
    agent
        .json("/v1/agent/members")
        .and_then(|list| list.as_array().map(alive))
        == Some(members)
}

fn all_said(agents: &[Agent]) -> String {
    agents.iter().map(Agent::said).collect()
}

/// A server and two client agents, joined.
fn cluster(site: &Site, flags: &[&str]) -> Vec<Agent> {
    let first = site.address(1);
    let join = format!("-retry-join={first}");
    let agents: Vec<Agent> = (1..=3)
        .map(|n| {
            let own: &[&str] = if n == 1 {
                &["-server", "-bootstrap-expect=1"]
            } else {
                &[&join]
            };
            site.agent(n, &[own, flags].concat()).started()
        })
        .collect();
    eventually(
        "all know one another",
        LONG,
        || agents.iter().all(|agent| sees(agent, 3)),
        || all_said(&agents),
    );
    agents
}

/// The output of `keyring`, which must succeed.
fn keyring(server: &Agent, action: &str) -> String {
    let mut printed = String::new();
    // Retry if an agent's response is lost: each change is idempotent.
    let done = || {
        let output = server.command(&["keyring"], &[action]);
        printed = text(&output.stdout) + &text(&output.stderr);
        output.status.success()
    };
    eventually(action, LONG, done, || server.said());
    printed
}

#[test]
fn keys_are_changed_while_everybody_stays_and_outlive_a_restart() {
    let site = Site::new("keys");
    let (old, new) = (new_key(), new_key());
    let mut agents = cluster(&site, &[&format!("-encrypt={old}")]);
    keyring(&agents[0], &format!("-install={new}"));
    keyring(&agents[0], &format!("-use={new}"));
    keyring(&agents[0], &format!("-remove={old}"));
    let listed = keyring(&agents[0], "-list");
    assert!(
        listed.contains(&format!("dc1 (LAN):\n  {new} [3/3]\n"))
            && listed.contains(&format!("WAN:\n  {new} [1/1]\n")),
        "{listed}"
    );
    assert!(!listed.contains(&old), "{listed}");
    assert!(
        agents.iter().all(|agent| sees(agent, 3)),
        "{}",
        all_said(&agents)
    );

    let file = site.folder.join("n2/serf/local.keyring");
    assert_eq!(
        fs::read_to_string(&file).expect("a keyring"),
        format!("[\"{new}\"]")
    );
    assert_eq!(
        file.metadata().expect("a keyring").permissions().mode() & 0o077,
        0,
        "only its owner reads it"
    );
    agents[1].kill();
    agents[1].start();
    eventually(
        "it is back with the key of its file",
        LONG,
        || agents.iter().all(|agent| sees(agent, 3)),
        || all_said(&agents),
    );
    assert!(
        agents
            .iter()
            .all(|agent| !agent.said().contains(&new) && !agent.said().contains(&old)),
        "no log shows a key"
    );

    let stranger = site
        .agent(
            4,
            &[
                &format!("-retry-join={}", site.address(1)),
                &format!("-encrypt={old}"),
            ],
        )
        .started();
    let told = |agent: &Agent| {
        agent
            .said()
            .contains("No installed keys could decrypt the message")
    };
    eventually(
        "both ends tell of a wrong key",
        LONG,
        || told(&stranger) && told(&agents[0]),
        || stranger.said() + &agents[0].said(),
    );
    let open = site
        .agent(5, &[&format!("-retry-join={}", site.address(1))])
        .started();
    let told = || {
        open.said()
            .contains("Remote state is encrypted and encryption is not configured")
    };
    eventually("one without a key is told so", LONG, told, || open.said());
    assert!(sees(&agents[0], 3), "nobody came in: {}", agents[0].said());
}

#[test]
#[ignore = "long tier"]
fn a_rotation_waits_for_every_member_and_cleans_up_after_an_interrupted_one() {
    let site = Site::new("rotate");
    let (old, left_over) = (new_key(), new_key());
    let mut agents = cluster(&site, &[&format!("-encrypt={old}")]);
    keyring(&agents[0], &format!("-install={left_over}"));
    agents[2].kill();
    // First it is merely silent, then gossip has declared it failed.
    for _ in 0..2 {
        let refused = agents[0].command(&["keyring", "rotate"], &["-timeout=0s"]);
        assert!(
            !refused.status.success() && text(&refused.stderr).contains("n3"),
            "{refused:?}"
        );
        eventually(
            "it has failed",
            LONG,
            || sees(&agents[0], 2),
            || all_said(&agents),
        );
    }
    agents[2].start();
    let rotated = agents[0].command(&["keyring"], &["rotate"]);
    assert!(
        text(&rotated.stdout).starts_with("All 3 members"),
        "{rotated:?}"
    );
    let listed = keyring(&agents[0], "-list");
    assert!(
        listed.matches("[3/3]").count() == 1
            && !listed.contains(&old)
            && !listed.contains(&left_over),
        "{listed}"
    );
}

/// The steps of docs/secure/encryption.md, one server after the other, while a client writes through those that are up.
#[test]
#[ignore = "long tier"]
fn encryption_is_turned_on_in_a_running_cluster_without_a_failed_request() {
    let site = Site::new("turn-on");
    let join = format!("-retry-join={}", site.address(1));
    let flags: [&str; 3] = ["-server", "-bootstrap-expect=3", &join];
    let mut servers: Vec<Agent> = (1..=3).map(|n| site.agent(n, &flags).started()).collect();
    let is_whole = |servers: &[Agent]| {
        servers
            .iter()
            .all(|server| sees(server, 3) && server.leader().is_some())
    };
    eventually(
        "a cluster forms",
        LONG,
        || is_whole(&servers),
        || all_said(&servers),
    );
    eventually(
        "it takes writes",
        LONG,
        || servers[0].put("a", "0"),
        || all_said(&servers),
    );
    let addresses: Vec<String> = servers.iter().map(|server| server.http.clone()).collect();
    // Held during a write, so that no server is stopped with a request in flight.
    let (stop, restarting) = (AtomicBool::new(false), Mutex::new(0));
    let key = format!("-encrypt={}", new_key());
    let (takes_clear, speaks_clear) = (
        "-hcl=encrypt_verify_incoming = false",
        "-hcl=encrypt_verify_outgoing = false",
    );
    thread::scope(|scope| {
        let writes = scope.spawn(|| {
            let mut count = 0;
            while !stop.load(Ordering::SeqCst) {
                let restarting = restarting.lock().expect("nobody panics");
                let asked = (*restarting + 1) % 3;
                let put = Request {
                    method: "PUT".to_owned(),
                    body: Some("1".into()),
                    ..Request::get("/v1/kv/a", LONG)
                };
                let answer = http::call(&addresses[asked], &put).expect("it is up");
                assert_eq!(
                    text(&answer.body).trim(),
                    "true",
                    "the write number {count}, through server {}",
                    asked + 1
                );
                count += 1;
            }
            count
        });
        for step in [
            &[&key, takes_clear, speaks_clear][..],
            &[&key, takes_clear],
            &[&key],
        ] {
            for n in 0..3 {
                *restarting.lock().expect("no write failed") = n;
                let server = &mut servers[n];
                server.signal(Signal::INT);
                server.ended(LONG);
                server
                    .flags
                    .retain(|flag| !flag.starts_with("-encrypt") && !flag.starts_with("-hcl"));
                server
                    .flags
                    .extend(step.iter().map(|flag| (*flag).to_owned()));
                server.start();
                eventually(
                    "it is back",
                    LONG,
                    || is_whole(&servers) || writes.is_finished(),
                    || all_said(&servers),
                );
            }
        }
        stop.store(true, Ordering::SeqCst);
        assert!(writes.join().expect("no write failed") > 0);
    });
    let open = site.agent(4, &[&join]).started();
    let told = || {
        open.said()
            .contains("Remote state is encrypted and encryption is not configured")
    };
    eventually("the cluster is closed", LONG, told, || open.said());
}
