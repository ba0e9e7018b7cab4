//! Servers of two releases in one cluster, as while it is upgraded.
//!
//! `OLD_BIN` names a binary of the release `fbae89b`. Without it these tests are skipped, and say so, unless
//! `BUILD_OLD_BIN=1` asks to build that release in a git worktree below the target folder, which takes minutes.

use super::cluster::Cluster;
use super::load::Load;
use super::{Agent, LONG, Site, eventually, text};
use std::path::{Path, PathBuf};
use std::process::Command;

const RELEASE: &str = "fbae89b";
/// Writes to wait for between two steps.
const ENOUGH: u32 = 20;
/// The orders in which three servers can be restarted.
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

/// The binary of the release, unless there is none.
pub(super) fn old_binary() -> Option<PathBuf> {
    if let Some(path) = std::env::var_os("OLD_BIN") {
        return Some(path.into());
    }
    if std::env::var_os("BUILD_OLD_BIN").is_some_and(|asked| asked == "1") {
        return Some(built());
    }
    println!("skipped: OLD_BIN does not name a binary of {RELEASE}, and BUILD_OLD_BIN=1 does not ask to build one");
    None
}

/// Builds the release, once for all tests.
fn built() -> PathBuf {
    static BUILT: std::sync::OnceLock<PathBuf> = std::sync::OnceLock::new();
    let build = || {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(RELEASE);
        let run = |command: &mut Command| assert!(command.status().expect("it runs").success(), "{command:?}");
        if !folder.exists() {
            let root = env!("CARGO_MANIFEST_DIR");
            run(Command::new("git").args(["-C", root, "worktree", "add", "--detach"]).arg(&folder).arg(RELEASE));
        }
        run(Command::new("cargo").args(["build", "--bin", "muster"]).current_dir(&folder).env("CARGO_TARGET_DIR", folder.join("target")));
        folder.join("target/debug/muster")
    };
    BUILT.get_or_init(build).clone()
}

/// Where three servers are in Raft's configuration and vote.
fn voters(agent: &Agent) -> usize {
    let configuration = agent.json("/v1/operator/raft/configuration").unwrap_or_default();
    configuration["Servers"].as_array().map_or(0, |servers| servers.iter().filter(|server| server["Voter"] == true).count())
}

/// Kills a server and starts it again from `program`; returns when it has caught up and writes go on.
fn restart(cluster: &mut Cluster, server: usize, program: Option<&Path>, load: &Load) {
    let running = cluster.servers.iter_mut().position(|server| !server.is_running());
    assert_eq!(running, None, "a server has stopped{}", cluster.said());
    cluster.servers[server].kill();
    if let Some(program) = program {
        cluster.servers[server].program = program.to_owned();
    }
    cluster.servers[server].start();
    let before = load.acknowledged();
    eventually("writes go on", LONG, || load.acknowledged() >= before + ENOUGH, || cluster.said());
    let mark = format!("{before}");
    eventually("a mark is written", LONG, || cluster.client.put("mark", &mark), || cluster.said());
    let restarted = &cluster.servers[server];
    let holds = || restarted.get("/v1/kv/mark?raw&stale").is_some_and(|answer| answer.body == mark.as_bytes());
    eventually("the restarted server follows", LONG, holds, || cluster.said());
    eventually("three servers vote", LONG, || voters(restarted) == 3, || cluster.said());
}

/// Ends the load and looks for every acknowledged write, on every server.
fn check(mut cluster: Cluster, load: Load) {
    let written = load.stop();
    let last = written.last().expect("writes were acknowledged").number;
    for server in 0..3 {
        assert!(cluster.servers[server].is_running(), "server {server} has stopped{}", cluster.said());
        let keys = || cluster.servers[server].json("/v1/kv/w/?keys&stale").unwrap_or_default();
        let has = |keys: &serde_json::Value, number: u32| keys.as_array().is_some_and(|keys| keys.contains(&format!("w/{number}").into()));
        eventually("it has the last write", LONG, || has(&keys(), last), || cluster.said());
        let keys: std::collections::BTreeSet<String> = serde_json::from_value(keys()).expect("a list of keys");
        let lost: Vec<u32> = written.iter().map(|write| write.number).filter(|number| !keys.contains(&format!("w/{number}"))).collect();
        assert!(lost.is_empty(), "server {server} lost acknowledged writes {lost:?}{}", cluster.said());
    }
    let said = cluster.said();
    assert!(!said.contains("panicked"), "{said}");
}

#[test]
fn one_server_of_the_old_release_and_two_of_this_are_restarted_in_every_order() {
    let Some(old) = old_binary() else { return };
    let is_old = |agent: &Agent| agent.address.ends_with(".1") || agent.address.ends_with(".4");
    let mut cluster = Cluster::formed_by("mixed", |agent| {
        if is_old(agent) {
            agent.program = old.clone();
        }
    });
    let load = Load::on(cluster.everyone());
    for order in ORDERS {
        order.into_iter().for_each(|server| restart(&mut cluster, server, None, &load));
    }
    check(cluster, load);
}

#[test]
fn a_cluster_is_upgraded_one_server_at_a_time_in_every_order() {
    let Some(old) = old_binary() else { return };
    for order in ORDERS {
        let mut cluster = Cluster::formed_by("upgrade", |agent| agent.program = old.clone());
        let load = Load::on(cluster.everyone());
        for server in order {
            assert!(!cluster.said().contains("format level in force"), "an old server is left{}", cluster.said());
            restart(&mut cluster, server, Some(Path::new(env!("CARGO_BIN_EXE_muster"))), &load);
        }
        eventually("the format level rises", LONG, || cluster.said().contains("format level in force"), || cluster.said());
        let before = load.acknowledged();
        eventually("writes go on", LONG, || load.acknowledged() >= before + ENOUGH, || cluster.said());
        check(cluster, load);
    }
}

#[test]
fn a_server_of_the_old_release_that_joins_later_is_not_added_and_the_log_says_why_once() {
    let Some(old) = old_binary() else { return };
    let site = Site::new("late");
    let mut new = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    eventually("the format level rises", LONG, || new.said().contains("format level in force"), || new.said());
    let mut late = site.agent(2, &["-server", &format!("-retry-join={}", new.address)]);
    late.program = old;
    let mut late = late.started();
    let why = "release is too old for the cluster";
    eventually("the log says why", LONG, || new.said().contains(why), || new.said() + &late.said());
    // Several further looks of the leader's.
    std::thread::sleep(std::time::Duration::from_secs(7));
    assert_eq!(new.said().matches(why).count(), 1, "{}", new.said());
    assert_eq!(voters(&new), 1);
    let peers = text(&new.command(&["operator", "raft", "list-peers"], &[]).stdout);
    assert!(peers.contains("n1 ") && !peers.contains("n2 "), "{peers}");
    assert!(new.is_running() && late.is_running() && new.put("a", "1"), "{}{}", new.said(), late.said());
}
