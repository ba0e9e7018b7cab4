//! `cargo sim speed`.

use super::{Args, Exit, Failure, in_turn, json_of, scenarios_of};
use serde_json::json;
use sim_world::runtime::meter::cpu_seconds;

const DEFAULT_SEEDS: std::ops::Range<u64> = 0..10;

/// Runs seeds one after the other and divides virtual time by CPU time.
pub fn run(args: &Args) -> Result<Exit, Failure> {
    let scenarios = scenarios_of(args)?;
    let name = args.text("scenario").unwrap_or(scenarios[0].name);
    let seeds = args.seeds("seeds")?.unwrap_or(DEFAULT_SEEDS);
    let json = json_of(args)?;
    let (mut simulated, mut spent, mut events, mut wrong) = (0.0, 0.0, 0, 0);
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
        simulated += virtual_seconds;
        spent += took;
        events += report.footprint.events;
        wrong += u64::from(!report.has_passed());
    }
    let (rate, event_rate) = (simulated / spent, events as f64 / spent);
    if json {
        println!(
            "{}",
            json!({"scenario": name, "simulated_seconds": simulated, "cpu_seconds": spent, "rate": rate, "events_per_cpu_second": event_rate})
        );
    } else {
        println!(
            "{}: {rate:.0} simulated seconds and {event_rate:.0} events per CPU second ({simulated:.0} s in {spent:.1} s)",
            name
        );
    }
    Ok(if wrong == 0 {
        Exit::Success
    } else {
        Exit::Violation
    })
}
