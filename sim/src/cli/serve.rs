//! `serve`: a simulated cluster behind real ports, with or without copies of a program.

use super::args::quoted;
use super::check::{page_path, write_page};
use super::tally::{escape, under_faults};
use super::{Args, Exit, Failure, terminal, what_if};
use crate::tools::serve::{
    DNS_PORT_OFFSET, LeaderPatterns, Misuse, MisuseNote, RestartPolicy, ServeEvent, ServeSpec,
    ServeVerdict, ServedFault, ServedRun, run_seed,
};
use crate::tools::what_if::WhatIf;
use crate::tools::{fault_names, parallel};
use muster_checker::counted;
use muster_checker::page::Page;
use muster_runtime::tokio::sys::require_linux;
use regex::Regex;
use serde_json::json;
use sim_record::HostId;
use std::collections::BTreeMap;
use std::fmt::Write;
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
const HEADER: &str = "seed  verdict      faults  requests  failed  notes";

/// Serves each seed in turn, and prints the verdicts.
pub fn run(args: &Args) -> Result<Exit, Failure> {
    require_linux("'serve'").map_err(|error| error.to_string())?;

    let format = args.one_of("format", &["human", "json", "junit"])?;
    let seeds = args.seeds("seeds")?.unwrap_or(0..1);
    let is_one_seed = seeds.end - seeds.start == 1;
    let jobs = within(args, "jobs", 1, 1..=1_024)?;

    if args.program.is_empty() {
        let mut for_copies = [
            "copies",
            "check",
            "out",
            "jobs",
            "html",
            "restart",
            "leader-begins",
            "recover-within",
        ]
        .into_iter();
        if let Some(flag) = for_copies.find(|flag| args.has(flag)) {
            return Err(format!("--{flag} needs a command after --").into());
        }
        if !is_one_seed || format == "junit" {
            return Err("several seeds, and --format junit, need a command after --".into());
        }
    }
    for (flag, needed) in [
        ("check-within", "check"),
        ("leader-ends", "leader-begins"),
        ("max-overlap", "leader-begins"),
    ] {
        if args.has(flag) && !args.has(needed) {
            return Err(format!("--{flag} needs --{needed}").into());
        }
    }
    if jobs > 1 && args.has("port") {
        return Err("--port needs --jobs 1, because two runs cannot share their ports".into());
    }

    let announce: fn(ServeEvent) = match format {
        "human" if is_one_seed => print_event,
        "json" if is_one_seed => |event| terminal::print(json!(event)),
        _ => drop,
    };
    let spec = Arc::new(spec_of(args, announce)?);
    let out = std::path::absolute(args.text("out").unwrap_or("target/serve"))
        .map_err(|e| format!("--out: {e}"))?;

    let html = page_path(args)?;

    let mut runs: Vec<JudgedSeed> = Vec::new();
    let mut failure = None;
    let progress =
        |done: usize| terminal::progress(&[format!("{done} of {} seeds", seeds.end - seeds.start)]);
    terminal::catch_interrupt();
    if format == "human" && !is_one_seed {
        terminal::print(HEADER);
        progress(0);
    }

    let serve = |seed| judge(args, &spec, seed, &out);
    parallel::each(seeds.clone(), jobs, serve, |_, judged| {
        let added = judged.and_then(|mut judged| {
            let is_worst =
                runs.is_empty() || !judged.is_clean() && runs.iter().all(JudgedSeed::is_clean);
            let page = judged.run.page.take().filter(|_| is_worst);
            runs.push(judged);
            html.zip(page)
                .map_or(Ok(()), |(path, page)| write_page(path, &page))
        });
        failure = added.err();

        let latest = runs.last().filter(|_| failure.is_none());
        match (format, latest) {
            ("json", Some(run)) => terminal::print(run.json()),
            ("human", Some(run)) if !is_one_seed => {
                terminal::print(run.row());
                progress(runs.len());
            }
            _ => {}
        }
        failure.is_none() && terminal::should_continue()
    });
    if let Some(failure) = failure {
        return Err(failure);
    }

    match format {
        "junit" => terminal::print(junit(&runs)),
        "human" if !spec.command.is_empty() => terminal::print(summary(&runs, html)),
        _ => {}
    }
    Ok(exit_of(&spec, &runs))
}

fn exit_of(spec: &ServeSpec, runs: &[JudgedSeed]) -> Exit {
    let has = |verdict| runs.iter().any(|it| it.run.verdict == verdict);

    if has(ServeVerdict::Failed) {
        Exit::Violation
    } else if has(ServeVerdict::Undecided)
        || has(ServeVerdict::Interrupted) && !spec.command.is_empty()
    {
        Exit::Undecided
    } else {
        Exit::Success
    }
}

