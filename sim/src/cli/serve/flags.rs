//! The flags that `serve` and `check client` share, and how they become what is to be served.

use crate::cli::choice::VerdictFormat;
use crate::cli::values::{fault_among, number_in, one_of, time_in};
use crate::cli::{Failure, terminal, what_if};
use crate::tools::serve::{
    DNS_PORT_OFFSET, FaultSource, LeaderPatterns, Misuse, RestartPolicy, ServeSpec, ServedFault,
};
use crate::tools::what_if::WhatIf;
use clap::Args;
use regex::Regex;
use sim_record::{HostId, PlanSyntax};
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const DEFAULT_AGENTS: usize = 3;
const DEFAULT_DURATION: Duration = Duration::from_secs(60);
const MAX_DURATION: Duration = Duration::from_secs(3_600);
const ANY_TIME: RangeInclusive<Duration> = Duration::ZERO..=MAX_DURATION;
/// Each has an HTTP port below the first DNS port.
const MAX_AGENTS: usize = DNS_PORT_OFFSET as usize;

const RESTART_POLICIES: [(&str, RestartPolicy); 4] = [
    ("no", RestartPolicy::No),
    ("after-lock-loss", RestartPolicy::AfterLockLoss),
    ("on-failure", RestartPolicy::OnFailure),
    ("always", RestartPolicy::Always),
];

/// How a program runs and is judged.
#[derive(Args)]
pub(super) struct ProgramFlags {
    /// A scenario file or a shipped scenario, as for `play`. It has its own agents and faults.
    #[arg(value_name = "FILE|NAME")]
    pub file: Option<String>,
    /// The program to test, and its arguments.
    #[arg(last = true)]
    pub command: Vec<String>,
    /// Copies of COMMAND, each at its own client agent. Default: one for each.
    #[arg(long, value_name = "N", requires = "command")]
    copies: Option<usize>,
    /// Runs at the end, while the copies still run. It must exit with 0.
    #[arg(long, value_name = "SHELL", requires = "command")]
    check: Option<String>,
    /// Retry a failing --check every second for this long.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = time_in(ANY_TIME), requires = "check")]
    check_within: Duration,
    /// Restart a copy that exits.
    #[arg(
        long,
        value_name = "POLICY",
        default_value = "no",
        requires = "command"
    )]
    #[arg(value_parser = one_of(RESTART_POLICIES))]
    restart: RestartPolicy,
    /// A line of output with which a copy begins to lead. Two leaders get a note.
    #[arg(long, value_name = "REGEX", value_parser = pattern, allow_hyphen_values = true, requires = "command")]
    leader_begins: Option<Regex>,
    /// A line with which it stops leading. Default: only its exit.
    #[arg(long, value_name = "REGEX", value_parser = pattern, allow_hyphen_values = true, requires = "leader_begins")]
    leader_ends: Option<Regex>,
    /// How long two copies may lead by their output.
    #[arg(
        long,
        value_name = "TIME",
        default_value = "2s",
        requires = "leader_begins"
    )]
    #[arg(value_parser = time_in(ANY_TIME))]
    max_overlap: Duration,
    /// Time to recover after the last fault. Default: 30s, two TTLs and the lock-delay.
    #[arg(long, value_name = "TIME", requires = "command")]
    #[arg(value_parser = time_in(Duration::from_secs(1)..=MAX_DURATION))]
    recover_within: Option<Duration>,
    /// The notes that fail a run (a,b), or `all`.
    #[arg(long, value_name = "NOTE", value_delimiter = ',', value_parser = selected_notes)]
    fail_on: Vec<SelectedNotes>,
    /// The least time before the faults, which also wait for the program to settle.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = time_in(ANY_TIME))]
    warm_up: Duration,
    /// Servers, without a file.
    #[arg(long, value_name = "N", default_value_t = DEFAULT_AGENTS, conflicts_with = "file")]
    #[arg(value_parser = number_in::<usize>(1..=9))]
    servers: usize,
    /// A run that falls further behind real time has no verdict.
    #[arg(long, value_name = "TIME", default_value = "500ms")]
    #[arg(value_parser = time_in(Duration::from_millis(1)..=MAX_DURATION))]
    max_lag: Duration,
    /// Shrink a failure's regression file by reruns, and measure how often it fails.
    #[arg(long, requires = "command")]
    shrink: bool,
    /// The runs of that measurement, with the faults and without.
    #[arg(long, value_name = "N", default_value_t = 10, requires = "shrink")]
    #[arg(value_parser = number_in::<usize>(1..=1_000))]
    reruns: usize,
    /// Directory for the reports, pages, logs and regression files.
    #[arg(
        long,
        value_name = "DIR",
        default_value = "target/serve",
        requires = "command"
    )]
    out: PathBuf,
    /// Output format. json prints one object per line.
    #[arg(long, default_value = "human")]
    pub format: VerdictFormat,
}

