//! `serve`: a simulated cluster behind real ports, with or without copies of a program.

mod batch;
pub(super) mod client;
mod flags;
mod judged;
mod reruns;

use super::check::{page_path, write_page};
use super::choice::{MAX_JOBS, SeedsFlag, VerdictFormat};
use super::given::GivenLine;
use super::tally::escape;
use super::values::number_in;
use super::{Exit, Failure, terminal};
use crate::tools::parallel;
use crate::tools::serve::{ServeEvent, ServeSpec, ServeVerdict, ServedRun};
use clap::Args;
use flags::{ClusterFlags, ProgramFlags, spec_of};
use judged::{JudgedSeed, RunOrder, evidence, note_text, printable};
use muster_checker::counted;
use muster_runtime::tokio::sys::require_linux;
use serde_json::json;
use std::fmt::Write;
use std::sync::Arc;

const HEADER: &str = "seed  verdict      faults  requests  failed  notes";

#[derive(Args)]
#[command(mut_arg("seeds", |it| it.help("Seeds to run, excluding B, or a single one. Default: 0")))]
pub(super) struct ServeFlags {
    #[command(flatten)]
    seeds: SeedsFlag,
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    program: ProgramFlags,
    /// Parallel runs. Default: 1, because programs may use fixed ports.
    #[arg(long, value_name = "N", value_parser = number_in::<usize>(1..=MAX_JOBS as u64), requires = "command")]
    jobs: Option<usize>,
    /// Write the page of the first seed that does not pass, or else of the first.
    #[arg(long, value_name = "FILE", requires = "command")]
    html: Option<String>,
}

/// Serves each seed in turn, and prints the verdicts.
pub(super) fn run(flags: &ServeFlags, given: &GivenLine) -> Result<Exit, Failure> {
    require_linux("'serve'").map_err(|error| error.to_string())?;

    let ServeFlags {
        program, cluster, ..
    } = flags;
    let format = program.format;
    let seeds = flags.seeds.or(0..1);
    let is_one_seed = seeds.end - seeds.start == 1;
    let jobs = flags.jobs.unwrap_or(1);

    if program.command.is_empty() && (!is_one_seed || format == VerdictFormat::Junit) {
        return Err("several seeds, and --format junit, need a command after --".into());
    }
    if jobs > 1 && cluster.port.is_some() {
        return Err("--port needs --jobs 1, because two runs cannot share their ports".into());
    }

    let announce: fn(ServeEvent) = match format {
        VerdictFormat::Human if is_one_seed => print_event,
        VerdictFormat::Json if is_one_seed => |event| terminal::print(json!(event)),
        _ => drop,
    };
    let spec = Arc::new(ServeSpec {
        announce: Arc::new(announce),
        ..spec_of(program, cluster)?
    });
    let out = program.out()?;
    let html = page_path(flags.html.as_deref(), program.file.as_slice())?;

    let mut runs: Vec<JudgedSeed> = Vec::new();
    let mut failure = None;
    let progress =
        |done: usize| terminal::progress(&[format!("{done} of {} seeds", seeds.end - seeds.start)]);
    terminal::catch_interrupt();
    if format == VerdictFormat::Human && !is_one_seed {
        terminal::print(HEADER);
        progress(0);
    }

    let serve = |seed| {
        let again = format!(
            "serve --seeds {seed}{}",
            given.without(&["seeds", "jobs", "format"])
        );
        let order = RunOrder {
            given,
            spec: spec.clone(),
            seed,
            name: format!("Seed {seed}"),
            out: &out,
            again,
        };
        order.judge()
    };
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
            (VerdictFormat::Json, Some(run)) => terminal::print(run.json()),
            (VerdictFormat::Human, Some(run)) if !is_one_seed => {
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
        VerdictFormat::Junit => terminal::print(junit(&runs)),
        VerdictFormat::Human if !spec.command.is_empty() => terminal::print(summary(&runs, html)),
        _ => {}
    }

    let failed = runs.iter().find(|it| it.regression.is_some());
    if let Some((failed, reruns)) = failed.zip(program.reruns()) {
        let jobs = flags.jobs.unwrap_or(batch::MAX_AT_ONCE);
        let jobs = if cluster.port.is_some() { 1 } else { jobs };
        reruns::shrink(&spec, failed, reruns, jobs, &out)?.print(format);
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
        ServeEvent::Forecast { .. } => {}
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

fn junit(runs: &[JudgedSeed]) -> String {
    let case = |judged: &JudgedSeed| {
        let ServedRun {
            seed,
            seconds,
            reason,
            verdict,
            ..
        } = &judged.run;
        let has_passed = match verdict {
            ServeVerdict::Passed => Some(true),
            ServeVerdict::Failed => Some(false),
            ServeVerdict::Undecided | ServeVerdict::Interrupted => None,
        };

        let name = format!("seed {seed}");
        JunitCase {
            name,
            seconds: *seconds,
            has_passed,
            message: reason.clone(),
            details: judged.details(),
        }
    };
    junit_suite("serve", &Vec::from_iter(runs.iter().map(case)))
}

struct JunitCase {
    name: String,
    seconds: f64,
    /// `None` if it is skipped.
    has_passed: Option<bool>,
    message: String,
    details: String,
}

fn junit_suite(suite: &str, all: &[JunitCase]) -> String {
    let mut cases = String::new();
    for JunitCase {
        name,
        seconds,
        has_passed,
        message,
        details,
    } in all
    {
        let (name, message, details) = (escape(name), escape(message), escape(details));
        let outcome = match has_passed {
            Some(true) => format!("<system-out>{details}</system-out>"),
            Some(false) => format!(r#"<failure message="{message}">{details}</failure>"#),
            None => format!(r#"<skipped message="{message}"/>"#),
        };
        let _ = writeln!(
            cases,
            r#"<testcase classname="{suite}" name="{name}" time="{seconds:.3}">{outcome}</testcase>"#
        );
    }

    let count = |has_passed| all.iter().filter(|it| it.has_passed == has_passed).count();
    let (tests, failures, skipped) = (all.len(), count(Some(false)), count(None));
    let suite = format!(
        r#"<testsuite name="{suite}" tests="{tests}" failures="{failures}" errors="0" skipped="{skipped}">"#
    );
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n{suite}\n{cases}</testsuite>\n</testsuites>"
    )
}
