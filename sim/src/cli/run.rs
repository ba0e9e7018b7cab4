//! `cargo sim run`.

use super::choice::{JobsFlag, OutFlag, ScenarioFlags, VerdictFormat, in_turn};
use super::tally::{Tally, junit_case};
use super::{Exit, Failure, terminal, values};
use crate::harness::Report;
use crate::harness::report::{DEV_INVOCATION, invocation};
use crate::harness::run::ViewOptions;
use crate::scenarios::simulate;
use crate::tools::parallel;
use clap::Args;
use sim_record::PlanSyntax;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// Runs of each scenario when neither seeds nor a time are given.
const DEFAULT_SEEDS: u64 = 20;
/// With more seeds than this, the unoptimised build names the fast one.
const MAX_DEV_SEEDS: u64 = 20;

#[derive(Args)]
pub(super) struct RunFlags {
    /// One seed, or a range that excludes B.
    #[arg(value_name = "SEED|A..B", group = "which", value_parser = seeds_but_no_plan)]
    range: Option<Range<u64>>,
    /// The range, as a flag.
    #[arg(long, value_name = "A..B", group = "which", value_parser = values::seeds)]
    seeds: Option<Range<u64>>,
    /// The seed, as a flag.
    #[arg(long, value_name = "N", group = "which", value_parser = values::seeds)]
    seed: Option<Range<u64>>,
    /// Stop after this much wall-clock time, such as 5m.
    #[arg(long = "for", value_name = "TIME", value_parser = Duration::from_words)]
    limit: Option<Duration>,
    #[command(flatten)]
    choice: ScenarioFlags,
    /// Print every packet, timer and disk operation.
    #[arg(long)]
    trace: bool,
    #[command(flatten)]
    jobs: JobsFlag,
    /// Output format. json prints one object per line.
    #[arg(long, default_value = "human")]
    format: VerdictFormat,
    #[command(flatten)]
    out: OutFlag,
    /// Print how often each kind of request, fault and rare path occurred.
    #[arg(long)]
    counters: bool,
    /// Print how many observations each invariant has checked, and how many were exempt.
    #[arg(long)]
    checked: bool,
    /// Fail if any invariant has checked nothing. It needs --scenario all.
    #[arg(long)]
    require_checked: bool,
    /// Fail if faults, recovery paths or checked shares are below the gate's floors.
    #[arg(long)]
    require_floors: bool,
}