impl ProgramFlags {
    /// The directory for the files of runs.
    pub fn out(&self) -> Result<PathBuf, String> {
        std::path::absolute(&self.out).map_err(|e| format!("--out: {e}"))
    }

    /// How many runs measure a failure. `None` without `--shrink`.
    pub fn reruns(&self) -> Option<usize> {
        self.shrink.then_some(self.reruns)
    }
}

/// The choices of `serve` that `check client` makes by itself.
#[derive(Args, Default)]
pub(super) struct ClusterFlags {
    /// Duration of a run. Default: 1m or the file's, and 1h without COMMAND.
    #[arg(long = "for", value_name = "TIME", value_parser = Duration::from_words)]
    duration: Option<Duration>,
    /// Client agents, without a file. Default: --copies, or 3.
    #[arg(long, value_name = "N", conflicts_with = "file")]
    clients: Option<usize>,
    /// Generate only these kinds of faults (a,b).
    #[arg(
        long,
        value_name = "FAULT",
        value_delimiter = ',',
        conflicts_with = "file"
    )]
    #[arg(value_parser = fault_among(ServedFault::ALL, |it| it.word()))]
    only: Vec<ServedFault>,
    /// Generate all other kinds of faults.
    #[arg(
        long,
        value_name = "FAULT",
        value_delimiter = ',',
        conflicts_with = "file"
    )]
    #[arg(value_parser = fault_among(ServedFault::ALL, |it| it.word()))]
    without: Vec<ServedFault>,
    /// Inject no faults.
    #[arg(long, conflicts_with_all = ["file", "only"])]
    no_faults: bool,
    /// The first agent's HTTP port. DNS is 100 higher. Default: free ports.
    #[arg(long, value_name = "N")]
    pub port: Option<u16>,
}

/// The notes that one word of `--fail-on` stands for.
#[derive(Clone)]
struct SelectedNotes(Vec<Misuse>);

fn selected_notes(word: &str) -> Result<SelectedNotes, String> {
    let notes = Vec::from_iter(Misuse::ALL.into_iter().filter(|it| it.is_selected_by(word)));
    if notes.is_empty() {
        let codes = Misuse::ALL.map(Misuse::code).join(", ");
        return Err(format!("must be all, or one of {codes}"));
    }
    Ok(SelectedNotes(notes))
}

fn pattern(text: &str) -> Result<Regex, String> {
    Regex::new(text).map_err(|error| format!("must be a regular expression: {error}"))
}

