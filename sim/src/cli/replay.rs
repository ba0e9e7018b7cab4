//! `cargo sim plan`, `replay` and `explain`: inspect one run.

use super::check::{page_path, write_page};
use super::choice::{JsonFlag, PlanFlags};
use super::{Exit, Failure, terminal};
use crate::harness::Report;
use crate::harness::run::{Footprint, ViewOptions};
use crate::scenarios::simulate;
use crate::tools::explain::explain as explanation_of;
use clap::Args;
use sim_plan::Plan;
use sim_record::{HostId, PlanSyntax};
use sim_world::log::Capture;
use std::io::{BufWriter, Write, stderr, stdout};
use std::time::Duration;
use tracing::Level;

#[derive(Args)]
pub(super) struct ReplayFlags {
    #[command(flatten)]
    plan: PlanFlags,
    /// Stop at this simulated time, without the final checks.
    #[arg(long, value_name = "TIME", value_parser = Duration::from_words)]
    until: Option<Duration>,
    /// Print the logs of these nodes, such as node3=debug,all=warn.
    #[arg(long, value_name = "NODE=LEVEL", value_delimiter = ',', value_parser = log_level)]
    log: Vec<(Option<HostId>, Level)>,
    /// Print every packet, timer and disk operation.
    #[arg(long)]
    trace: bool,
    /// Write an HTML timeline that marks the violation.
    #[arg(long, value_name = "FILE")]
    html: Option<String>,
    #[command(flatten)]
    format: JsonFlag,
}

/// Prints a plan without running it.
pub(super) fn plan(flags: &PlanFlags) -> Result<Exit, Failure> {
    terminal::print(flags.load()?.0.to_string().trim_end());
    Ok(Exit::Success)
}

/// Runs a plan, and prints what happens. With a page, which has every request, it prints only a summary.
pub(super) fn replay(flags: &ReplayFlags) -> Result<Exit, Failure> {
    let (plan, file) = flags.plan.load()?;
    let json = flags.format.is_json;
    let page = page_path(flags.html.as_deref(), flags.plan.source.as_slice())?;

    let traces = flags.trace;
    let mut logs = logs_of(&flags.log, &plan)?;
    if traces && logs.0.is_empty() {
        logs.0.insert(None, Level::DEBUG);
    }

    let wants_events = traces || !flags.log.is_empty() || !json && page.is_none();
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
        until: flags.until,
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

/// Parses `node3=debug`. A bare level applies to all other nodes.
fn log_level(text: &str) -> Result<(Option<HostId>, Level), String> {
    let (node, level) = text.split_once('=').unwrap_or(("all", text));
    let host = (node != "all").then(|| HostId::from_words(node));
    let level = level
        .parse()
        .map_err(|_| format!("{level:?} must be error, warn, info, debug or trace"));

    Ok((host.transpose()?, level?))
}

fn logs_of(levels: &[(Option<HostId>, Level)], plan: &Plan) -> Result<Capture, String> {
    let mut hosts = levels.iter().filter_map(|(host, _)| *host);
    if let Some(host) = hosts.find(|host| !plan.is_scripted() && !plan.agents().contains(host)) {
        let agents = plan.agents().words();
        return Err(format!(
            "--log: {host} must be an agent of this plan: {agents}"
        ));
    }

    Ok(Capture(levels.iter().copied().collect()))
}

/// Runs a plan and prints the first violation.
pub(super) fn explain(flags: &PlanFlags) -> Result<Exit, Failure> {
    let report = simulate(
        flags.load()?.0,
        ViewOptions {
            requests: true,
            ..ViewOptions::default()
        },
    );
    terminal::print(explanation_of(&report).join("\n"));
    Ok(Exit::of(report.has_passed()))
}
