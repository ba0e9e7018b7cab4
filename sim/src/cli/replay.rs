//! `cargo sim plan`, `replay` and `explain`: inspect one run.

use super::args::Args;
use super::check::{page_path, write_page};
use super::choice::{json_of, plan_of};
use super::{Exit, Failure, terminal};
use crate::harness::Report;
use crate::harness::run::ViewOptions;
use crate::scenarios::simulate;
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

/// Runs a plan, and prints what happens.
pub fn replay(args: &Args) -> Result<Exit, Failure> {
    let ((plan, file), json) = (plan_of(args)?, json_of(args)?);
    let (traces, mut logs) = (args.has("trace"), logs_of(args, &plan)?);
    let text: Option<Box<dyn Write + Send>> = match json {
        false => Some(Box::new(BufWriter::new(stdout()))),
        true if traces || args.has("log") => Some(Box::new(BufWriter::new(stderr()))),
        true => None,
    };
    if traces && logs.0.is_empty() {
        logs.0.insert(None, Level::DEBUG);
    }
    let options = ViewOptions {
        requests: text.is_some(),
        text,
        traces,
        logs,
        timeline: page_path(args)?.is_some(),
        until: args.value("until")?,
    };
    let report = Report {
        file,
        ..simulate(plan, options)
    };
    match (json, report.has_passed()) {
        (true, _) => terminal::print(report.json()),
        (false, true) => terminal::print(report.line()),
        (false, false) => terminal::print(format!(
            "{}\n{}",
            report.line(),
            report.explanation().trim_end()
        )),
    }
    if let Some(path) = args.text("html") {
        let title = format!(
            "Scenario {}, seed {}: {}",
            report.plan.scenario,
            report.plan.seed,
            report.verdict()
        );
        let text = report
            .main_violation()
            .map_or_else(|| report.line(), ToString::to_string);
        sim_world::timeline::page(
            report.footprint.timeline.as_ref(),
            &report.footprint.injected,
            title,
            text,
            report.main_violation(),
        )
        .map_or(Ok(()), |page| write_page(path, &page))?;
    }
    Ok(Exit::of(report.has_passed()))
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
    terminal::print(crate::tools::explain::explain(&report).join("\n"));
    Ok(Exit::of(report.has_passed()))
}
