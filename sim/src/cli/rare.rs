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
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Runs the fixed seeds until each path was reached, and prints by which seed.
pub fn run(args: &Args) -> Result<Exit, Failure> {
    let scenarios = RUNS.0.iter().copied().map(Scenario::find);
    let scenarios = scenarios.collect::<Result<Vec<_>, _>>()?;
    let order = SeedOrder::of(args)?;
    let places = [BUGGIFY_POINTS, PLACES].concat();
    let json = json_of(args)?;

    let mut first = BTreeMap::new();
    let mut has_passed = true;
    let note = |position, mut report: Report| {
        let seed = order.seed_at(position);
        for place in report.footprint.reached.keys() {
            first.entry(*place).or_insert((report.plan.scenario, seed));
        }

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
    let simulate = |position| {
        let seed = order.seed_at(position);
        in_turn(&scenarios, seed).simulate(seed)
    };
    parallel::each(order.positions(), jobs_of(args)?, simulate, note);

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
    fn of(args: &Args) -> Result<SeedOrder, String> {
        let parse = |text: &str| {
            text.parse::<u64>()
                .map_err(|_| format!("--first {text:?} must be a number"))
        };

        Ok(SeedOrder {
            first: args.items("first").map(parse).collect::<Result<_, _>>()?,
            rest: args.seeds("seeds")?.unwrap_or(RUNS.1),
        })
    }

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
