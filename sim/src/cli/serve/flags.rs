//! Turns the flags of `serve` and `check client` into what is to be served.

use crate::cli::{Args, Failure, terminal, what_if};
use crate::tools::fault_names;
use crate::tools::serve::{
    DNS_PORT_OFFSET, FaultSource, LeaderPatterns, Misuse, RestartPolicy, ServeSpec, ServedFault,
};
use crate::tools::what_if::WhatIf;
use regex::Regex;
use sim_record::HostId;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const DEFAULT_AGENTS: usize = 3;
const DEFAULT_DURATION: Duration = Duration::from_secs(60);
const MAX_DURATION: Duration = Duration::from_secs(3_600);
const DEFAULT_MAX_LAG: Duration = Duration::from_millis(500);
const DEFAULT_MAX_OVERLAP: Duration = Duration::from_secs(2);
/// Each has an HTTP port below the first DNS port.
const MAX_AGENTS: usize = DNS_PORT_OFFSET as usize;

/// The directory for the files of runs.
pub(super) fn out_of(args: &Args) -> Result<PathBuf, String> {
    let out = args.text("out").unwrap_or("target/serve");
    std::path::absolute(out).map_err(|e| format!("--out: {e}"))
}

fn check_companions(args: &Args) -> Result<(), String> {
    for (flag, needed) in [
        ("check-within", "check"),
        ("leader-ends", "leader-begins"),
        ("max-overlap", "leader-begins"),
        ("reruns", "shrink"),
    ] {
        if args.has(flag) && !args.has(needed) {
            return Err(format!("--{flag} needs --{needed}"));
        }
    }
    Ok(())
}

/// It announces nothing.
pub(super) fn spec_of(args: &Args) -> Result<ServeSpec, Failure> {
    check_companions(args)?;

    let has_file = !args.words.is_empty();
    let story = if has_file {
        file_story(args)?
    } else {
        default_story(args)?
    };
    if story.agents.len() > MAX_AGENTS {
        return Err(format!(
            "the cluster has {} agents, and at most {MAX_AGENTS} can be served",
            story.agents.len()
        )
        .into());
    }

    let usual = match (args.program.is_empty(), has_file) {
        (true, _) => MAX_DURATION,
        (false, true) => story.duration,
        (false, false) => DEFAULT_DURATION,
    };
    let shortest = if has_file {
        story.duration
    } else {
        Duration::from_secs(1)
    };
    let duration = time_within(args, "for", usual, shortest..=MAX_DURATION)?;

    let last_port = usize::from(u16::MAX - DNS_PORT_OFFSET) + 1 - story.agents.len();
    let first_port = args
        .has("port")
        .then(|| within(args, "port", 0, 1..=last_port))
        .transpose()?;
    if let Some(program) = args.program.first().filter(|program| !is_found(program)) {
        return Err(Failure::File(format!(
            "cannot find the program {program:?}"
        )));
    }

    Ok(ServeSpec {
        faults: if has_file {
            FaultSource::File
        } else {
            FaultSource::Seed(kinds_of(args)?)
        },
        warm_up: time_within(
            args,
            "warm-up",
            Duration::ZERO,
            Duration::ZERO..=MAX_DURATION,
        )?,
        duration,
        command: args.program.clone(),
        copies: hosts_of_copies(args, &story)?,
        check: args.text("check").map(str::to_owned),
        check_within: time_within(
            args,
            "check-within",
            Duration::ZERO,
            Duration::ZERO..=MAX_DURATION,
        )?,
        restart: match args.one_of(
            "restart",
            &["no", "after-lock-loss", "on-failure", "always"],
        )? {
            "after-lock-loss" => RestartPolicy::AfterLockLoss,
            "on-failure" => RestartPolicy::OnFailure,
            "always" => RestartPolicy::Always,
            _ => RestartPolicy::No,
        },
        leader_patterns: leader_patterns_of(args)?,
        recover_within: args
            .has("recover-within")
            .then(|| {
                time_within(
                    args,
                    "recover-within",
                    Duration::ZERO,
                    Duration::from_secs(1)..=MAX_DURATION,
                )
            })
            .transpose()?,
        fail_on: misuses_of(args)?,
        first_port: first_port.map(|port| port as u16),
        max_lag: time_within(
            args,
            "max-lag",
            DEFAULT_MAX_LAG,
            Duration::from_millis(1)..=MAX_DURATION,
        )?,
        story: Arc::new(story),
        announce: Arc::new(drop),
        stops_at_failure: false,
        should_continue: terminal::should_continue,
    })
}

