//! Runs the commands of the pages that a reader can follow on one machine, and compares their output with the page.

use super::pages::{Typed, section};
use super::{MUSTER, shell, source};
use crate::process::{LONG, Site, eventually, text};
use rustix::process::{Pid, Signal, kill_process_group};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use test_support::skip::has_programs;

/// The reader's terminal. Its background jobs share one process group, which is killed on drop.
struct Terminal {
    /// Keeps the group's ID reserved between commands.
    group_leader: Child,
    site: Site,
}

impl Terminal {
    /// `text` with this test's loopback network in place of 127.0.0.x.
    fn localized(&self, text: &str) -> String {
        let network = self.site.address(0);
        let text = text.replace("agent -dev", "agent -dev -bind=127.0.0.1 -client=127.0.0.1");
        text.replace(
            "127.0.0.",
            network.strip_suffix('0').expect("its last number"),
        )
    }

    /// The command's standard output, or its standard error if it fails.
    fn output(&self, line: &str) -> Result<String, String> {
        let mut command = shell(
            &self.localized(line),
            MUSTER.as_ref(),
            &self.site.folder,
            &self.site.address(1),
        );
        let group = Pid::from_child(&self.group_leader).as_raw_nonzero().get();
        let output = command.process_group(group).output().expect("a shell runs");
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stderr))
        }
    }

    /// Runs a command once, or until it prints what the page shows.
    fn run(&self, typed: &Typed) {
        let logs = || self.output("tail -n 30 *.log").unwrap_or_default();
        if typed.shown.is_empty() {
            self.output(&typed.line)
                .unwrap_or_else(|error| panic!("{}\n{error}\n{}", typed.line, logs()));
            return;
        }
        let is_shown = || {
            self.output(&typed.line)
                .is_ok_and(|output| typed.is_shown(&output, |shown| self.localized(shown)))
        };
        eventually(&typed.line, LONG, is_shown, || {
            format!("\nprinted: {:?}\n{}", self.output(&typed.line), logs())
        });
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        kill_process_group(Pid::from_child(&self.group_leader), Signal::KILL)
            .expect("our own process group");
        self.group_leader.wait().expect("our own child");
    }
}

/// Runs the commands of a page in `docs/`, in order, except those below the headings in `left_out`.
fn follow(path: &str, left_out: &[&str]) {
    if !has_programs(&["curl", "dig", "python3"]) {
        return;
    }
    let group_leader = Command::new("sleep")
        .arg("3600")
        .process_group(0)
        .spawn()
        .expect("sleep runs");
    let terminal = Terminal {
        group_leader,
        site: Site::new("tutorial"),
    };
    let page = source(&format!("docs/{path}"));
    let commands: Vec<Typed> = page
        .lines()
        .filter_map(|line| line.strip_prefix("## "))
        .filter(|heading| !left_out.contains(heading))
        .flat_map(|heading| section(path, heading))
        .collect();
    let not_run = left_out.iter().flat_map(|heading| section(path, heading));
    assert_eq!(
        commands.len() + not_run.count(),
        page.lines().filter(|line| line.starts_with("$ ")).count()
    );
    commands.iter().for_each(|typed| terminal.run(typed));
}

#[test]
fn every_command_prints_what_the_page_shows() {
    // `.ci/smoke` runs the set-up, which calls cargo.
    follow("start/tutorial.md", &["Set up"]);
}

#[test]
fn the_recipes_for_roles_and_zones_print_what_the_page_shows() {
    follow("use/roles.md", &[]);
}
