//! `cargo sim determinism`: checks that runs are reproducible.

use super::choice::{ScenarioFlag, SeedsFlag, in_turn};
use super::{Exit, Failure, terminal};
use crate::harness::Report;
use crate::harness::report::DEFAULT_SCENARIO;
use crate::harness::run::ViewOptions;
use crate::scenarios::{Scenario, lookup, simulate};
use crate::tools::parallel;
use clap::Args;
use muster_checker::counted;
use sim_plan::Plan;
use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

const DEFAULT_SEEDS: Range<u64> = 0..20;

/// Threads of the parallel comparison.
const AT_ONCE: usize = 4;

#[derive(Args)]
pub(super) struct TraceFlags {
    #[command(flatten)]
    seeds: SeedsFlag,
    #[command(flatten)]
    scenario: ScenarioFlag,
}

/// A seed's trace hash and number of events.
type Prints = BTreeMap<u64, (String, u64)>;

fn print_of(report: &Report) -> (String, u64) {
    (
        format!("{:032x}", report.footprint.hash),
        report.footprint.events,
    )
}

/// Prints the trace hashes of seeds, a line each.
pub(super) fn footprints(flags: &TraceFlags) -> Result<Exit, Failure> {
    let scenarios = flags.scenario.scenarios()?;
    for seed in flags
        .seeds
        .or(DEFAULT_SEEDS)
        .take_while(|_| terminal::should_continue())
    {
        let (hash, events) = print_of(&in_turn(&scenarios, seed).simulate(seed));
        terminal::print(format!("{seed} {hash} {events}"));
    }
    Ok(Exit::Success)
}

const WHOLE: [&str; 4] = [DEFAULT_SCENARIO, "catalog", "locks", "changes"];

/// Runs every seed twice in this process and once in another one, and compares.
pub(super) fn run(flags: &TraceFlags) -> Result<Exit, Failure> {
    let seeds = flags.seeds.or(DEFAULT_SEEDS);
    let mut repeats = true;
    let given = flags.scenario.names.as_deref();
    for name in given.map_or(WHOLE.to_vec(), |name| vec![name]) {
        let scenarios = if given.is_some() {
            flags.scenario.scenarios()?
        } else {
            vec![Scenario::find(name)?]
        };
        repeats &= compare(name, &scenarios, &seeds)?;
    }
    Ok(if repeats {
        Exit::Success
    } else {
        Exit::Nondeterminism
    })
}

fn compare(name: &str, scenarios: &[Scenario], seeds: &Range<u64>) -> Result<bool, String> {
    let (total, mut first, mut again) = (seeds.end - seeds.start, Prints::new(), Prints::new());
    let twice = |seed| {
        let report = in_turn(scenarios, seed).simulate(seed);
        let replayed = Plan::parse(&report.plan.to_string(), lookup).map(|plan| {
            simulate(
                plan,
                ViewOptions {
                    requests: true,
                    ..ViewOptions::default()
                },
            )
        });
        (print_of(&report), replayed.as_ref().map(print_of).ok())
    };
    let here = || {
        parallel::each(seeds.clone(), AT_ONCE, twice, |seed, (one, other)| {
            first.insert(seed, one);
            again.extend(other.map(|other| (seed, other)));
            terminal::progress(&[format!("{name}: {} of {total} seeds", first.len())]);
            true
        });
    };
    let there = std::thread::scope(|scope| {
        scope.spawn(here);
        elsewhere(name, seeds)
    })?;
    for (how, other) in [
        (
            "again in this process, from its plan file, four at once",
            &again,
        ),
        ("in another process", &there),
    ] {
        let differing: Vec<u64> = first
            .iter()
            .filter(|(seed, print)| other.get(seed) != Some(print))
            .map(|(seed, _)| *seed)
            .collect();
        terminal::print(format!(
            "{name}, {how}: {} of {total} seeds identical",
            total - differing.len() as u64
        ));
        if let Some(&seed) = differing.first() {
            terminal::print(format!(
                "  seeds that differ: {differing:?}\n{}",
                first_difference(*in_turn(scenarios, seed), seed)
            ));
        }
    }
    // One number to compare with another build or host.
    let all = sim_record::trace::digest(format!("{first:?}").as_bytes());
    let events: u64 = first.values().map(|(_, events)| events).sum();
    terminal::print(format!(
        "{name}: {}, {events} events each time, hash of all {all:032x}",
        counted(total as usize, "seed")
    ));
    Ok(first == again && first == there)
}

fn elsewhere(name: &str, seeds: &Range<u64>) -> Result<Prints, String> {
    let program = std::env::current_exe().map_err(|e| format!("cannot find this program: {e}"))?;
    let mut command = Command::new(program);
    command.args([
        "footprints",
        "--scenario",
        name,
        "--seeds",
        &format!("{}..{}", seeds.start, seeds.end),
    ]);
    let output = command
        .stderr(Stdio::inherit())
        .output()
        .map_err(|e| format!("cannot start another process: {e}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let parsed: Option<Prints> = text.lines().map(parse_print).collect();
    parsed
        .filter(|_| output.status.success())
        .ok_or_else(|| format!("the other process failed ({}): {text}", output.status))
}

fn parse_print(line: &str) -> Option<(u64, (String, u64))> {
    let mut words = line.split(' ');
    let (seed, hash, events) = (words.next()?, words.next()?, words.next()?);
    Some((seed.parse().ok()?, (hash.to_owned(), events.parse().ok()?)))
}

/// A buffer that a run's trace writes and the comparison reads.
#[derive(Clone, Default)]
struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0
            .lock()
            .expect("no panic while held")
            .extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn text_of(scenario: Scenario, seed: u64) -> String {
    let page = SharedBuffer::default();
    simulate(
        scenario.plan(seed),
        ViewOptions::of_all(Some(Box::new(page.clone()))),
    );
    let text = page.0.lock().expect("no panic while held");
    String::from_utf8_lossy(&text).into_owned()
}

/// Runs `seed` twice more with a trace, and shows where the two diverge.
fn first_difference(scenario: Scenario, seed: u64) -> String {
    let (one, other) = (text_of(scenario, seed), text_of(scenario, seed));
    let parting = one
        .lines()
        .zip(other.lines())
        .enumerate()
        .find(|(_, (a, b))| a != b);
    match parting {
        Some((n, (a, b))) => {
            let before: Vec<&str> = one
                .lines()
                .skip(n.saturating_sub(3))
                .take(n.min(3))
                .collect();
            format!(
                "  seed {seed} diverges at line {} of its trace, after\n    {}\n  one:   {a}\n  other: {b}",
                n + 1,
                before.join("\n    ")
            )
        }
        None if one == other => {
            format!(
                "  seed {seed}: two more runs in this process had the same trace; compare `run --seed {seed} --trace` of two processes"
            )
        }
        None => format!("  seed {seed}: one trace is a prefix of the other"),
    }
}

#[cfg(test)]
mod tests {
    use super::{Scenario, first_difference, parse_print, text_of};

    #[test]
    fn the_text_of_a_run_repeats() {
        let hello = Scenario::named("hello").unwrap();
        let text = text_of(hello, 3);
        assert!(text == text_of(hello, 3) && text.lines().count() > 1000);
        assert!(first_difference(hello, 3).contains("had the same trace"));
    }

    #[test]
    fn a_line_of_another_process_is_read() {
        assert_eq!(parse_print("3 ab 7"), Some((3, ("ab".to_owned(), 7))));
        assert_eq!(parse_print("3 ab"), None);
    }
}
