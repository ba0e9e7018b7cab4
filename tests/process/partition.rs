//! `muster lock` on a host that is cut off from the servers.

use super::hosts::Host;
use super::{LONG, Site, eventually, text};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};
use test_support::agent::{AgentLauncher, AgentProcess};
use test_support::skip::has_namespaces;

/// TTL of the locks in these tests.
const TTL: Duration = Duration::from_secs(9);

/// Allowance for a busy host. Well below the TTL, so that a deadline of two TTLs cannot pass for one.
const SLACK: Duration = Duration::from_secs(3);

/// A child process. Killed on drop.
struct Running(Child);

impl Running {
    fn ended(&mut self, patience: Duration) -> Option<i32> {
        let mut status = None;
        let mut over = || {
            status = self.0.try_wait().expect("our own child");
            status.is_some()
        };
        eventually("it ends", patience, &mut over, String::new);
        status.and_then(|status| status.code())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A server on one host and a client agent on the other.
struct Pair {
    agents: Vec<AgentProcess>,
    hosts: [Host; 2],
    site: Site,
}

impl Pair {
    /// Starts both hosts and their agents.
    fn up(test: &str) -> Result<Pair, String> {
        let (hosts, site) = (Host::pair(test)?, Site::new(test));
        let mut pair = Pair {
            agents: Vec::new(),
            hosts,
            site,
        };
        pair.start(
            0,
            "server",
            &[
                "-server",
                "-bootstrap-expect=1",
                "-hcl=session_ttl_min = \"1s\"",
            ],
        );
        let join = format!("-retry-join={}", pair.hosts[0].address);
        pair.start(1, "client", &[&join]);
        let listed = || text(&pair.hosts[0].ask(&["catalog", "nodes"]).stdout).contains("client");
        let healthy = || pair.hosts[1].ask(&["kv", "put", "a", "1"]).status.success() && listed();
        eventually("both are in the catalog", LONG, healthy, || pair.said());
        Ok(pair)
    }

    fn start(&mut self, host: usize, name: &str, flags: &[&str]) {
        let host = &self.hosts[host];
        let mut launcher = AgentLauncher::through(host.muster())
            .flags(host.flags(name, &self.site.folder.join(format!("{name}-data"))))
            .flags(flags)
            .log_to(&self.file(name));
        self.agents.push(launcher.start());
    }

    fn file(&self, name: &str) -> PathBuf {
        self.site.folder.join(name)
    }

    fn journal(&self) -> Vec<String> {
        fs::read_to_string(self.file("journal"))
            .unwrap_or_default()
            .lines()
            .map(str::to_owned)
            .collect()
    }

    fn lines(&self, line: &str) -> usize {
        self.journal().iter().filter(|found| *found == line).count()
    }

    fn said(&self) -> String {
        let log = |name: &str| {
            format!(
                "\n--- {name}:\n{}",
                fs::read_to_string(self.file(name)).unwrap_or_default()
            )
        };
        let journal = self.journal();
        format!(
            "\n--- journal: {:?}{}{}{}",
            &journal[journal.len().saturating_sub(20)..],
            log("server"),
            log("client"),
            log("first")
        )
    }

    /// A holder that writes a journal line every 20 ms, and keeps writing when it is signalled to stop.
    fn worker(&self, host: usize, name: &str, lock_delay: Duration) -> Running {
        let line = format!(
            "trap 'echo {name} told >> $J' TERM; while true; do echo {name} works >> $J; sleep 0.02; done"
        );
        let (ttl, delay) = (
            format!("-ttl={}s", TTL.as_secs()),
            format!("-lock-delay={}s", lock_delay.as_secs()),
        );
        let mut command = self.hosts[host].muster();
        command
            .args(["lock", &ttl, &delay, "x", &line])
            .env("J", self.file("journal"))
            .stdout(Stdio::null());
        command.stderr(File::create(self.file(name)).expect("a log"));
        Running(command.spawn().expect("it runs"))
    }

    fn works(&self, name: &str, patience: Duration) {
        let line = format!("{name} works");
        eventually(&line, patience, || self.lines(&line) > 0, || self.said());
    }
}

/// Partitions the holder. The lock must move in time, and two holders must never overlap.
fn cut_off(test: &str, lock_delay: Duration) {
    if !has_namespaces() {
        return;
    }
    let pair = Pair::up(test).unwrap_or_else(|why| panic!("the hosts could not be set up: {why}"));
    let mut first = pair.worker(1, "first", lock_delay);
    pair.works("first", LONG);
    let second = pair.worker(0, "second", lock_delay);
    let waits = || {
        text(
            &pair.hosts[0]
                .ask(&["kv", "get", "-detailed", "x/.lock"])
                .stdout,
        )
        .contains("Session")
    };
    eventually("the lock is seen by the server", LONG, waits, || {
        pair.said()
    });
    pair.hosts[0].cut();
    let cut = Instant::now();
    eventually(
        "the first is told",
        TTL + LONG,
        || pair.lines("first told") > 0,
        || pair.said(),
    );
    let reported = cut.elapsed();
    // Signalled by the holder or by its guard, whichever is first, and perhaps by both.
    assert!(reported < TTL + SLACK, "{reported:?}{}", pair.said());
    // The session expires within twice its TTL, followed by the lock-delay.
    let latest = TTL * 2 + lock_delay + SLACK * 2;
    pair.works("second", latest + LONG);
    let moved = cut.elapsed();
    println!(
        "cut off with a lock-delay of {lock_delay:?}: told after {reported:?}, another's after {moved:?}"
    );
    assert!(moved > TTL && moved < latest, "{moved:?}{}", pair.said());
    let journal = pair.journal();
    let turn = journal
        .iter()
        .position(|line| line == "second works")
        .expect("he works");
    assert!(
        !journal[turn..].iter().any(|line| line.starts_with("first")),
        "both work{}",
        pair.said()
    );
    assert_eq!(first.ended(LONG), Some(1), "{}", pair.said());
    let said = fs::read_to_string(pair.file("first")).unwrap_or_default();
    assert!(said.contains("Lock lost"), "{said}");
    pair.hosts[0].mend().expect("its own wire");
    let before = pair.lines("second works");
    let hears = || text(&pair.hosts[1].ask(&["kv", "get", "a"]).stdout).trim() == "1";
    eventually("the first machine is back", LONG, hears, || pair.said());
    eventually(
        "the second goes on",
        LONG,
        || pair.lines("second works") > before,
        || pair.said(),
    );
    assert_eq!(
        pair.lines("second told"),
        0,
        "the lock is still the second's{}",
        pair.said()
    );
    drop(second);
}

#[test]
#[ignore = "long tier"]
fn the_lock_of_a_holder_that_is_cut_off_moves_when_its_session_is_over_and_not_before_its_command_is_dead()
 {
    cut_off("cut", Duration::ZERO);
}

#[test]
fn a_session_that_ends_with_its_node_leaves_its_command_the_lock_delay_to_die_in() {
    cut_off("bound", TTL);
}