/// Runs seeds and reports them, or prints the trace of one.
pub(super) fn run(flags: &RunFlags) -> Result<Exit, Failure> {
    let RunFlags { limit, format, .. } = *flags;
    let scenarios = flags.choice.scenarios()?;
    let out = &flags.out.directory;
    let given = [&flags.range, &flags.seeds, &flags.seed]
        .into_iter()
        .find_map(Option::clone);

    if flags.trace {
        let seed = given
            .filter(|seeds| seeds.end - seeds.start == 1)
            .ok_or("--trace needs one seed")?
            .start;
        let text = std::io::BufWriter::with_capacity(1 << 16, std::io::stdout());
        let mut report = simulate(
            in_turn(&scenarios, seed).plan(seed),
            ViewOptions::of_all(Some(Box::new(text))),
        );
        keep_if_failed(&mut report, out);
        eprint!(
            "{}\n{}",
            report.line(),
            if report.has_passed() {
                String::new()
            } else {
                report.explanation()
            }
        );
        return Ok(Exit::of(report.has_passed()));
    }
    terminal::catch_interrupt();
    let seeds = given.unwrap_or_else(|| {
        fresh_seeds(
            limit
                .is_none()
                .then_some(DEFAULT_SEEDS * scenarios.len() as u64),
            format,
        )
    });
    if invocation() == DEV_INVOCATION && seeds.end - seeds.start > MAX_DEV_SEEDS {
        eprintln!(
            "note: this build is not optimised; `cargo sim-batch` runs many seeds about ten times as fast"
        );
    }

    let (mut tally, mut cases, passed) = (Tally::default(), String::new(), terminal::stopwatch());
    let mut page_command = None;
    let report = |_, mut report: Report| {
        keep_if_failed(&mut report, out);
        tally.add(&report);
        page_command = report.has_passed().then(|| report.page_command());
        match format {
            VerdictFormat::Json => terminal::print(report.json()),
            VerdictFormat::Junit => cases += &junit_case(&report),
            _ if report.has_passed() => {}
            _ => terminal::print(format!("{}\n{}", report.line(), report.explanation())),
        }
        let of_time = limit.map_or(0.0, |limit| passed().div_duration_f64(limit));
        terminal::progress(&tally.progress(
            of_time.max(tally.done as f64 / (seeds.end - seeds.start) as f64),
            passed(),
        ));
        terminal::should_continue() && of_time < 1.0
    };
    parallel::each(
        seeds.clone(),
        flags.jobs.count(),
        |seed| in_turn(&scenarios, seed).simulate(seed),
        report,
    );
    let names = flags.choice.scenario.names.as_deref();
    let name = &label(names.unwrap_or(scenarios[0].name));
    match format {
        VerdictFormat::Json => terminal::progress(&[]),
        VerdictFormat::Junit => terminal::print(tally.junit(name, passed(), &cases)),
        _ => terminal::print(tally.summary(name)),
    }
    if let Some(command) =
        page_command.filter(|_| format == VerdictFormat::Human && tally.done == 1)
    {
        terminal::print(format!("page: {command}"));
    }
    if seeds.start + tally.done < seeds.end {
        let why = if terminal::should_continue() {
            "time limit reached"
        } else {
            "interrupted"
        };
        remark(
            format,
            &format!(
                "{why}: ran --seeds {}..{}",
                seeds.start,
                seeds.start + tally.done
            ),
        );
    }

    if flags.counters {
        remark(format, &tally.counters());
    }
    if flags.checked {
        remark(format, &tally.judgement_table());
    }
    let vacuous = tally.vacuous();
    if flags.require_checked && !vacuous.is_empty() {
        let ids = vacuous.join(", ");
        remark(
            format,
            &format!("error: these invariants have checked nothing: {ids}"),
        );
        return Ok(Exit::Violation);
    }

    let shortfalls = tally.shortfalls();
    if flags.require_floors && !shortfalls.is_empty() {
        let lines = shortfalls.join("\n  ");
        remark(
            format,
            &format!("error: the runs were too mild:\n  {lines}"),
        );
        return Ok(Exit::Violation);
    }

    Ok(Exit::of(tally.wrong.is_empty()))
}

/// The names of `--scenario`, each once. One may be repeated to get more of the seeds.
fn label(names: &str) -> String {
    let mut seen = BTreeSet::new();
    let distinct = names.split(',').filter(|name| seen.insert(*name));
    distinct.collect::<Vec<_>>().join(",")
}

fn seeds_but_no_plan(text: &str) -> Result<Range<u64>, &'static str> {
    if text.ends_with(".plan") {
        return Err("it is a plan file; run it with `replay`");
    }
    values::seeds(text)
}

fn fresh_seeds(count: Option<u64>, format: VerdictFormat) -> Range<u64> {
    let first = terminal::fresh_seed();
    remark(
        format,
        &format!(
            "fresh seeds: {first}..{}",
            count
                .map(|count| (first + count).to_string())
                .unwrap_or_default()
        ),
    );
    first..count.map_or(u64::MAX, |count| first + count)
}

/// Prints a remark without disturbing machine-readable output.
fn remark(format: VerdictFormat, line: &str) {
    if format == VerdictFormat::Human {
        terminal::print(line)
    } else {
        eprintln!("{line}")
    }
}

/// Saves the plan of a failed run in `directory`. The run is reported even if saving fails.
pub fn keep_if_failed(report: &mut Report, directory: &Path) {
    if !report.has_passed()
        && let Err(why) = report.keep(&directory.join(format!("{}.plan", report.name())))
    {
        eprintln!("{why}; --out names another directory");
    }
}
