//! The report of a run, as text and as JSON.

use crate::harness::Findings;
use crate::harness::run::{FinishedRun, Footprint};
use serde_json::json;
use sim_plan::Plan;
use sim_plan::planted::Planted;
use sim_record::{Violation, prose};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The scenario that is run when none is named.
pub const DEFAULT_SCENARIO: &str = "chaos";
/// The command that runs the unoptimised simulator.
pub(crate) const DEV_INVOCATION: &str = "cargo sim-dev";
/// Violations shown in text output. Later ones mostly follow from the first.
const SHOWN: usize = 3;
/// The invariants whose messages quote a panic or a line of the log.
const QUOTING: [&str; 2] = ["M1-no-panic", "M2-no-errors"];
/// The length of the part of a cause that comes from a message.
const MAX_CAUSE_WORDS: usize = 8;

/// The command's name for messages, so that following them starts no other build.
pub fn invocation() -> &'static str {
    let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());

    match program.file_name().and_then(|name| name.to_str()) {
        Some("muster-sim") => "muster-sim",
        Some("sim-dev") => DEV_INVOCATION,
        _ => "cargo sim",
    }
}

/// A name for the failures that probably have one bug in common. It is also a file name.
///
/// That is the invariant, except that panics and logged errors differ by their place and their first words.
pub(crate) fn cause_of(violation: &Violation) -> String {
    if !QUOTING.contains(&violation.id) {
        return violation.id.to_owned();
    }

    let words = violation
        .message
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| word.len() > 2 && word.len() < 20)
        .filter(|word| word.chars().all(|c| c.is_ascii_alphabetic()));

    let parts = std::iter::once(violation.id).chain(words.take(MAX_CAUSE_WORDS));
    parts.collect::<Vec<_>>().join("-")
}

/// Puts the values in an invariant's message into words. Panics, log lines and the failures of a user's program, which
/// have IDs in lower case, stay as people search for them.
fn in_prose(mut violation: Violation) -> Violation {
    let is_of_invariant = violation.id.starts_with(|c: char| c.is_ascii_uppercase());
    if is_of_invariant && !QUOTING.contains(&violation.id) {
        violation.message = prose(&violation.message);
    }
    violation
}

/// A checked run.
#[derive(Debug, Clone, PartialEq)]
pub struct Report {
    /// The plan as it ran, without the operations that were skipped as overdue.
    pub plan: Plan,
    /// The plan's file, if it has one.
    pub file: Option<PathBuf>,
    /// In order of time. Empty if the run passed.
    pub violations: Vec<Violation>,
    /// Whether the run was stopped early, before most invariants were checked.
    pub is_truncated: bool,
    /// Counters, such as acknowledged or unknown requests.
    pub counts: BTreeMap<&'static str, u64>,
    /// The trace hash, faults and journal.
    pub footprint: Footprint,
}

impl Report {
    /// Combines findings and footprint. A panic and a logged error are violations.
    pub fn new(mut plan: Plan, simulated: FinishedRun<Option<Findings>>) -> Report {
        let FinishedRun { value, footprint } = simulated;
        let is_truncated = value == Ok(None);
        let panic = |message| {
            vec![Violation {
                id: "M1-no-panic",
                message,
                at: footprint.lasted.as_nanos() as u64,
            }]
        };
        let findings = value.map_or_else(
            |message| Findings {
                violations: panic(message),
                ..Findings::default()
            },
            Option::unwrap_or_default,
        );
        let found = footprint
            .failures
            .iter()
            .cloned()
            .chain(findings.violations);
        let mut violations: Vec<Violation> = found.map(in_prose).collect();
        violations.sort_by_key(|violation| violation.at);
        footprint
            .left_out
            .iter()
            .rev()
            .for_each(|(program, step)| drop(plan.programs[*program].steps.remove(*step)));
        Report {
            plan,
            file: None,
            violations,
            is_truncated,
            counts: findings.counts,
            footprint,
        }
    }

    /// Whether no invariant was violated.
    pub fn has_passed(&self) -> bool {
        self.violations.is_empty()
    }

    /// The first violation of the invariant `id`.
    pub fn breaks(&self, id: &str) -> Option<&Violation> {
        let id = sim_invariants::table::successor(id);
        self.violations.iter().find(|violation| violation.id == id)
    }

    /// The violation that the run is about: the first one, unless its plan or its planted fault names an invariant.
    pub fn main_violation(&self) -> Option<&Violation> {
        let named = self.plan.breaks.as_ref().and_then(|id| self.breaks(id));
        named
            .or_else(|| {
                Planted::find(self.plan.planted?)
                    .ok()?
                    .catch(&self.violations)
            })
            .or(self.violations.first())
    }

