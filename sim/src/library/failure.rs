//! A run in the user's words: its report, its events and its page.

use crate::harness::Report;
use muster_checker::Nanos;
use muster_checker::page::{Bar, Lane, Shade};
use sim_record::{HostId, PlanSyntax};
use sim_world::{JournalEntry, Topic, timeline};
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// How many of the last events of each topic a report shows.
const SHOWN: [(Topic, usize); 4] = [
    (Topic::Fault, 10),
    (Topic::Log, 8),
    (Topic::Request, 6),
    (Topic::Cluster, 3),
];

/// A seed that has failed. It is displayed as the whole report, with the commands that replay it.
#[derive(Clone)]
pub struct FailedRun {
    /// The seed.
    pub seed: u64,
    /// What went wrong under that seed, such as a host's name with its panic.
    pub message: String,
    /// The plan file, shrunk if that was possible. `None` if it could not be written.
    pub plan: Option<PathBuf>,
    /// The HTML page of that plan. `None` if it could not be written, or the run blocked or was not deterministic.
    pub page: Option<PathBuf>,
    pub(super) report: String,
}

impl fmt::Display for FailedRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

/// As `Display`, so that `unwrap` shows the report.
impl fmt::Debug for FailedRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

impl std::error::Error for FailedRun {}

/// Replaces words such as `n101` by the names of their hosts.
fn with_names(text: &str, names: &BTreeMap<HostId, String>) -> String {
    let is_separator = |c: char| " ,\n".contains(c);
    let named = |part: &str| {
        let word = part.trim_end_matches(is_separator);
        let name = HostId::from_words(word)
            .ok()
            .and_then(|host| names.get(&host));
        name.map_or_else(
            || part.to_owned(),
            |name| format!("{name}{}", &part[word.len()..]),
        )
    };
    text.split_inclusive(is_separator).map(named).collect()
}

fn seconds(at: Nanos) -> String {
    format!("{:.3} s", at as f64 / 1e9)
}

fn event_line(entry: &JournalEntry, names: &BTreeMap<HostId, String>) -> String {
    format!(
        "{:>11}  {}",
        seconds(entry.until),
        with_names(&entry.text, names)
    )
}

/// How a run has ended, as the predicate of a sentence.
pub fn verdict(run: &Report) -> String {
    run.main_violation().map_or_else(
        || "passed".to_owned(),
        |violation| format!("failed at {}: {}", seconds(violation.at), violation.message),
    )
}

/// The last events before the failure. Empty if there are none.
pub fn causes(run: &Report, names: &BTreeMap<HostId, String>) -> String {
    let end = run
        .main_violation()
        .map_or(Nanos::MAX, |violation| violation.at);
    let last = |(topic, count): (Topic, usize)| {
        run.footprint
            .journal
            .iter()
            .enumerate()
            .rev()
            .filter(move |(_, entry)| entry.topic == topic && entry.at <= end)
            .take(count)
    };
    let mut entries: Vec<(usize, &JournalEntry)> = SHOWN.into_iter().flat_map(last).collect();
    entries.sort_by_key(|(number, entry)| (entry.until, *number));
    let lines = entries.iter().map(|(_, entry)| event_line(entry, names));
    Vec::from_iter(
        entries
            .first()
            .map(|_| "The last faults, log lines and requests:".to_owned())
            .into_iter()
            .chain(lines),
    )
    .join("\n")
}

/// Where two runs of one plan part, and what to look for.
pub fn divergence(first: &Report, second: &Report, names: &BTreeMap<HostId, String>) -> String {
    let same = first
        .footprint
        .journal
        .iter()
        .zip(&second.footprint.journal)
        .take_while(|(one, other)| one == other)
        .count();
    let side = |run: &Report| {
        let event = run.footprint.journal.get(same).map_or_else(
            || "no further event".to_owned(),
            |entry| event_line(entry, names),
        );
        format!("{}\n    and then it {}", event.trim_start(), verdict(run))
    };
    format!(
        "the test is not deterministic: two runs of this seed differ, at the latest here:\n  first run:  {}\n  second run: {}\n\
         Look for what outlives a run or lies outside it: a static, an Arc that a program's closure captures (use sim::state), \
         real files or sockets, randomness other than sim::random, the order of a HashMap (use BTreeMap), or tokio::select! \
         without `biased;`. Calls of sim::log narrow the place down.",
        side(first),
        side(second)
    )
}

/// Writes the page of a run that has recorded its timeline.
pub fn write_page(
    run: &Report,
    names: &BTreeMap<HostId, String>,
    path: &Path,
) -> Result<(), String> {
    let title = format!(
        "Seed {}: {}",
        run.plan.seed,
        if run.has_passed() { "passed" } else { "failed" }
    );
    let text = format!("The run {}\n{}", verdict(run), causes(run, names));
    let page = timeline::page(
        run.footprint.timeline.as_ref(),
        &run.footprint.injected,
        title,
        text,
        run.main_violation(),
    );
    let mut page = page.expect("the run has recorded its timeline");
    let logs = run
        .footprint
        .journal
        .iter()
        .filter(|entry| entry.topic == Topic::Log)
        .map(|entry| (entry.at, &entry.text, Shade::Answered));
    let failure = run
        .main_violation()
        .map(|violation| (violation.at, &violation.message, Shade::Violation));
    for (at, text, shade) in logs.chain(failure) {
        if let Some((host, text)) = text
            .split_once(": ")
            .filter(|(host, _)| names.values().any(|name| name == host))
        {
            page.bars.push(Bar {
                lane: Lane::Node(host.to_owned()),
                asked: None,
                from: at,
                to: Some(at),
                shade,
                text: text.to_owned(),
            });
        }
    }
    let directory = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    directory
        .and_then(|()| std::fs::write(path, page.html()))
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// Prints the events of a replay line by line, with `print!`, which the test harness captures.
pub struct Printer {
    names: BTreeMap<HostId, String>,
    line: Vec<u8>,
}

impl Printer {
    pub fn new(names: BTreeMap<HostId, String>) -> Printer {
        Printer {
            names,
            line: Vec::new(),
        }
    }
}

impl Write for Printer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.line.extend(bytes);
        if bytes.ends_with(b"\n") {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        print!(
            "{}",
            with_names(
                &String::from_utf8_lossy(&std::mem::take(&mut self.line)),
                &self.names
            )
        );
        Ok(())
    }
}
