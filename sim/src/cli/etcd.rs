//! `cargo sim etcd`: the scenarios modelled on known etcd bugs.

use super::choice::{JobsFlag, JsonFlag, OutFlag, SeedsFlag};
use super::run::keep_if_failed;
use super::{Exit, Failure, terminal};
use crate::harness::Report;
use crate::scenarios::etcd::{Bug, Counterpart, RECORD, Runs};
use crate::tools::parallel;
use clap::Args;
use serde_json::json;
use std::ops::Range;

const DEFAULT_SEEDS: Range<u64> = 0..3;

#[derive(Args)]
pub(super) struct EtcdFlags {
    #[command(flatten)]
    seeds: SeedsFlag,
    #[command(flatten)]
    jobs: JobsFlag,
    #[command(flatten)]
    format: JsonFlag,
    #[command(flatten)]
    out: OutFlag,
}

/// Runs the scenario for each bug, and prints a table.
pub(super) fn run(flags: &EtcdFlags) -> Result<Exit, Failure> {
    let jobs = flags.jobs.count();
    let seeds = flags.seeds.or(DEFAULT_SEEDS);
    let mut ending = Exit::Success;
    for bug in RECORD {
        let mut wrong = match &bug.counterpart {
            Counterpart::Runs(runs) => simulate(runs, seeds.clone(), jobs),
            Counterpart::None(_) => Vec::new(),
        };
        if !wrong.is_empty() {
            ending = Exit::Violation;
        }
        wrong
            .iter_mut()
            .for_each(|report| keep_if_failed(report, &flags.out.directory));
        match flags.format.is_json {
            true => terminal::print(object(bug, &seeds, &wrong)),
            false => print!("{}", lines(bug, &seeds, &wrong)),
        }
    }
    Ok(ending)
}

/// Returns the failed runs.
fn simulate(runs: &Runs, seeds: Range<u64>, jobs: usize) -> Vec<Report> {
    let (scenario, mut wrong) = (runs.scenario(), Vec::new());
    parallel::each(
        seeds,
        jobs,
        |seed| scenario.simulate(seed),
        |_, report| {
            if !report.has_passed() {
                wrong.push(report);
            }
            true
        },
    );
    wrong
}

fn lines(bug: &Bug, seeds: &Range<u64>, wrong: &[Report]) -> String {
    let Bug {
        number,
        what,
        counterpart,
    } = bug;
    let (verdict, against) = match counterpart {
        Counterpart::None(why) => ("none".to_owned(), (*why).to_owned()),
        Counterpart::Runs(runs) => {
            let (simulated, checks) = (seeds.end - seeds.start, runs.checked_by.join(", "));
            let verdict = if wrong.is_empty() {
                format!("{simulated} passed")
            } else {
                format!("{} FAILED", wrong.len())
            };
            (verdict, format!("{}, by {checks}", runs.about))
        }
    };
    let mut text = format!("#{number:<6} {verdict:<10} {what}\n                   {against}\n");
    for report in wrong {
        text.push_str(&format!("{}\n{}", report.line(), report.explanation()));
    }
    text
}

fn object(bug: &Bug, seeds: &Range<u64>, wrong: &[Report]) -> serde_json::Value {
    let seeds_wrong: Vec<u64> = wrong.iter().map(|report| report.plan.seed).collect();
    match &bug.counterpart {
        Counterpart::None(why) => json!({"etcd": bug.number, "what": bug.what, "none": why}),
        Counterpart::Runs(runs) => json!({
            "etcd": bug.number,
            "what": bug.what,
            "scenario": runs.name,
            "judged_by": runs.checked_by,
            "played": seeds.end - seeds.start,
            "wrong": seeds_wrong,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::{RECORD, lines, object};

    #[test]
    fn a_bug_is_shown_with_what_stands_against_it_or_why_nothing_has_to() {
        let of = |number| RECORD.iter().find(|bug| bug.number == number).unwrap();
        let text = lines(of(15_271), &(0..3), &[]);
        assert!(
            text.starts_with("#15271  3 passed") && text.contains("W1-stream-by-the-log"),
            "{text}"
        );
        assert!(lines(of(14_685), &(0..3), &[]).contains("nothing is defragmented"));
        assert_eq!(object(of(20_418), &(0..3), &[])["scenario"], "etcd-20418");
    }
}
