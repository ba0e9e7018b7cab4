//! `cargo sim shrink`.

use super::choice::{JobsFlag, JsonFlag, OutFlag, PlanFlags};
use super::{Exit, Failure, terminal};
use crate::harness::run::ViewOptions;
use crate::scenarios::simulate;
use crate::tools::explain::explain;
use crate::tools::shrink::shrink_run;
use clap::Args;
use serde_json::json;
use sim_plan::Plan;
use sim_record::PlanSyntax;
use std::time::Duration;

#[derive(Args)]
pub(super) struct ShrinkFlags {
    #[command(flatten)]
    plan: PlanFlags,
    /// Stop after this much wall-clock time.
    // The default leaves time for the runs in progress, so that it ends within a minute.
    #[arg(long = "for", value_name = "TIME", default_value = "50s", value_parser = Duration::from_words)]
    limit: Duration,
    #[command(flatten)]
    jobs: JobsFlag,
    #[command(flatten)]
    format: JsonFlag,
    #[command(flatten)]
    out: OutFlag,
}

/// Shrinks a failing run, and writes the smallest plan that it finds.
pub(super) fn run(flags: &ShrinkFlags) -> Result<Exit, Failure> {
    let (plan, file) = flags.plan.load()?;
    let json = flags.format.is_json;
    let passed = terminal::stopwatch();

    terminal::catch_interrupt();
    let first = simulate(plan, ViewOptions::default());
    let Some(id) = first.main_violation().map(|violation| violation.id) else {
        terminal::print(if json {
            first.json().to_string()
        } else {
            format!(
                "{}\nThe run passes, so there is nothing to shrink.",
                first.line()
            )
        });
        return Ok(Exit::Success);
    };

    let should_continue = |plan: &Plan| {
        terminal::progress(&[format!("{id}, {} s: {}", passed().as_secs(), plan.size())]);
        terminal::should_continue() && passed() < flags.limit
    };
    let mut report = shrink_run(&first, flags.jobs.count(), &should_continue);
    let is_finished = should_continue(&report.plan);

    let name = file
        .and_then(|file| Some(file.file_stem()?.to_string_lossy().into_owned()))
        .unwrap_or_else(|| first.name());
    let path = flags.out.directory.join(format!("{name}-shrunk.plan"));
    report
        .keep(&path)
        .map_err(|why| Failure::File(format!("{why}; --out names another directory")))?;
    if json {
        let size = |plan: &Plan| json!({"agents": plan.agents().len(), "faults": plan.scheduled_faults.len(), "operations": plan.steps().count()});
        let mut object = report.json();
        object["shrunk"] = json!({"from": size(&first.plan), "to": size(&report.plan), "seconds": passed().as_secs_f64(), "finished": is_finished});
        terminal::print(object);
    } else {
        terminal::print(format!(
            "{}\n\nbefore: {}\nafter:  {}",
            explain(&report).join("\n"),
            first.plan.size(),
            report.plan.size()
        ));
        let more = if is_finished {
            ""
        } else {
            "; shrink that file to continue"
        };
        terminal::print(format!(
            "written to {} after {} s{more}",
            path.display(),
            passed().as_secs()
        ));
        terminal::print(format!("page: {}", report.page_command()));
    }
    Ok(Exit::Violation)
}
