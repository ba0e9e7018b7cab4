//! `cargo sim storm`: measures the cost of restarting all servers.

use super::choice::{JsonFlag, SeedsFlag};
use super::{Exit, Failure, terminal};
use crate::harness::run::simulate;
use crate::tools::mass_restart::{FULL, RestartStats, mass_restart};
use clap::Args;

const DEFAULT_SEEDS: std::ops::Range<u64> = 0..1;

#[derive(Args)]
pub(super) struct StormFlags {
    #[command(flatten)]
    seeds: SeedsFlag,
    #[command(flatten)]
    format: JsonFlag,
}

/// Runs the mass restart and prints its statistics. Exceeding a cost limit is a violation.
pub(super) fn run(flags: &StormFlags) -> Result<Exit, Failure> {
    let json = flags.format.is_json;
    let mut ending = Exit::Success;
    for seed in flags.seeds.or(DEFAULT_SEEDS) {
        let simulated = simulate(seed, None, || mass_restart(FULL));
        let figures: Result<RestartStats, String> = simulated.value.and_then(|figures| figures);
        let failures: Vec<String> = simulated
            .footprint
            .failures
            .iter()
            .map(ToString::to_string)
            .collect();
        match &figures {
            Ok(figures) if json => terminal::print(figures.json()),
            Ok(figures) => print!("seed {seed}: {}", figures.text()),
            Err(why) => println!("seed {seed}: {why}"),
        }
        let excesses = figures.map_or_else(|why| vec![why], |figures| figures.excesses());
        for excess in excesses.iter().chain(&failures) {
            ending = Exit::Violation;
            println!("  {excess}");
        }
    }
    Ok(ending)
}
