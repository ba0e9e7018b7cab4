//! The report of a run, as text and as JSON.

use crate::harness::Findings;
use crate::harness::run::{FinishedRun, Footprint};
use serde_json::json;
use sim_plan::Plan;
use sim_plan::planted::Planted;
use sim_record::Violation;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The scenario that is run when none is named.
pub const DEFAULT_SCENARIO: &str = "chaos";
/// Violations shown in text output. Later ones mostly follow from the first.
const SHOWN: usize = 5;

/// The command's name for messages: `cargo sim` in a checkout, `muster-sim` when installed.
pub fn invocation() -> &'static str {
    if std::env::args_os()
        .next()
        .is_some_and(|program| Path::new(&program).ends_with("muster-sim"))
    {
        "muster-sim"
    } else {
        "cargo sim"
    }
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
        let mut violations = [footprint.failures.clone(), findings.violations].concat();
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

    /// The first violations, and the commands to replay, draw and shrink the run.
    pub fn explanation(&self) -> String {
        let mut lines: Vec<String> = self
            .violations
            .iter()
            .take(SHOWN)
            .map(|it| format!("  seed {}: {it}\n", self.plan.seed))
            .collect();
        lines.extend(
            (self.violations.len() > SHOWN)
                .then(|| format!("  and {} more\n", self.violations.len() - SHOWN)),
        );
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