/// It announces nothing.
pub(super) fn spec_of(flags: &ProgramFlags, cluster: &ClusterFlags) -> Result<ServeSpec, Failure> {
    let has_file = flags.file.is_some();
    let story = match &flags.file {
        Some(name) => what_if::parse(name, &what_if::text_of(name)?)?,
        None => default_story(flags, cluster)?,
    };
    if story.agents.len() > MAX_AGENTS {
        return Err(format!(
            "the cluster has {} agents, and at most {MAX_AGENTS} can be served",
            story.agents.len()
        )
        .into());
    }

    let usual = match (flags.command.is_empty(), has_file) {
        (true, _) => MAX_DURATION,
        (false, true) => story.duration,
        (false, false) => DEFAULT_DURATION,
    };
    let shortest = if has_file {
        story.duration
    } else {
        Duration::from_secs(1)
    };
    let duration = within(
        "for",
        cluster.duration.unwrap_or(usual),
        shortest..=MAX_DURATION,
    )?;

    let last_port = u16::MAX - DNS_PORT_OFFSET + 1 - story.agents.len() as u16;
    let first_port = cluster
        .port
        .map(|port| within("port", port, 1..=last_port))
        .transpose()?;
    if let Some(program) = flags.command.first().filter(|program| !is_found(program)) {
        return Err(Failure::File(format!(
            "cannot find the program {program:?}"
        )));
    }

    let leader_patterns = flags.leader_begins.clone().map(|begins| LeaderPatterns {
        begins,
        ends: flags.leader_ends.clone(),
        max_overlap: flags.max_overlap,
    });

    Ok(ServeSpec {
        faults: if has_file {
            FaultSource::File
        } else {
            FaultSource::Seed(kinds_of(cluster))
        },
        warm_up: flags.warm_up,
        duration,
        command: flags.command.clone(),
        copies: hosts_of_copies(flags, &story)?,
        check: flags.check.clone(),
        check_within: flags.check_within,
        restart: flags.restart,
        leader_patterns,
        recover_within: flags.recover_within,
        fail_on: flags.fail_on.iter().flat_map(|it| it.0.clone()).collect(),
        first_port,
        max_lag: flags.max_lag,
        story: Arc::new(story),
        announce: Arc::new(drop),
        stops_at_failure: false,
        should_continue: terminal::should_continue,
    })
}

fn default_story(flags: &ProgramFlags, cluster: &ClusterFlags) -> Result<WhatIf, Failure> {
    let servers = flags.servers;
    let room = MAX_AGENTS - servers;
    let copies = within("copies", flags.copies.unwrap_or(DEFAULT_AGENTS), 1..=room)?;
    let clients = within("clients", cluster.clients.unwrap_or(copies), 0..=room)?;

    let text = format!(
        "duration = \"1s\"\n[[zone]]\nname = \"a\"\nservers = {servers}\nclients = {clients}"
    );
    what_if::parse("the default cluster", &text)
}

/// The zones take turns, so that a fault in any of them meets a copy.
fn hosts_of_copies(flags: &ProgramFlags, story: &WhatIf) -> Result<Vec<HostId>, String> {
    if flags.command.is_empty() {
        return Ok(Vec::new());
    }

    let clients = || story.agents.iter().filter(|agent| !agent.is_server);
    let mut hosts = Vec::from_iter(clients().map(|agent| {
        let turn = clients()
            .filter(|it| it.zone == agent.zone && it.host < agent.host)
            .count();
        (turn, agent.host)
    }));
    hosts.sort();

    let copies = flags.copies.unwrap_or(hosts.len().max(1));
    if copies == 0 || copies > hosts.len() {
        return Err(format!(
            "--copies {copies} must be at least 1, and each needs one of the {} client agents",
            hosts.len()
        ));
    }
    Ok(hosts[..copies].iter().map(|(_, host)| *host).collect())
}

fn kinds_of(flags: &ClusterFlags) -> Vec<ServedFault> {
    let is_offered = |kind: &ServedFault| {
        flags.only.is_empty() && kind.is_default() || flags.only.contains(kind)
    };
    let is_chosen = |kind: &ServedFault| is_offered(kind) && !flags.without.contains(kind);

    ServedFault::ALL
        .into_iter()
        .filter(|kind| is_chosen(kind) && !flags.no_faults)
        .collect()
}

/// Checks a range that depends on other flags, and that clap therefore cannot check.
fn within<T: PartialOrd + Debug>(
    flag: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<T, String> {
    if !range.contains(&value) {
        let (min, max) = range.into_inner();
        return Err(format!(
            "--{flag} {value:?} must be from {min:?} to {max:?}"
        ));
    }
    Ok(value)
}

fn is_found(program: &str) -> bool {
    if program.contains('/') {
        return Path::new(program).is_file();
    }

    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}
