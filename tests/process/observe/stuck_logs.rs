//! Outputs of the log that take nothing.

use super::super::preload::preload;
use super::{ALONE, Agent, LONG, PROMETHEUS, Site, configured, text, value_of};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::Signal;
use std::fs;
use std::io::{BufRead, BufReader, PipeReader, Write};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc;

/// With these, [`flood`] logs four times as much as a queue holds.
const LINES: usize = 128;
const LINE_BYTES: usize = 32 * 1024;

/// Every write to a log file `m-….log` hangs.
const HANGING_MOUNT: &str = r#"
ssize_t write(int fd, const void *bytes, size_t length) {
    char link[64], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/m-"))
        for (;;) pause();
    return syscall(SYS_write, fd, bytes, length);
}
"#;

/// Starts `agent` with stdout and stderr on pipes that are full from the start. Returns their readers.
fn start_with_full_pipes(agent: &mut Agent) -> [PipeReader; 2] {
    let [(stdout, stdout_writer), (stderr, stderr_writer)] = [(); 2].map(|()| {
        let (reader, mut writer) = std::io::pipe().expect("a pipe");
        fcntl_setfl(&writer, OFlags::NONBLOCK).expect("flags");
        while writer.write(&[b'\n'; 4096]).is_ok() {}
        fcntl_setfl(&writer, OFlags::empty()).expect("flags");
        (reader, writer)
    });

    let launcher = agent.launcher(Command::new(&agent.program));
    agent.process = Some(launcher.outputs(stdout_writer, stderr_writer).start());
    [stdout, stderr]
}

/// Has the agent log [`LINES`] long lines, by as many reloads of a file with a long invalid value. After each it calls
/// `pace` with the number of lines so far.
fn flood(site: &Site, agent: &Agent, pace: impl Fn(usize)) {
    let config = site.folder.join("n1.hcl");
    fs::write(
        config,
        format!("log_level = \"flood{}\"", "x".repeat(LINE_BYTES)),
    )
    .expect("written");

    for count in 1..=LINES {
        assert_eq!(agent.answer_to("PUT", "/v1/agent/reload", "").status, 500);
        pace(count);
    }
}

fn floods_in(log: &str) -> usize {
    log.lines().filter(|line| line.contains("floodxxx")).count()
}

fn dropped(agent: &Agent, output: &str) -> usize {
    let series = format!("consul_agent_log_dropped{{output=\"{output}\"}}");
    value_of(&agent.scrape(), &series).expect("the metric") as usize
}

/// Reads up to the notice of a gap. Returns the text before it, and the number of lines that it names.
fn read_to_gap(output: impl std::io::Read + Send + 'static) -> (String, usize) {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut before = String::new();
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            if let Some((_, rest)) = line.split_once("is written again, and lacks ") {
                let count = rest.trim_end_matches(" lines").parse().expect("a number");
                return sender.send((before, count)).expect("the test waits");
            }
            before += &line;
            before.push('\n');
        }
    });

    receiver.recv_timeout(LONG).expect("a notice of the gap")
}

fn content(path: &Path) -> String {
    text(&fs::read(path).unwrap_or_default())
}

#[test]
fn a_stuck_stderr_drops_and_counts_lines_and_silences_no_other_output() {
    let site = Site::new("stuck-stderr");
    let file = site.folder.join("m.log");
    let mut agent = configured(
        &site,
        1,
        &format!("{ALONE} {PROMETHEUS} log_file = {file:?}"),
    );
    let [_stdout, stderr] = start_with_full_pipes(&mut agent);
    agent.wait_until("it takes writes", || agent.put("a", "1"));

    flood(&site, &agent, |count| {
        if count % 16 == 0 {
            agent.wait_until("the file has every line", || {
                floods_in(&content(&file)) == count
            });
        }
    });
    assert!(agent.put("a", "2"));
    assert_eq!(dropped(&agent, "file"), 0);

    let (before, lacking) = read_to_gap(stderr);
    assert!(floods_in(&before) < LINES / 2, "the queue is bounded");
    assert!(floods_in(&before) + lacking >= LINES, "{lacking}");
    assert!(dropped(&agent, "stderr") >= lacking);
}

#[test]
#[ignore = "long tier"]
fn a_stuck_log_file_holds_up_neither_stderr_nor_the_exit() {
    let site = Site::new("stuck-file");

    let hcl = format!(
        "{ALONE} {PROMETHEUS} log_file = {:?}",
        site.folder.join("m.log")
    );
    let mut agent = configured(&site, 1, &hcl);
    if !preload(&site, &mut agent, HANGING_MOUNT) {
        return;
    }
    agent.start();
    agent.wait_until("it takes writes", || agent.put("a", "1"));

    flood(&site, &agent, |count| {
        if count % 16 == 0 {
            agent.wait_until("stderr has every line", || {
                floods_in(&agent.said()) == count
            });
        }
    });
    assert!(dropped(&agent, "file") > LINES / 2);
    assert_eq!(dropped(&agent, "stderr"), 0);

    agent.signal(Signal::TERM);
    assert_eq!(agent.ended(LONG), Some(0));
}

#[test]
#[ignore = "long tier"]
fn no_exit_waits_for_a_stuck_console() {
    let site = Site::new("stuck-exit");

    let mut stopped = configured(&site, 1, ALONE);
    let _pipes = start_with_full_pipes(&mut stopped);
    stopped.wait_until("it takes writes", || stopped.put("a", "1"));
    stopped.signal(Signal::TERM);
    assert_eq!(stopped.ended(LONG), Some(0));

    let cannot_join = format!("start_join = [{:?}]", site.address(9));
    for hcl in [cannot_join.as_str(), "no_such_key = 1"] {
        let mut failing = configured(&site, 2, hcl);
        let _pipes = start_with_full_pipes(&mut failing);
        assert_eq!(failing.ended(LONG), Some(1), "{hcl}");
    }
}
