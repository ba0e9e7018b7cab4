//! Regression plans. Each must pass, and must still fail with its bug planted.

use crate::harness::Report;
use crate::harness::run::ViewOptions;
use crate::scenarios::{lookup, simulate};
use sim_plan::Plan;
use std::path::{Path, PathBuf};

/// The directory of the regression plans.
pub const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/regressions");
/// Changes to the product shift a plan's timing, such as who is elected first. So a plan whose own seed no longer
/// triggers its bug is tried with this many others.
const OTHER_SEEDS: u64 = 200;
/// The distance between those seeds. Some scripts pick their fault by seed modulo n; 840 preserves that for n <= 8.
const SEED_STEP: u64 = 840;

/// The plans in `directory`, by the names of their files.
pub fn load(directory: &Path) -> Result<Vec<(PathBuf, Plan)>, String> {
    let entries = std::fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files: Vec<PathBuf> = entries.map_err(|e| format!("{}: {e}", directory.display()))?;
    files.retain(|file| file.extension().is_some_and(|ending| ending == "plan"));
    files.sort();
    if files.is_empty() {
        return Err(format!(
            "{}: holds no file that ends in .plan",
            directory.display()
        ));
    }
    files
        .into_iter()
        .map(|file| Plan::load(&file, lookup).map(|plan| (file, plan)))
        .collect()
}

/// The result of a regression plan.
#[derive(Debug)]
pub struct RegressionResult {
    /// The run without the planted fault.
    pub repaired: Report,
    /// Whether a run with the planted fault failed as the plan says; `None` if it plants nothing.
    pub still_fails: Option<bool>,
}

/// Runs a plan with its planted fault until it fails, and then without it under the same seed.
pub fn check(plan: &Plan, should_continue: impl Fn() -> bool) -> RegressionResult {
    let fails = |seed: &u64| {
        let report = simulate(
            Plan {
                seed: *seed,
                ..plan.clone()
            },
            ViewOptions::default(),
        );
        plan.breaks
            .as_ref()
            .map_or(!report.has_passed(), |id| report.breaks(id).is_some())
    };
    let seeds = (0..=OTHER_SEEDS).map(|n| plan.seed.wrapping_add(n * SEED_STEP));
    let seed = plan
        .planted
        .map(|_| seeds.take_while(|_| should_continue()).find(fails));
    let repaired = Plan {
        seed: seed.flatten().unwrap_or(plan.seed),
        planted: None,
        breaks: None,
        ..plan.clone()
    };
    RegressionResult {
        repaired: simulate(repaired, ViewOptions::default()),
        still_fails: seed.map(|seed| seed.is_some()),
    }
}
