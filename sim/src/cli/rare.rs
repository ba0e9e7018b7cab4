//! `cargo sim rare`: checks the coverage of rare code paths.

use super::args::Args;
use super::choice::{in_turn, jobs_of, json_of, out_of};
use super::run::keep_if_failed;
use super::{Exit, Failure, terminal};
use crate::harness::Report;
use crate::scenarios::Scenario;
use crate::tools::parallel;
use serde_json::json;
use sim_plan::rare::{BUGGIFY_POINTS, PLACES, RUNS};
use std::collections::BTreeMap;

/// Runs the fixed seeds until each path was reached, and prints by which seed.
pub fn run(args: &Args) -> Result<Exit, Failure> {
    let scenarios = RUNS
        .0
        .iter()
        .copied()
        .map(Scenario::find)
        .collect::<Result<Vec<_>, _>>()?;
    let (places, json) = ([BUGGIFY_POINTS, PLACES].concat(), json_of(args)?);
    let (mut first, mut has_passed) = (BTreeMap::new(), true);
    let note = |seed, mut report: Report| {
        report
            .footprint
            .reached
            .keys()
            .for_each(|place| _ = first.entry(*place).or_insert((report.plan.scenario, seed)));
        keep_if_failed(&mut report, &out_of(args));
        if !report.has_passed() {
            has_passed = false;
            terminal::print(if json {
                report.json().to_string()
            } else {
                format!("{}\n{}", report.line(), report.explanation())
            });
        }
        terminal::progress(&[format!(
            "seed {seed}: {} of {} rare paths",
            first.len(),
            places.len()
        )]);
        first.len() < places.len()
    };
    parallel::each(
        args.seeds("seeds")?.unwrap_or(RUNS.1),
        jobs_of(args)?,
        |seed| in_turn(&scenarios, seed).simulate(seed),
        note,
    );
    for (place, about) in &places {
        let (scenario, seed) = first.get(place).copied().unzip();
        let by = first.get(place).map_or_else(
            || "NOT REACHED".to_owned(),
            |(scenario, seed)| format!("{scenario} {seed}"),
        );
        let object = json!({"place": place, "about": about, "scenario": scenario, "seed": seed});
        terminal::print(if json {
            object.to_string()
        } else {
            format!("{place:<19} {by:<12} {about}")
        });
    }
    Ok(Exit::of(has_passed && first.len() == places.len()))
}
