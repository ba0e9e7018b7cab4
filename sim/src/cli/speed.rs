//! `cargo sim speed`.

use super::choice::{JsonFlag, ScenarioFlag, SeedsFlag, in_turn};
use super::{Exit, Failure};
use clap::Args;
use serde_json::json;
use sim_world::runtime::meter::cpu_seconds;

const DEFAULT_SEEDS: std::ops::Range<u64> = 0..10;

#[derive(Args)]
pub(super) struct SpeedFlags {
    #[command(flatten)]
    seeds: SeedsFlag,
    #[command(flatten)]
    scenario: ScenarioFlag,
    #[command(flatten)]
    format: JsonFlag,
}

/// Runs seeds one after the other and divides virtual time by CPU time.
pub(super) fn run(flags: &SpeedFlags) -> Result<Exit, Failure> {
    let scenarios = flags.scenario.scenarios()?;
    let name = flags.scenario.names.as_deref().unwrap_or(scenarios[0].name);
    let seeds = flags.seeds.or(DEFAULT_SEEDS);
    let json = flags.format.is_json;
    let (mut simulated, mut spent, mut events, mut wrong) = (0.0, 0.0, 0, 0);
    let (mut repairs, mut recoveries) = (0, 0);
    for seed in seeds {
        let before = cpu_seconds()?;
        let report = in_turn(&scenarios, seed).simulate(seed);
        let took = cpu_seconds()? - before;
        let virtual_seconds = report.footprint.lasted.as_secs_f64();
        if !json {
            let faults: u64 = report.footprint.by_kind.get("fault").copied().unwrap_or(0);
            println!(
                "seed {seed:>4}: {:>6.0} simulated s per CPU s, {faults} faults, {}",
                virtual_seconds / took,
                report.line()
            );
        }
        let (repaired, recovered) = repairs_and_recoveries(&report.footprint.journal);
        repairs += repaired;
        recoveries += recovered;
        simulated += virtual_seconds;
        spent += took;
        events += report.footprint.events;
        wrong += u64::from(!report.has_passed());
    }
    let (rate, event_rate) = (simulated / spent, events as f64 / spent);
    let (repair_rate, recovery_rate) = (repairs as f64 / spent, recoveries as f64 / spent);
    if json {
        println!(
            "{}",
            json!({"scenario": name, "simulated_seconds": simulated, "cpu_seconds": spent, "rate": rate, "events_per_cpu_second": event_rate,
                "repairs_per_cpu_second": repair_rate, "recoveries_per_cpu_second": recovery_rate})
        );
    } else {
        println!(
            "{}: {rate:.0} simulated seconds and {event_rate:.0} events per CPU second ({simulated:.0} s in {spent:.1} s)",
            name
        );
        println!(
            "{name}: {repair_rate:.2} repairs and {recovery_rate:.2} recoveries per CPU second"
        );
    }
    Ok(if wrong == 0 {
        Exit::Success
    } else {
        Exit::Violation
    })
}

/// How many logs, snapshots and states were repaired in a run, and how many epochs after the first had a leader.
fn repairs_and_recoveries(journal: &[sim_world::JournalEntry]) -> (usize, usize) {
    let lines = || journal.iter().map(|entry| &entry.text);
    let is_repair = |line: &&String| line.ends_with("-repaired") || line.ends_with("log-reverted");

    let terms = lines().filter_map(|line| line.split_once(" leads term ")?.1.parse().ok());
    let mut epochs: Vec<u64> = terms.map(muster_raft::peers_file::epoch_of).collect();
    epochs.retain(|epoch| *epoch > 0);
    epochs.sort_unstable();
    epochs.dedup();

    (lines().filter(is_repair).count(), epochs.len())
}
