//! `cargo sim planted`: proves that the invariants detect each deliberate bug.

use super::choice::{JobsFlag, JsonFlag, OutFlag, PlantFlag, SeedsFlag};
use super::run::keep_if_failed;
use super::{Exit, Failure, terminal};
use crate::harness::Report;
use crate::scenarios::Scenario;
use crate::tools::parallel;
use clap::Args;
use serde_json::json;
use sim_plan::planted::{ALL, Planted};
use sim_record::PlanSyntax;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/internals/planted.md");
const HEAD: &str = "# Planted bugs

A planted bug is a deliberate error that can be enabled in the [simulator](simulator.md), to prove that an invariant detects it.
`cargo sim -- planted` runs seeds from 0 until each bug is detected, fails if that exceeds the seed limit, and writes this page.
Where a scenario lists kinds of faults, its runs inject only those.

*Regression plan* marks a bug that generated plans trigger too rarely: `cargo sim -- regressions` runs its plan.

| planted | bug | scenario | detected by | seed limit |
|---|---|---|---|---|
";

#[derive(Args)]
pub(super) struct PlantedFlags {
    #[command(flatten)]
    plant: PlantFlag,
    #[command(flatten)]
    seeds: SeedsFlag,
    /// Where to write the table after a full run.
    #[arg(long, value_name = "FILE", default_value = PAGE, hide_default_value = true)]
    page: String,
    #[command(flatten)]
    jobs: JobsFlag,
    #[command(flatten)]
    format: JsonFlag,
    #[command(flatten)]
    out: OutFlag,
}

#[derive(Default)]
struct FaultTrial {
    /// The seeds that detected it.
    caught: Vec<u64>,
    simulated: u64,
    /// The invariant that detected it first.
    by: Option<&'static str>,
}

/// Runs every planted fault, or the one given, until it is detected. With `--seeds` it runs all of those seeds.
pub(super) fn run(flags: &PlantedFlags) -> Result<Exit, Failure> {
    let jobs = flags.jobs.count();
    let json = flags.format.is_json;
    let seeds = &flags.seeds.given;
    let one = flags.plant.bug();

    let (mut page, mut are_all_caught) = (HEAD.to_owned(), true);
    terminal::catch_interrupt();
    let faults = one.map_or(ALL, std::slice::from_ref);
    let scenarios = faults
        .iter()
        .map(|planted| Ok(Scenario::find(planted.scenario)?.planting(planted)))
        .collect::<Result<Vec<_>, Failure>>()?;
    // Most faults are detected with their first seed, so parallelize over faults instead of seeds.
    let (jobs_for_faults, jobs_for_seeds) = if one.is_some() { (1, jobs) } else { (jobs, 1) };
    let try_fault = |number: u64| {
        let (planted, scenario, mut trial) = (
            &faults[number as usize],
            &scenarios[number as usize],
            FaultTrial::default(),
        );
        let note = |seed, mut report: Report| {
            trial.simulated += 1;
            if let Some(id) = planted
                .catch(&report.violations)
                .map(|violation| violation.id)
            {
                keep_if_failed(&mut report, &flags.out.directory);
                trial.by.get_or_insert(id);
                trial.caught.push(seed);
            }
            terminal::progress(&[format!("{}: {} runs", planted.name, trial.simulated)]);
            terminal::should_continue() && (trial.caught.is_empty() || seeds.is_some())
        };
        let given = seeds.clone().filter(|_| planted.seeds > 0 || one.is_some());
        parallel::each(
            given.unwrap_or(0..planted.seeds),
            jobs_for_seeds,
            |seed| scenario.simulate(seed),
            note,
        );
        trial
    };
    parallel::each(
        0..faults.len() as u64,
        jobs_for_faults,
        try_fault,
        |number,
         FaultTrial {
             caught,
             simulated,
             by,
         }| {
            if !terminal::should_continue() {
                return false;
            }
            let (planted, enough) = (
                &faults[number as usize],
                simulated == 0 || !caught.is_empty(),
            );
            are_all_caught &= enough;
            page += &row(planted, by, simulated);
            let name = planted.name;
            terminal::print(match by {
            _ if json => {
                json!({"planted": name, "played": simulated, "caught": caught, "needed": simulated.min(1), "enough": enough}).to_string()
            }
            Some(by) => format!("{name}: caught in {} of {simulated} runs by {by}; seeds {caught:?}", caught.len()),
            None if enough => format!("{name}: covered by a regression plan; run `regressions`"),
            None => format!("{name}: MISSED in {simulated} runs"),
        });
            true
        },
    );
    if !terminal::should_continue() {
        terminal::progress(&[]);
        return Ok(Exit::of(are_all_caught));
    }
    if one.is_none() && seeds.is_none() {
        let path = &flags.page;
        std::fs::write(path, page).map_err(|e| {
            Failure::File(format!(
                "cannot write {path}: {e}; --page names another file"
            ))
        })?;
        eprintln!("the table is in {path}");
    }
    Ok(Exit::of(are_all_caught))
}

fn row(planted: &Planted, by: Option<&str>, simulated: u64) -> String {
    let kinds = planted
        .overrides
        .map(|overrides| format!(": {}", overrides.kinds.to_vec().words().replace(',', ", ")))
        .unwrap_or_default();
    let seeds = match by {
        Some(_) => planted.seeds.to_string(),
        None if simulated == 0 => "regression plan".to_owned(),
        None => format!("**missed** in {}", planted.seeds),
    };
    format!(
        "| `{}` | {} | {}{kinds} | {} | {seeds} |\n",
        planted.name,
        planted.about,
        planted.scenario,
        by.unwrap_or(planted.caught_by[0])
    )
}
