//! Child processes must not outlive `muster lock`, `muster run` and `muster watch`.

use super::{Agent, LONG, Site, eventually, muster, text};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// Descendants that leave the process group, or that ignore some signals.
const PARTS: [(&str, &str); 4] = [
    ("in the background", "sleep 600 & echo $! >> $J; wait"),
    (
        "in another session",
        "setsid sleep 600 & echo $! >> $J; wait",
    ),
    (
        "orphaned in another session",
        "(setsid sh -c 'echo $$ >> $J; exec sleep 600' &) ; sleep 600",
    ),
    (
        "deaf to SIGTERM",
        "sh -c \"trap '' TERM; echo \\$\\$ >> $J; while true; do sleep 0.1; done\" & wait",
    ),
];

struct Scene {
    site: Site,
    agent: Agent,
}

impl Scene {
    fn of(test: &str) -> Scene {
        let site = Site::new(test);
        let agent = site
            .agent(
                1,
                &[
                    "-server",
                    "-bootstrap-expect=1",
                    "-hcl=session_ttl_min = \"1s\"",
                ],
            )
            .started();
        let known = || {
            agent
                .json("/v1/health/node/n1")
                .is_some_and(|checks| checks.as_array().is_some_and(|all| !all.is_empty()))
        };
        eventually("its node is known", LONG, known, || agent.said());
        Scene { site, agent }
    }

    fn journal(&self) -> PathBuf {
        self.site.folder.join("journal")
    }

    fn muster(&self, words: &[&str], arguments: &[&str]) -> Command {
        // Muster keeps ignoring a signal that it inherits as ignored, as SIGHUP is when the tests run under `nohup`.
        let mut command = Command::new("env");
        command.arg("--default-signal").arg(muster().get_program());
        command
            .args(words)
            .arg(format!("-http-addr={}", self.agent.http))
            .args(arguments);
        // Unlike other shells it ignores SIGQUIT.
        command
            .env("SHELL", "/bin/bash")
            .env("J", self.journal())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        command
    }

    /// Starts the command, and waits until it has recorded the PID of its child.
    fn begun(&self, mut command: Command) -> (Child, Pid) {
        let _ = fs::remove_file(self.journal());
        let child = command.spawn().expect("the binary runs");
        let number = || {
            fs::read_to_string(self.journal())
                .ok()
                .filter(|text| text.ends_with('\n'))
        };
        eventually(
            "its command has begun",
            LONG,
            || number().is_some(),
            || self.agent.said(),
        );
        (
            child,
            pid(number()
                .expect("just seen")
                .trim()
                .parse()
                .expect("a number")),
        )
    }
}

fn pid(id: u32) -> Pid {
    i32::try_from(id)
        .ok()
        .and_then(Pid::from_raw)
        .expect("the id of a process")
}

/// Whether a process is running. A zombie is not.
fn works(id: Pid) -> bool {
    let stat =
        fs::read_to_string(format!("/proc/{}/stat", id.as_raw_nonzero())).unwrap_or_default();
    stat.rsplit(')')
        .next()
        .is_some_and(|rest| !rest.is_empty() && !rest.trim_start().starts_with('Z'))
}

#[test]
#[ignore = "long tier"]
fn whatever_signal_ends_a_lock_nothing_of_its_command_works_when_the_next_has_it() {
    let scene = Scene::of("whole-lock");
    let signals = [
        Signal::TERM,
        Signal::INT,
        Signal::HUP,
        Signal::QUIT,
        Signal::KILL,
    ];
    for (number, (signal, (what, line))) in signals
        .into_iter()
        .flat_map(|signal| PARTS.map(|part| (signal, part)))
        .enumerate()
    {
        let prefix = format!("x{number}");
        let flags = ["-ttl=3s", "-lock-delay=3s", &prefix, line];
        let (mut holder, part) = scene.begun(scene.muster(&["lock"], &flags));
        kill_process(pid(holder.id()), signal).expect("our own child");
        let next = format!(
            "if [ -e /proc/{0} ] && ! grep -q '^State:.Z' /proc/{0}/status; then exit 9; fi",
            part.as_raw_nonzero()
        );
        let output = scene
            .muster(&["lock"], &["-child-exit-code", "-try=40s", &prefix, &next])
            .stderr(Stdio::piped())
            .output()
            .expect("it runs");
        assert!(
            output.status.success(),
            "{signal:?}, {what}: {}{}",
            text(&output.stderr),
            scene.agent.said()
        );
        holder.wait().expect("our own child");
        assert!(!works(part), "{signal:?}, {what}");
    }
}

#[test]
fn a_killed_guard_takes_the_command_with_it_and_the_lock_is_told_lost() {
    let scene = Scene::of("whole-guard");
    let (holder, part) = scene.begun(scene.muster(&["lock"], &["x", PARTS[2].1]));
    let guards = fs::read_dir(format!("/proc/{}/task", holder.id()))
        .expect("it runs")
        .flatten();
    let guards: String = guards
        .map(|task| fs::read_to_string(task.path().join("children")).unwrap_or_default())
        .collect();
    kill_process(pid(guards.trim().parse().expect("one child")), Signal::KILL).expect("it runs");
    let output = holder.wait_with_output().expect("our own child");
    assert_eq!((output.status.code(), works(part)), (Some(1), false));
}

#[test]
fn a_service_that_a_command_started_outlives_its_peaceful_end() {
    let scene = Scene::of("whole-peace");
    let (mut holder, part) =
        scene.begun(scene.muster(&["lock"], &["x", "setsid sleep 600 & echo $! >> $J"]));
    assert!(holder.wait().expect("our own child").success());
    assert!(works(part), "nobody asked for its end");
    kill_process(part, Signal::KILL).expect("it works");
}

#[test]
#[ignore = "long tier"]
fn whatever_signal_ends_a_service_nothing_of_it_is_left() {
    let scene = Scene::of("whole-run");
    for signal in [Signal::TERM, Signal::HUP, Signal::QUIT, Signal::KILL] {
        for (what, line) in PARTS {
            let (mut service, part) =
                scene.begun(scene.muster(&["run"], &["-service=web", "--", "/bin/sh", "-c", line]));
            kill_process(pid(service.id()), signal).expect("our own child");
            service.wait().expect("our own child");
            eventually(
                &format!("{signal:?}, {what}: it ends"),
                LONG,
                || !works(part),
                || scene.agent.said(),
            );
        }
    }
}

#[test]
#[ignore = "long tier"]
fn a_handler_ends_with_its_watch() {
    let scene = Scene::of("whole-watch");
    assert!(scene.agent.put("a", "1"));
    for (what, line) in PARTS {
        let (mut watch, part) =
            scene.begun(scene.muster(&["watch"], &["-type=key", "-key=a", line]));
        kill_process(pid(watch.id()), Signal::TERM).expect("our own child");
        watch.wait().expect("our own child");
        eventually(
            &format!("{what}: it ends"),
            LONG,
            || !works(part),
            || scene.agent.said(),
        );
    }
}