    /// The name of the plan file, without the extension.
    pub fn name(&self) -> String {
        let planted = self
            .plan
            .planted
            .map(|name| format!("-{name}"))
            .unwrap_or_default();
        format!("{}{planted}-{}", self.plan.scenario, self.plan.seed)
    }

    /// The arguments that select this run on the command line.
    fn arguments(&self) -> String {
        let plant = self
            .plan
            .planted
            .map(|name| format!(" --plant {name}"))
            .unwrap_or_default();
        let by_seed = || {
            format!(
                "{} --scenario {}{plant}",
                self.plan.seed, self.plan.scenario
            )
        };
        self.file
            .as_ref()
            .map_or_else(by_seed, |file| format!("{}{plant}", file.display()))
    }

    /// The number of injected faults by kind.
    pub fn faults(&self) -> BTreeMap<&'static str, u64> {
        let mut faults = BTreeMap::new();
        self.footprint
            .injected
            .iter()
            .for_each(|injected| *faults.entry(injected.fault.word()).or_default() += 1);
        faults
    }

    /// The verdict as one word.
    pub fn verdict(&self) -> &'static str {
        match (self.has_passed(), self.is_truncated) {
            (false, _) => "FAILED",
            (true, true) => "unfinished",
            (true, false) => "passed",
        }
    }

    /// A one-line summary.
    pub fn line(&self) -> String {
        let Footprint {
            hash,
            events,
            lasted,
            ..
        } = &self.footprint;
        let (verdict, seconds) = (self.verdict(), lasted.as_secs_f64());
        format!(
            "seed {:>5} {verdict} {seconds:.1} s, {events} events, hash {hash:032x}",
            self.plan.seed
        )
    }

    /// The command that draws the run as a page.
    pub fn page_command(&self) -> String {
        format!(
            "{} replay {} --html {}.html",
            invocation(),
            self.arguments(),
            self.name()
        )
    }

    /// The main violation, the first ones of other invariants, and the commands to replay, draw and shrink the run.
    pub fn explanation(&self) -> String {
        let seed = self.plan.seed;
        let main = self.main_violation();
        let mut lines = Vec::from_iter(main.map(|it| format!("  seed {seed}: {it}\n")));

        let mut seen = BTreeSet::from_iter(main.map(|it| it.id));
        let others = self.violations.iter().filter(|it| seen.insert(it.id));
        for other in others.take(SHOWN - 1) {
            let whole = other.to_string();
            let sentence = whole.lines().next().unwrap_or_default();
            lines.push(format!("  also:   {sentence}\n"));
        }

        let left_out = self.violations.len() - lines.len();
        if left_out > 0 {
            lines.push(format!(
                "  and {left_out} more, which --format json lists\n"
            ));
        }

        format!(
            "{}  repeat: {sim} replay {run}\n  page:   {}\n  next:   {sim} shrink {run}\n",
            lines.concat(),
            self.page_command(),
            sim = invocation(),
            run = self.arguments()
        )
    }

    /// The report as one JSON object.
    pub fn json(&self) -> serde_json::Value {
        let judgements: BTreeMap<&str, serde_json::Value> = self
            .footprint
            .judgements
            .iter()
            .map(|(id, it)| (*id, json!({"judged": it.judged, "excused": it.excused})))
            .collect();

        // Programs depend on these values.
        let verdict = match (self.has_passed(), self.is_truncated) {
            (false, _) => "wrong",
            (true, true) => "unfinished",
            (true, false) => "right",
        };

        json!({
            "seed": self.plan.seed,
            "scenario": self.plan.scenario,
            "planted": self.plan.planted,
            "verdict": verdict,
            "invariant": self.main_violation().map(|violation| violation.id),
            "violations": self.violations.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "virtual_seconds": self.footprint.lasted.as_secs_f64(),
            "events": self.footprint.events,
            "trace_hash": format!("{:032x}", self.footprint.hash),
            "counts": self.counts,
            "kinds": self.footprint.by_kind,
            "faults": self.faults(),
            "rare": self.footprint.reached,
            "judgements": judgements,
            "plan": self.file.as_ref().map(|file| file.display().to_string()),
            "repeat": format!("{} replay {} --trace", invocation(), self.arguments()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Violation, cause_of};

    #[test]
    fn errors_are_grouped_by_their_words_and_not_by_their_numbers() {
        let cause = |message: &str| {
            cause_of(&Violation {
                id: "M2-no-errors",
                message: message.to_owned(),
                at: 0,
            })
        };

        assert_eq!(
            cause("n1 logged cannot open ../7"),
            "M2-no-errors-logged-cannot-open"
        );
        assert_eq!(cause("n1 logged gap at 7"), cause("n12 logged gap at 1234"));
    }
}
