//! `cargo sim gossip`: thousands of gossip state machines on one event queue.

use super::choice::{JobsFlag, JsonFlag, SeedsFlag};
use super::{Exit, Failure, terminal};
use crate::scenarios::gossip_scale::{GossipReport, GossipScenario, large_scenarios, scenarios};
use crate::tools::parallel;
use clap::Args;
use serde_json::{Map, Value, json};
use std::io::{IsTerminal, Write};
use std::ops::Range;

const DEFAULT_SEEDS: Range<u64> = 0..5;

#[derive(Args)]
pub(super) struct GossipFlags {
    /// Gossip scenario to run. Default: those with up to 1,000 members.
    #[arg(long, value_name = "NAME", value_parser = find)]
    scenario: Option<&'static GossipScenario>,
    #[command(flatten)]
    seeds: SeedsFlag,
    #[command(flatten)]
    jobs: JobsFlag,
    #[command(flatten)]
    format: JsonFlag,
}

/// Runs one scenario, or all, and checks the targets.
pub(super) fn run(flags: &GossipFlags) -> Result<Exit, Failure> {
    let seeds = flags.seeds.or(DEFAULT_SEEDS);
    let jobs = flags.jobs.count();
    let json = flags.format.is_json;
    let mut ending = Exit::Success;
    for scenario in flags.scenario.map_or(scenarios(), std::slice::from_ref) {
        let is_large = large_scenarios().iter().any(|it| it.name == scenario.name);
        let jobs = if is_large { 1 } else { jobs };

        let report = simulate(scenario, seeds.clone(), jobs, json);
        if json {
            report.samples.iter().for_each(|sample| {
                terminal::print(sample_json(&report.scenario, sample.seed, &sample.values))
            });
            terminal::print(
                json!({"scenario": scenario.name, "reached": report.verdict.reached, "summary": report.verdict.summary}),
            );
        } else {
            println!("{report}");
        }
        if !report.verdict.reached {
            ending = Exit::Violation;
        }
    }
    Ok(ending)
}

fn find(name: &str) -> Result<&'static GossipScenario, String> {
    let all = || scenarios().iter().chain(large_scenarios());
    let names: Vec<&str> = all().map(|scenario| scenario.name).collect();

    let found = all().find(|scenario| scenario.name == name);
    found.ok_or_else(|| format!("must be one of {}", names.join(", ")))
}

fn simulate(scenario: &GossipScenario, seeds: Range<u64>, jobs: usize, json: bool) -> GossipReport {
    let looked_at = !json && std::io::stderr().is_terminal();
    let total = seeds.end - seeds.start;
    let mut samples = Vec::new();
    parallel::each(seeds, jobs, scenario.simulate, |_, sample| {
        samples.push(sample);
        if looked_at {
            eprint!("\r{}: {} of {total} seeds ", scenario.name, samples.len());
            let _ = std::io::stderr().flush();
        }
        true
    });
    if looked_at {
        eprint!("\r{:60}\r", "");
    }
    let verdict = (scenario.check)(&samples);
    GossipReport {
        scenario: *scenario,
        samples,
        verdict,
    }
}

fn sample_json(scenario: &GossipScenario, seed: u64, values: &[f64]) -> Value {
    let mut object = Map::new();
    object.insert("scenario".to_owned(), json!(scenario.name));
    object.insert("seed".to_owned(), json!(seed));
    for (column, value) in scenario.columns.iter().zip(values) {
        object.insert((*column).to_owned(), json!(value));
    }
    Value::Object(object)
}