fn spec_of(args: &Args, announce: fn(ServeEvent)) -> Result<ServeSpec, Failure> {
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
        drawn_faults: (!has_file).then(|| kinds_of(args)).transpose()?,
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
        restart: match args.one_of("restart", &["no", "on-failure", "always"])? {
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
        announce,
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

    let is_chosen =
        |kind: &ServedFault| (only.is_empty() || only.contains(kind)) && !without.contains(kind);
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

fn within(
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

/// A run, and what it has left for the user.
struct JudgedSeed {
    run: ServedRun,
    page: Option<PathBuf>,
    /// The command that runs this seed again.
    again: String,
}

/// Runs a seed in a fresh directory. That stays, with a page, if the run has failed, is undecided or has notes.
fn judge(args: &Args, spec: &Arc<ServeSpec>, seed: u64, out: &Path) -> Result<JudgedSeed, Failure> {
    let again = format!(
        "{} serve --seeds {seed}{}",
        own_command(),
        args.line_without(&["seeds", "jobs", "format"])
    );
    if spec.command.is_empty() {
        let run = run_seed(spec, seed, out).map_err(Failure::File)?;
        return Ok(JudgedSeed {
            run,
            page: None,
            again,
        });
    }

    let directory = out.join(format!("seed-{seed}-{}", terminal::fresh_seed()));
    std::fs::create_dir_all(&directory)
        .map_err(|e| Failure::File(format!("--out {}: {e}", out.display())))?;

    let served = run_seed(spec, seed, &directory);
    let is_kept = served.as_ref().is_ok_and(|run| match run.verdict {
        ServeVerdict::Failed | ServeVerdict::Undecided => true,
        ServeVerdict::Passed | ServeVerdict::Interrupted => !run.notes.is_empty(),
    });
    if !is_kept && let Err(error) = std::fs::remove_dir_all(&directory) {
        terminal::complain(format!("cannot remove {}: {error}", directory.display()));
    }

    let mut run = served.map_err(Failure::File)?;
    let page = run.page.take();
    let mut judged = JudgedSeed {
        run,
        page: None,
        again,
    };
    let page = page.map(|page| Page {
        title: format!("Seed {seed}: {}", judged.word()),
        text: judged.details(),
        ..page
    });

    if let Some(page) = page.as_ref().filter(|_| is_kept) {
        let path = directory.join("page.html");
        write_page(&path.to_string_lossy(), page)?;
        judged.page = Some(path);
    }
    judged.run.page = page;
    Ok(judged)
}

/// How this program was started.
fn own_command() -> String {
    quoted(&std::env::args().next().unwrap_or_default())
}

impl JudgedSeed {
    fn is_clean(&self) -> bool {
        self.run.verdict == ServeVerdict::Passed && self.run.notes.is_empty()
    }

    fn word(&self) -> &'static str {
        match self.run.verdict {
            ServeVerdict::Passed if !self.run.notes.is_empty() => "has notes",
            ServeVerdict::Passed => "passed",
            ServeVerdict::Failed => "FAILED",
            ServeVerdict::Undecided => "undecided",
            ServeVerdict::Interrupted => "interrupted",
        }
    }

    fn row(&self) -> String {
        let ServedRun {
            seed,
            faults,
            requests,
            failed_requests,
            notes,
            ..
        } = &self.run;
        format!(
            "{seed:>4}  {:<11}  {faults:>6}  {requests:>8}  {failed_requests:>6}  {:>5}",
            self.word(),
            notes.len()
        )
    }

    fn details(&self) -> String {
        let run = &self.run;
        let mut text = format!("Seed {} {} at {:.1} s", run.seed, self.word(), run.seconds);
        text += &if run.reason.is_empty() {
            ".".to_owned()
        } else {
            format!(": {}.", run.reason)
        };

        if self.is_clean() {
            let _ = write!(text, "\n{}", evidence(&[self]));
        }
        for line in &run.output {
            let _ = write!(text, "\n  | {}", printable(line));
        }
        if run.reason.starts_with("copy-") && run.faults > 0 {
            text += "\nIf it exits on purpose and a service manager would restart it, add --restart on-failure. \
                     That would also hide a failed assertion.";
        }
        for note in &run.notes {
            let _ = write!(text, "\n{}", note_text(note));
        }
        if let Some(page) = &self.page {
            let _ = write!(text, "\npage:  {}", page.display());
        }
        format!("{text}\nagain: {}", self.again)
    }

    fn json(&self) -> serde_json::Value {
        let mut object = json!(self.run);
        object["event"] = json!("verdict");
        object["page"] = json!(self.page.as_ref().map(|page| page.to_string_lossy()));
        object["clean"] = json!(self.is_clean());
        object["again"] = json!(self.again);
        object
    }
}

fn note_text(note: &MisuseNote) -> String {
    let requests = String::from_iter(
        note.requests
            .iter()
            .map(|request| format!("\n  {}", printable(request))),
    );
    format!(
        "note {}, {}: {}{requests}\n  next: {}",
        note.code.code(),
        note.client,
        note.summary,
        note.remedy
    )
}

/// A program's text without the characters that would control the terminal.
fn printable(text: &str) -> String {
    text.replace(|c: char| c.is_control() && c != '\t', " ")
}

fn print_event(event: ServeEvent) {
    match event {
        ServeEvent::Ready { agents, token } => {
            let width = agents
                .iter()
                .map(|agent| agent.name.len())
                .max()
                .unwrap_or(0);
            terminal::print(format!(
                "{:<width$}  {:<22}  DNS",
                "agent", "HTTP and web UI"
            ));

            for agent in agents {
                terminal::print(format!(
                    "{:<width$}  http://{:<15}  {}",
                    agent.name, agent.http, agent.dns
                ));
            }
            if let Some(token) = token {
                terminal::print(format!("ACL token: {token}"));
            }
            terminal::print("");
        }
        ServeEvent::Line { seconds, text } => {
            terminal::print(format!("{seconds:>8.2} s  {}", printable(&text)))
        }
        ServeEvent::Note(note) => terminal::print(note_text(&note)),
    }
}

fn summary(runs: &[JudgedSeed], html: Option<&str>) -> String {
    let mut text = match runs {
        [only] if only.run.verdict == ServeVerdict::Passed => {
            format!("\n{HEADER}\n{}\n", only.row())
        }
        _ => String::new(),
    };
    for run in runs.iter().filter(|it| it.page.is_some()) {
        let _ = write!(text, "\n{}\n", run.details());
    }

    let clean = Vec::from_iter(runs.iter().filter(|it| it.is_clean()));
    let not_failed = runs
        .iter()
        .filter(|it| it.run.verdict == ServeVerdict::Passed);
    let _ = write!(text, "\n{} of {} seeds passed.", clean.len(), runs.len());

    let noted = not_failed.count() - clean.len();
    if noted > 0 {
        let _ = write!(
            text,
            " {} ended with notes, which --fail-on all turns into failures.",
            counted(noted, "seed")
        );
    }
    if !clean.is_empty() {
        let _ = write!(text, "\n{}", evidence(&clean));
    }
    if let Some(path) = html {
        let _ = write!(text, "\npage:  {path}");
    }
    text
}

/// What these runs have checked, under which faults.
fn evidence(runs: &[&JudgedSeed]) -> String {
    let mut faults = BTreeMap::new();
    let mut requests = 0;
    let mut checked = runs[0].run.checked.clone();

    for JudgedSeed { run, .. } in runs {
        for (kind, count) in &run.faults_by_kind {
            *faults.entry(*kind).or_default() += count;
        }
        requests += run.requests + run.dns_queries;
        checked.retain(|what| run.checked.contains(what));
    }

    let requests = counted(requests as usize, "request");
    format!(
        "Checked {} over {requests}, {}.",
        checked.join(", "),
        under_faults(&faults)
    )
}

fn junit(runs: &[JudgedSeed]) -> String {
    let mut cases = String::new();
    for judged in runs {
        let ServedRun {
            seed,
            seconds,
            reason,
            verdict,
            ..
        } = &judged.run;
        let (message, details) = (escape(reason), escape(&judged.details()));

        let outcome = match verdict {
            ServeVerdict::Passed => format!("<system-out>{details}</system-out>"),
            ServeVerdict::Failed => format!(r#"<failure message="{message}">{details}</failure>"#),
            ServeVerdict::Undecided | ServeVerdict::Interrupted => {
                format!(r#"<skipped message="{message}"/>"#)
            }
        };
        let _ = writeln!(
            cases,
            r#"<testcase classname="serve" name="seed {seed}" time="{seconds:.3}">{outcome}</testcase>"#
        );
    }

    let count = |verdict| runs.iter().filter(|it| it.run.verdict == verdict).count();
    let (tests, failures) = (runs.len(), count(ServeVerdict::Failed));
    let skipped = tests - failures - count(ServeVerdict::Passed);
    let suite = format!(
        r#"<testsuite name="serve" tests="{tests}" failures="{failures}" errors="0" skipped="{skipped}">"#
    );
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n{suite}\n{cases}</testsuite>\n</testsuites>"
    )
}
