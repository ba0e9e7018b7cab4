//! `top` and `bench` in a real terminal, and `top` without one.

use super::{lone, shows};
use crate::process::{Agent, Site, text};
use serde_json::json;
use std::process::Command;
use test_support::skip::has_programs;

/// A tmux server of the test's own, with a shell.
struct Terminal(String);

impl Terminal {
    fn open(agent: &Agent) -> Terminal {
        let terminal = Terminal(format!("muster-{}", agent.address));
        terminal.tmux(&[
            "new-session",
            "-d",
            "-x",
            "120",
            "-y",
            "40",
            &format!("CONSUL_HTTP_ADDR={} exec sh", agent.http),
        ]);
        terminal
    }

    fn tmux(&self, arguments: &[&str]) -> String {
        text(
            &Command::new("tmux")
                .args(["-u", "-f", "/dev/null", "-L", &self.0])
                .args(arguments)
                .output()
                .expect("tmux runs")
                .stdout,
        )
    }

    fn enter(&self, line: &str) {
        self.tmux(&[
            "send-keys",
            &format!("{} {line}; echo exit $?", env!("CARGO_BIN_EXE_muster")),
            "Enter",
        ]);
    }

    fn shows(&self, parts: &[&str]) -> String {
        shows(parts, || self.tmux(&["capture-pane", "-p", "-J"]))
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.tmux(&["kill-server"]);
    }
}

#[test]
fn top_follows_changes_and_survives_resizes_and_a_lost_agent() {
    if !has_programs(&["tmux"]) {
        return;
    }
    let site = Site::new("top-live");
    let mut agent = lone(&site, &[]);
    let terminal = Terminal::open(&agent);
    terminal.enter("top -interval=200ms");
    terminal.shows(&[
        "n1 is the leader",
        "blocking queries 0",
        "Members: 1 alive",
        "Services: 1 passing",
    ]);
    agent.runs("web\u{1b}[2J-1", &json!({"TTL": "1h"}));
    terminal.shows(&[
        "Services: 1 critical, 1 passing",
        "Recent changes",
        r"service web\x1b[2J: critical",
    ]);
    for (width, height, parts) in [
        ("8", "2", &["q quits"][..]),
        ("60", "30", &["Members", "\n Services"]),
        ("120", "40", &["─   Services"]),
    ] {
        terminal.tmux(&["resize-window", "-x", width, "-y", height]);
        terminal.shows(parts);
    }
    agent.kill();
    terminal.shows(&[
        "Lost the agent at",
        "last known state",
        "Services: 1 critical, 1 passing",
    ]);
    agent.start();
    terminal.shows(&["n1 is the leader", "the agent answers again"]);
    terminal.tmux(&["send-keys", "q"]);
    assert!(!terminal.shows(&["exit 0"]).contains("Recent changes"));

    terminal.enter("bench watch -connections=5 -rate=2 -duration=1h");
    terminal.shows(&["has services", "Continue? [y/N]"]);
    terminal.tmux(&["send-keys", "y", "Enter"]);
    terminal.shows(&["[---", "requests/s"]);
    agent.says("top", &["commits/s 2 ", "blocking queries 5\n"]);
    terminal.tmux(&["send-keys", "C-c"]);
    terminal.shows(&["Latency:", "p99.9"]);
}

#[test]
#[ignore = "long tier"]
fn without_a_terminal_top_prints_one_plain_frame() {
    let site = Site::new("top-plain");
    let agent = lone(&site, &[]);
    agent.runs("web\u{1b}[2J-1", &json!({"TTL": "1h"}));
    let parts = [
        "DNS queries/s 0",
        "Servers",
        "n1      leader",
        "Members: 1 alive",
        "Services: 1 critical",
        "Recent changes",
        "server n1: leader",
        "exit 0",
    ];
    assert!(!agent.says("top -interval=100ms", &parts).contains('\u{1b}'));
}
