//! `cargo sim storm`: measures the cost of restarting all servers.

use super::{Args, Exit, Failure, json_of, terminal};
use crate::harness::run::simulate;
use crate::tools::mass_restart::{FULL, RestartStats, mass_restart};

const DEFAULT_SEEDS: std::ops::Range<u64> = 0..1;

/// Runs the mass restart and prints its statistics. Exceeding a cost limit is a violation.
pub fn run(args: &Args) -> Result<Exit, Failure> {
    let json = json_of(args)?;
    let mut ending = Exit::Success;
    for seed in args.seeds("seeds")?.unwrap_or(DEFAULT_SEEDS) {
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
