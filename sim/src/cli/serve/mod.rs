//! `serve`: a simulated cluster behind real ports, with or without copies of a program.

mod batch;
pub(super) mod client;
mod flags;
mod judged;
mod reruns;

use super::check::{page_path, write_page};
use super::tally::escape;
use super::{Args, Exit, Failure, terminal};
use crate::tools::parallel;
use crate::tools::serve::{ServeEvent, ServeSpec, ServeVerdict, ServedRun};
use flags::{out_of, spec_of, within};
use judged::{JudgedSeed, RunOrder, evidence, note_text, printable};
use muster_checker::counted;
use muster_runtime::tokio::sys::require_linux;
use serde_json::json;
use std::fmt::Write;
use std::sync::Arc;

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
            "shrink",
        ]
        .into_iter();
        if let Some(flag) = for_copies.find(|flag| args.has(flag)) {
            return Err(format!("--{flag} needs a command after --").into());
        }
        if !is_one_seed || format == "junit" {
            return Err("several seeds, and --format junit, need a command after --".into());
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
    let spec = Arc::new(ServeSpec {
        announce: Arc::new(announce),
        ..spec_of(args)?
    });
    let out = out_of(args)?;
    let reruns = reruns::count_of(args)?;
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

    let serve = |seed| {
        let again = format!(
            "serve --seeds {seed}{}",
            args.line_without(&["seeds", "jobs", "format"])
        );
        let order = RunOrder {
            args,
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

    let failed = runs.iter().find(|it| it.regression.is_some());
    if let Some((failed, reruns)) = failed.zip(reruns) {
        let jobs = within(args, "jobs", batch::MAX_AT_ONCE, 1..=1_024)?;
        let jobs = if args.has("port") { 1 } else { jobs };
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
