//! `cargo sim run`.

use super::args::{Args, parse_seeds};
use super::choice::{in_turn, jobs_of, out_of, scenarios_of};
use super::tally::{Tally, junit_case};
use super::{Exit, Failure, terminal};
use crate::harness::Report;
use crate::harness::report::{DEV_INVOCATION, invocation};
use crate::harness::run::ViewOptions;
use crate::scenarios::simulate;
use crate::tools::parallel;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// Runs of each scenario when neither seeds nor a time are given.
const DEFAULT_SEEDS: u64 = 20;
/// With more seeds than this, the unoptimised build names the fast one.
const MAX_DEV_SEEDS: u64 = 20;

/// Runs seeds and reports them, or prints the trace of one.
pub fn run(args: &Args) -> Result<Exit, Failure> {
    let (scenarios, limit, out) = (
        scenarios_of(args)?,
        args.value::<Duration>("for")?,
        out_of(args),
    );
    let (format, jobs) = (
        args.one_of("format", &["human", "json", "junit"])?,
        jobs_of(args)?,
    );
    let given = seeds_of(args)?;
    if args.has("trace") {
        let seed = given
            .filter(|seeds| seeds.end - seeds.start == 1)
            .ok_or("--trace needs one seed")?
            .start;
        let text = std::io::BufWriter::with_capacity(1 << 16, std::io::stdout());
        let mut report = simulate(
            in_turn(&scenarios, seed).plan(seed),
            ViewOptions::of_all(Some(Box::new(text))),
        );
        keep_if_failed(&mut report, &out);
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
        keep_if_failed(&mut report, &out);
        tally.add(&report);
        page_command = report.has_passed().then(|| report.page_command());
        match format {
            "json" => terminal::print(report.json()),
            "junit" => cases += &junit_case(&report),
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
        jobs,
        |seed| in_turn(&scenarios, seed).simulate(seed),
        report,
    );
    let name = &label(args.text("scenario").unwrap_or(scenarios[0].name));
    match format {
        "json" => terminal::progress(&[]),
        "junit" => terminal::print(tally.junit(name, passed(), &cases)),
        _ => terminal::print(tally.summary(name)),
    }
    if let Some(command) = page_command.filter(|_| format == "human" && tally.done == 1) {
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

    if args.has("counters") {
        remark(format, &tally.counters());
    }
    if args.has("checked") {
        remark(format, &tally.judgement_table());
    }
    let vacuous = tally.vacuous();
    if args.has("require-checked") && !vacuous.is_empty() {
        let ids = vacuous.join(", ");
        remark(
            format,
            &format!("error: these invariants have checked nothing: {ids}"),
        );
        return Ok(Exit::Violation);
    }

    let shortfalls = tally.shortfalls();
    if args.has("require-floors") && !shortfalls.is_empty() {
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

fn seeds_of(args: &Args) -> Result<Option<Range<u64>>, Failure> {
    let flags = ["seeds", "seed"]
        .into_iter()
        .filter_map(|flag| args.text(flag));
    let given = Vec::from_iter(args.words.iter().map(String::as_str).chain(flags));

    match given[..] {
        [] => Ok(None),
        [file] if file.ends_with(".plan") => {
            Err(format!("{file} is a plan file; run it with `replay`").into())
        }
        [seeds] => Ok(Some(parse_seeds(seeds)?)),
        _ => Err("name one seed or one range: --seed and --seeds exclude each other".into()),
    }
}

fn fresh_seeds(count: Option<u64>, format: &str) -> Range<u64> {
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
fn remark(format: &str, line: &str) {
    if format == "human" {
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
