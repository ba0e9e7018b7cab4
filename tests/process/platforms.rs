//! Other platforms: the portable variant that macOS uses, and another architecture.

use super::cluster::Cluster;
use super::load::Load;
use super::mixed::check;
use super::stored::SERVER;
use super::{Agent, LONG, Site, eventually, muster, text};
use rustix::process::Signal;
use serde_json::json;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use test_support::skip::skip;

const PORTABLE: &str = "MUSTER_TEST_PORTABLE";

/// A program that runs this release for another architecture. `.ci/arm` sets it.
pub(super) fn cross_binary() -> Option<PathBuf> {
    std::env::var_os("CROSS_BIN").map(PathBuf::from)
}

fn make_portable(agent: &mut Agent) {
    agent.variables.push((PORTABLE, "1".to_owned()));
}

fn portable_command(agent: &Agent, words: &[&str]) -> Command {
    let mut command = muster();
    command.env(PORTABLE, "1");
    command.env("CONSUL_HTTP_ADDR", &agent.http).args(words);
    command
}

fn portable_server(site: &Site) -> Agent {
    let mut agent = site.agent(1, &SERVER);
    make_portable(&mut agent);
    agent.start();
    agent.until("it takes writes", || agent.put("a", "1"));
    agent
}

#[test]
fn without_a_clock_that_counts_sleep_a_default_read_needs_a_quorum() {
    let cluster = Cluster::formed_by("no-lease", make_portable);
    let at = cluster.leader();
    let leader = &cluster.servers[at];
    leader.until("it reads", || leader.value("formed").is_some());

    for follower in [1, 2] {
        cluster.servers[(at + follower) % 3].signal(Signal::STOP);
    }

    // A lease would still last, and answer at once.
    let read = leader.call("GET", "/v1/kv/formed", None, Duration::from_secs(1));
    assert!(!read.is_ok_and(|it| it.status == 200), "{}", leader.said());
}

#[test]
fn what_needs_linux_is_refused_by_name() {
    let site = Site::new("linux-only");
    let agent = portable_server(&site);
    agent.until("it warns", || agent.said().contains("is experimental"));

    for (name, arguments) in [("lock", ["prefix", "true"]), ("run", ["--", "true"])] {
        let mut command = portable_command(&agent, &[name]);
        let output = command.args(arguments).output().expect("it runs");

        let error = text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{error}");
        assert!(
            error.contains(&format!("'muster {name}' works only on Linux")),
            "{error}"
        );
    }

    assert_eq!(agent.json("/v1/session/list"), Some(json!([])));
    let host = agent.json("/v1/agent/host").expect("statistics");
    assert!(host["Errors"][0].to_string().contains("only on Linux"));
}

#[test]
fn the_portable_variant_restores_from_a_pipe_and_runs_a_handler() {
    let site = Site::new("portable");
    let agent = portable_server(&site);
    let snapshot = agent.get("/v1/snapshot").expect("a snapshot").body;
    assert!(agent.put("a", "2"));

    let mut restore = portable_command(&agent, &["snapshot", "restore", "-"]);
    let mut restore = restore.stdin(Stdio::piped()).spawn().expect("it runs");
    let mut pipe = restore.stdin.take().expect("a pipe");
    pipe.write_all(&snapshot).expect("it reads");
    drop(pipe);
    assert!(restore.wait().expect("our own child").success());
    assert_eq!(agent.value("a").as_deref(), Some("1"));

    // The handler ends the watch when it has printed its input.
    let handler = "echo index $CONSUL_INDEX; cat; kill -KILL $PPID";
    let mut watch = portable_command(&agent, &["watch", "-type=key", "-key=a", handler]);
    let printed = text(&watch.output().expect("it runs").stdout);
    assert!(printed.contains(r#""MQ==""#), "{printed}");
    assert!(!printed.starts_with("index\n"), "{printed}");
}

#[test]
#[ignore = "long tier"]
fn servers_of_two_architectures_agree_on_their_state() {
    let Some(cross) = cross_binary() else {
        return skip("CROSS_BIN does not name a binary of another architecture");
    };
    let cluster = Cluster::formed_by("architectures", |agent| {
        if agent.address.ends_with(".1") || agent.address.ends_with(".4") {
            agent.program = cross.clone();
        }
    });
    let load = Load::on(cluster.everyone());

    // Each architecture leads once.
    for at in [0, 1] {
        let server = &cluster.servers[at];
        let itself = server.json("/v1/agent/self").expect("it answers");
        let id = format!(
            "-id={}",
            itself["Config"]["NodeID"].as_str().expect("an ID")
        );
        let leads = || {
            server.command(&["operator", "raft", "transfer-leader"], &[&id]);
            cluster.leader() == at
        };
        eventually("it leads", LONG, leads, || cluster.said());

        let service = json!({"Name": format!("web{at}"), "Port": 80, "Check": {"TTL": "1h"}});
        cluster
            .client
            .must("", "PUT /v1/agent/service/register", &service);
        cluster
            .client
            .must("", "PUT /v1/session/create", &json!({"TTL": "1h"}));

        let before = load.acknowledged();
        let goes_on = || load.acknowledged() >= before + 50;
        eventually("writes go on", LONG, goes_on, || cluster.said());

        let table = server.says("operator raft verify", &["exit 0"]);
        assert_eq!(table.matches("intact  agrees").count(), 3, "{table}");
    }

    check(cluster, load);
}
