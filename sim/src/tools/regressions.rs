//! Plans that once found something. Each must stay right, and must still go wrong when its repair is taken out.

use crate::harness::report::Report;
use crate::harness::run::ViewOptions;
use crate::plan::Plan;
use crate::scenarios::{lookup, simulate};
use std::path::{Path, PathBuf};

/// Where they are kept.
pub const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/regressions");
/// A change of the product changes the timing of a plan, such as who is elected first. So a plan whose own seed no
/// longer brings its case about is tried with so many others.
const OTHER_SEEDS: u64 = 200;
/// How far apart these are. Some scripts pick their fault by the seed's remainder, and 840 keeps that for up to eight.
const SEED_STEP: u64 = 840;

/// The plans in `directory`, by the names of their files.
pub fn load(directory: &Path) -> Result<Vec<(PathBuf, Plan)>, String> {
    let entries = std::fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files: Vec<PathBuf> = entries.map_err(|e| format!("{}: {e}", directory.display()))?;
    files.retain(|file| file.extension().is_some_and(|ending| ending == "plan"));
    files.sort();
    if files.is_empty() {
        return Err(format!("{}: holds no file that ends in .plan", directory.display()));
    }
    files.into_iter().map(|file| Plan::load(&file, lookup).map(|plan| (file, plan))).collect()
}

/// What came of a kept plan.
#[derive(Debug)]
pub struct RegressionResult {
    /// The run with the repair in place.
    pub repaired: Report,
    /// Whether a run without the repair went wrong as the plan says; `None` if it plants nothing.
    pub bites: Option<bool>,
}

/// Plays a plan without its repair until it goes wrong, and then with the repair under the same seed.
pub fn check(plan: &Plan, goes_on: impl Fn() -> bool) -> RegressionResult {
    let goes_wrong = |seed: &u64| {
        let report = simulate(Plan { seed: *seed, ..plan.clone() }, ViewOptions::default());
        plan.breaks.as_ref().map_or(!report.has_passed(), |id| report.breaks(id).is_some())
    };
    let seeds = (0..=OTHER_SEEDS).map(|n| plan.seed.wrapping_add(n * SEED_STEP));
    let seed = plan.planted.map(|_| seeds.take_while(|_| goes_on()).find(goes_wrong));
    let repaired = Plan { seed: seed.flatten().unwrap_or(plan.seed), planted: None, breaks: None, ..plan.clone() };
    RegressionResult { repaired: simulate(repaired, ViewOptions::default()), bites: seed.map(|seed| seed.is_some()) }
}