fn file_story(args: &Args) -> Result<WhatIf, Failure> {
    let mut of_seeds = ["servers", "clients", "only", "without", "no-faults"].into_iter();
    if let Some(flag) = of_seeds.find(|flag| args.has(flag)) {
        return Err(format!(
            "--{flag} cannot be used with a file, which has its own agents and faults"
        )
        .into());
    }
    if args.words.len() > 1 {
        return Err("name at most one file, and put -- before the command".into());
    }

    let (name, text) = what_if::text_of(args)?;
    what_if::parse(name, &text)
}

fn default_story(args: &Args) -> Result<WhatIf, Failure> {
    let servers = within(args, "servers", DEFAULT_AGENTS, 1..=9)?;
    let copies = within(args, "copies", DEFAULT_AGENTS, 1..=MAX_AGENTS - servers)?;
    let clients = within(args, "clients", copies, 0..=MAX_AGENTS - servers)?;

    let text = format!(
        "duration = \"1s\"\n[[zone]]\nname = \"a\"\nservers = {servers}\nclients = {clients}"
    );
    what_if::parse("the default cluster", &text)
}

/// The zones take turns, so that a fault in any of them meets a copy.
fn hosts_of_copies(args: &Args, story: &WhatIf) -> Result<Vec<HostId>, String> {
    if args.program.is_empty() {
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

    let copies = args.number("copies")?.unwrap_or(hosts.len().max(1));
    if copies == 0 || copies > hosts.len() {
        return Err(format!(
            "--copies {copies} must be at least 1, and each needs one of the {} client agents",
            hosts.len()
        ));
    }
    Ok(hosts[..copies].iter().map(|(_, host)| *host).collect())
}

fn leader_patterns_of(args: &Args) -> Result<Option<LeaderPatterns>, String> {
    let pattern = |flag| {
        let compiled = args.text(flag).map(Regex::new).transpose();
        compiled.map_err(|error| format!("--{flag} must be a regular expression: {error}"))
    };
    let Some(begins) = pattern("leader-begins")? else {
        return Ok(None);
    };

    Ok(Some(LeaderPatterns {
        begins,
        ends: pattern("leader-ends")?,
        max_overlap: time_within(
            args,
            "max-overlap",
            DEFAULT_MAX_OVERLAP,
            Duration::ZERO..=MAX_DURATION,
        )?,
    }))
}

fn kinds_of(args: &Args) -> Result<Vec<ServedFault>, String> {
    let words = ServedFault::ALL.map(ServedFault::word);
    let [only, without] = ["only", "without"].map(|flag| {
        let served = |word: &str| {
            let word = fault_names::among(word, &words);
            ServedFault::ALL
                .into_iter()
                .find(|kind| kind.word() == word)
        };

        let kinds = args.items(flag).map(|word| {
            served(word)
                .ok_or_else(|| format!("--{flag} {word:?} must be one of {}", words.join(", ")))
        });
        kinds.collect::<Result<Vec<_>, _>>()
    });
    let (only, without) = (only?, without?);
    if args.has("no-faults") && !only.is_empty() {
        return Err("--no-faults and --only contradict each other".to_owned());
    }

    let is_offered =
        |kind: &ServedFault| only.is_empty() && kind.is_default() || only.contains(kind);
    let is_chosen = |kind: &ServedFault| is_offered(kind) && !without.contains(kind);
    Ok(ServedFault::ALL
        .into_iter()
        .filter(|kind| is_chosen(kind) && !args.has("no-faults"))
        .collect())
}

fn misuses_of(args: &Args) -> Result<Vec<Misuse>, String> {
    let mut chosen = Vec::new();

    for word in args.items("fail-on") {
        let named = Vec::from_iter(Misuse::ALL.into_iter().filter(|it| it.is_selected_by(word)));
        if named.is_empty() {
            return Err(format!(
                "--fail-on {word:?} must be all, or one of {}",
                Misuse::ALL.map(Misuse::code).join(", ")
            ));
        }
        chosen.extend(named);
    }
    Ok(chosen)
}

pub(super) fn within(
    args: &Args,
    flag: &str,
    usual: usize,
    range: RangeInclusive<usize>,
) -> Result<usize, String> {
    let value = args.number(flag)?.unwrap_or(usual);
    let rule = || {
        format!(
            "--{flag} {value} must be from {} to {}",
            range.start(),
            range.end()
        )
    };
    range.contains(&value).then_some(value).ok_or_else(rule)
}

fn time_within(
    args: &Args,
    flag: &str,
    usual: Duration,
    range: RangeInclusive<Duration>,
) -> Result<Duration, String> {
    let value = args.value(flag)?.unwrap_or(usual);
    let rule = || {
        format!(
            "--{flag} {value:?} must be from {:?} to {:?}",
            range.start(),
            range.end()
        )
    };
    range.contains(&value).then_some(value).ok_or_else(rule)
}

fn is_found(program: &str) -> bool {
    if program.contains('/') {
        return Path::new(program).is_file();
    }

    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}
