//! `cargo sim plan`, `replay` and `explain`: inspect one run.

use super::args::Args;
use super::check::{page_path, write_page};
use super::choice::{json_of, plan_of};
use super::{Exit, Failure, terminal};
use crate::harness::Report;
use crate::harness::run::{Footprint, ViewOptions};
use crate::scenarios::simulate;
use crate::tools::explain::explain as explanation_of;
use sim_plan::Plan;
use sim_record::{HostId, PlanSyntax};
use sim_world::log::Capture;
use std::io::{BufWriter, Write, stderr, stdout};
use tracing::Level;

/// Prints a plan without running it.
pub fn plan(args: &Args) -> Result<Exit, Failure> {
    terminal::print(plan_of(args)?.0.to_string().trim_end());
    Ok(Exit::Success)
}

/// Runs a plan, and prints what happens. With a page, which has every request, it prints only a summary.
pub fn replay(args: &Args) -> Result<Exit, Failure> {
    let (plan, file) = plan_of(args)?;
    let json = json_of(args)?;
    let page = page_path(args)?;

    let traces = args.has("trace");
    let mut logs = logs_of(args, &plan)?;
    if traces && logs.0.is_empty() {
        logs.0.insert(None, Level::DEBUG);
    }

    let wants_events = traces || args.has("log") || !json && page.is_none();
    let text: Option<Box<dyn Write + Send>> = match (wants_events, json) {
        (false, _) => None,
        (true, false) => Some(Box::new(BufWriter::new(stdout()))),
        (true, true) => Some(Box::new(BufWriter::new(stderr()))),
    };
    let options = ViewOptions {
        requests: text.is_some() || page.is_some(),
        text,
        traces,
        logs,
        timeline: page.is_some(),
        until: args.value("until")?,
    };
    let report = Report {
        file,
        ..simulate(plan, options)
    };

    if json {
        terminal::print(report.json());
    } else if report.has_passed() {
        terminal::print(report.line());
    } else if page.is_some() {
        terminal::print(format!(
            "{}\n{}",
            report.line(),
            explanation_of(&report).join("\n")
        ));
    } else {
        let explanation = report.explanation();
        terminal::print(format!("{}\n{}", report.line(), explanation.trim_end()));
    }

    if let Some(path) = page {
        draw(&report, path)?;
        if !json {
            terminal::print(format!("page: {path}"));
        }
    }
    Ok(Exit::of(report.has_passed()))
}

/// Writes the page of a run that has recorded its timeline.
fn draw(report: &Report, path: &str) -> Result<(), Failure> {
    let Plan { scenario, seed, .. } = &report.plan;
    let title = format!("Scenario {scenario}, seed {seed}: {}", report.verdict());

    let violation = report.main_violation();
    let text = match violation {
        None => report.line(),
        Some(violation) => {
            // The title has what the first line of the explanation says.
            let story = explanation_of(report)[1..].join("\n");
            match violation.message.split_once('\n') {
                // The page draws the operations that these list.
                Some(_) if violation.id.starts_with('K') => story,
                Some((_, details)) => format!("{story}\n{details}"),
                None => story,
            }
        }
    };

    let Footprint {
        timeline, injected, ..
    } = &report.footprint;
    sim_world::timeline::page(timeline.as_ref(), injected, title, text, violation)
        .map_or(Ok(()), |page| write_page(path, &page))
}

/// Parses `node3=debug,n1=info`. A bare level applies to all other nodes.
fn logs_of(args: &Args, plan: &Plan) -> Result<Capture, String> {
    let read = |text: &str| {
        let (node, level) = text.split_once('=').unwrap_or(("all", text));
        let host = (node != "all")
            .then(|| HostId::from_words(node))
            .transpose()?;
        if let Some(host) = host.filter(|host| !plan.is_scripted() && !plan.agents().contains(host))
        {
            return Err(format!(
                "{host} must be an agent of this plan: {}",
                plan.agents().words()
            ));
        }
        Ok((
            host,
            level
                .parse()
                .map_err(|_| format!("{level:?} must be error, warn, info, debug or trace"))?,
        ))
    };
    args.items("log")
        .map(read)
        .collect::<Result<_, _>>()
        .map(Capture)
        .map_err(|rule| format!("--log: {rule}"))
}

/// Runs a plan and prints the first violation.
pub fn explain(args: &Args) -> Result<Exit, Failure> {
    let report = simulate(
        plan_of(args)?.0,
        ViewOptions {
            requests: true,
            ..ViewOptions::default()
        },
    );
    terminal::print(explanation_of(&report).join("\n"));
    Ok(Exit::of(report.has_passed()))
}
