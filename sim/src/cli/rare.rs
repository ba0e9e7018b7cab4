//! `cargo sim rare`: checks the coverage of rare code paths.

use super::choice::{JobsFlag, JsonFlag, OutFlag, SeedsFlag, in_turn};
use super::run::keep_if_failed;
use super::{Exit, Failure, terminal};
use crate::harness::Report;
use crate::scenarios::Scenario;
use crate::tools::parallel;
use clap::Args;
use serde_json::json;
use sim_plan::rare::{BUGGIFY_POINTS, PLACES, RUNS};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

#[derive(Args)]
pub(super) struct RareFlags {
    #[command(flatten)]
    seeds: SeedsFlag,
    /// Run these seeds (a,b) before the others.
    #[arg(long, value_name = "N", value_delimiter = ',')]
    first: Vec<u64>,
    #[command(flatten)]
    jobs: JobsFlag,
    #[command(flatten)]
    format: JsonFlag,
    #[command(flatten)]
    out: OutFlag,
}

/// Runs the fixed seeds until each path was reached, and prints by which seed.
pub(super) fn run(flags: &RareFlags) -> Result<Exit, Failure> {
    let scenarios = RUNS.0.iter().copied().map(Scenario::find);
    let scenarios = scenarios.collect::<Result<Vec<_>, _>>()?;
    let order = SeedOrder {
        first: flags.first.clone(),
        rest: flags.seeds.or(RUNS.1),
    };
    let places = [BUGGIFY_POINTS, PLACES].concat();
    let json = flags.format.is_json;

    let mut first = BTreeMap::new();
    let mut has_passed = true;
    let note = |position, mut report: Report| {
        let seed = order.seed_at(position);
        for place in report.footprint.reached.keys() {
            first.entry(*place).or_insert((report.plan.scenario, seed));
        }

        keep_if_failed(&mut report, &flags.out.directory);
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
    let simulate = |position| {
        let seed = order.seed_at(position);
        in_turn(&scenarios, seed).simulate(seed)
    };
    parallel::each(order.positions(), flags.jobs.count(), simulate, note);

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

    let is_complete = first.len() == places.len();
    let needed = BTreeSet::from_iter(first.values().map(|(_, seed)| *seed));
    if is_complete && !json && needed.iter().any(|seed| !order.first.contains(seed)) {
        let needed = Vec::from_iter(needed.iter().map(u64::to_string));
        terminal::print(format!("To skip the search: --first {}", needed.join(",")));
    }
    Ok(Exit::of(has_passed && is_complete))
}

/// The seeds of `--first`, then the range. Few seeds reach a new path, so the range is needed only after a change of
/// the product has shifted their runs.
struct SeedOrder {
    first: Vec<u64>,
    rest: Range<u64>,
}

impl SeedOrder {
    fn positions(&self) -> Range<u64> {
        let rest = self.rest.end.saturating_sub(self.rest.start);
        0..rest.saturating_add(self.first.len() as u64)
    }

    fn seed_at(&self, position: u64) -> u64 {
        match position.checked_sub(self.first.len() as u64) {
            Some(offset) => self.rest.start + offset,
            None => self.first[position as usize],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SeedOrder;

    #[test]
    fn the_named_seeds_run_before_the_whole_range() {
        let order = SeedOrder {
            first: vec![90, 7],
            rest: 3..6,
        };

        let seeds = order.positions().map(|position| order.seed_at(position));
        assert_eq!(Vec::from_iter(seeds), [90, 7, 3, 4, 5]);
    }
}
