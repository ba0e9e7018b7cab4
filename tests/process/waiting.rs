//! Commands that wait and retry, across a restart of their agent and while the cluster has no leader.

use super::cluster::Cluster;
use super::{Agent, LONG, Site, eventually, muster, text};
use rustix::process::Signal;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

/// The commands that were started before the fault.
struct Waiting {
    folder: PathBuf,
    watch: Child,
    lock: Child,
    run: Child,
    monitor: Child,
}

/// Longer than the outage, so the lock survives.
const TTL: &str = "-ttl=90s";

impl Waiting {
    /// Starts every command that runs until it is stopped.
    fn begin(folder: &Path, agent: &Agent) -> Waiting {
        // A session needs its node in the catalog, which may come after the first write.
        let is_registered = || {
            let node = agent.json("/v1/agent/self")?["Config"]["NodeName"]
                .as_str()?
                .to_owned();
            Some(
                agent
                    .json(&format!("/v1/health/node/{node}"))?
                    .as_array()?
                    .iter()
                    .any(|check| check["CheckID"] == "serfHealth"),
            )
        };
        eventually(
            "its node is in the catalog",
            LONG,
            || is_registered() == Some(true),
            || agent.said(),
        );
        let start = |words: &[&str], arguments: &[&str]| {
            let log = fs::File::options()
                .create(true)
                .append(true)
                .open(folder.join("waiting.log"))
                .expect("a log");
            let mut command = muster();
            command
                .args(words)
                .arg(format!("-http-addr={}", agent.http))
                .args(arguments)
                .env("F", folder);
            command
                .stdin(Stdio::null())
                .stdout(log.try_clone().expect("a handle"))
                .stderr(log)
                .spawn()
                .expect("the binary runs")
        };
        let waiting = Waiting {
            folder: folder.to_owned(),
            watch: start(
                &["watch"],
                &["-type=key", "-key=a", "cat >> $F/seen; echo >> $F/seen"],
            ),
            lock: start(
                &["lock"],
                &[
                    TTL,
                    "-monitor-retry=1000",
                    "x",
                    "echo has >> $F/lock; while [ ! -e $F/enough ]; do sleep 0.1; done",
                ],
            ),
            run: start(&["run"], &["-service=web", "--", "sleep", "600"]),
            monitor: start(&["monitor"], &[]),
        };
        eventually(
            "the watch has seen the value",
            LONG,
            || waiting.has_seen("\"MQ==\""),
            || waiting.said(agent),
        );
        eventually(
            "the lock is held",
            LONG,
            || folder.join("lock").exists(),
            || waiting.said(agent),
        );
        eventually(
            "the service is there",
            LONG,
            || agent.healthy("web") == Some(1),
            || waiting.said(agent),
        );
        waiting
    }

    fn has_seen(&self, value: &str) -> bool {
        fs::read_to_string(self.folder.join("seen")).is_ok_and(|seen| seen.contains(value))
    }

    fn said(&self, agent: &Agent) -> String {
        fs::read_to_string(self.folder.join("waiting.log")).unwrap_or_default() + &agent.said()
    }

    /// Asserts that all of them still run now that the agent is back, and that the watch fires on the next change.
    fn goes_on(&mut self, agent: &Agent) {
        eventually(
            "it takes writes",
            LONG,
            || agent.put("a", "2"),
            || self.said(agent),
        );
        let took = eventually(
            "the watch has seen the next value",
            LONG,
            || self.has_seen("\"Mg==\""),
            || self.said(agent),
        );
        println!("the watch had the next value after {took:?}");
        eventually(
            "the service is there",
            LONG,
            || agent.healthy("web") == Some(1),
            || self.said(agent),
        );
        for (name, child) in [
            ("watch", &mut self.watch),
            ("lock", &mut self.lock),
            ("run", &mut self.run),
        ] {
            assert!(
                child.try_wait().expect("our own child").is_none(),
                "{name} has ended"
            );
        }
        assert_eq!(
            fs::read_to_string(self.folder.join("lock")).ok().as_deref(),
            Some("has\n"),
            "once only"
        );
        fs::write(self.folder.join("enough"), "").expect("written");
        assert!(
            self.lock.wait().expect("our own child").success(),
            "{}",
            self.said(agent)
        );
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        for child in [
            &mut self.watch,
            &mut self.lock,
            &mut self.run,
            &mut self.monitor,
        ] {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

#[test]
fn commands_that_wait_outlive_a_restart_of_their_agent() {
    let site = Site::new("waiting-restart");
    let mut agent = site.agent(1, &["-server", "-bootstrap-expect=1"]).started();
    eventually(
        "it takes writes",
        LONG,
        || agent.put("a", "1"),
        || agent.said(),
    );
    let mut waiting = Waiting::begin(&site.folder, &agent);
    agent.kill();
    // A lock waiter that starts while the agent is down.
    let mut contender = muster();
    contender
        .args([
            "lock",
            &format!("-http-addr={}", agent.http),
            "x",
            "echo next",
        ])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let refused = contender.output().expect("the binary runs");
    assert_eq!(
        refused.status.code(),
        Some(1),
        "the first question has to be answered"
    );
    // Longer than each command's first backoff.
    std::thread::sleep(Duration::from_secs(3));
    agent.start();
    let ended = waiting.monitor.wait().expect("our own child");
    assert!(ended.success(), "its log ends with the agent");
    waiting.goes_on(&agent);
    let next = contender.output().expect("the binary runs");
    assert_eq!(text(&next.stdout), "next\n", "{}", text(&next.stderr));
}

#[test]
#[ignore = "long tier"]
fn commands_that_wait_outlive_the_loss_of_their_leader() {
    let cluster = Cluster::formed("waiting-leader");
    let leader = cluster.leader();
    let agent = &cluster.client;
    eventually(
        "it takes writes",
        LONG,
        || agent.put("a", "1"),
        || cluster.said(),
    );
    let mut waiting = Waiting::begin(&cluster.site.folder, agent);
    // Two of three servers are frozen, so there is no leader.
    let stopped: Vec<usize> = (0..3)
        .filter(|server| *server != (leader + 1) % 3)
        .collect();
    stopped
        .iter()
        .for_each(|server| cluster.servers[*server].signal(Signal::STOP));
    std::thread::sleep(Duration::from_secs(8));
    stopped
        .iter()
        .for_each(|server| cluster.servers[*server].signal(Signal::CONT));
    waiting.goes_on(agent);
}
