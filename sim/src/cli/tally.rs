//! Totals over runs, as text and as JUnit XML.

use super::floors;
use crate::harness::Report;
use muster_checker::counted;
use sim_invariants::table::{INVARIANTS, Invariant};
use sim_plan::rare::{BUGGIFY_POINTS, PLACES};
use sim_record::judgements::Judgements;
use std::collections::BTreeMap;
use std::time::Duration;

type Sums = BTreeMap<&'static str, u64>;

/// A sentence names so many kinds of faults.
const MAX_NAMED_FAULTS: usize = 6;

#[derive(Debug, Default)]
pub struct Tally {
    /// Finished runs.
    pub done: u64,
    /// The seeds of the failed runs.
    pub wrong: Vec<u64>,
    /// How often each rare path was reached.
    pub reached: Sums,
    virtual_seconds: f64,
    events: u64,
    counts: Sums,
    faults: Sums,
    judgements: Judgements,
    /// By invariant: the percentage that it has checked in each run with any observation.
    shares: BTreeMap<&'static str, Vec<u64>>,
}

impl Tally {
    /// Adds a run.
    pub fn add(&mut self, report: &Report) {
        self.done += 1;
        self.virtual_seconds += report.footprint.lasted.as_secs_f64();
        self.events += report.footprint.events;
        add(&mut self.counts, &report.counts);
        add(&mut self.faults, &report.faults());
        add(&mut self.reached, &report.footprint.reached);
        self.wrong
            .extend((!report.has_passed()).then_some(report.plan.seed));

        for (id, count) in &report.footprint.judgements {
            let sum = self.judgements.entry(id).or_default();
            sum.judged += count.judged;
            sum.excused += count.excused;

            let share = (100 * count.judged).checked_div(count.judged + count.excused);
            self.shares.entry(id).or_default().extend(share);
        }
    }

    fn has_core_tier(&self) -> bool {
        self.judgements.contains_key("H1-acknowledged-is-kept")
    }

    /// The invariants that have judged nothing.
    pub fn vacuous(&self) -> Vec<&'static str> {
        let is_of_core_tier = |id: &&str| id.starts_with('H');

        let ids = INVARIANTS.iter().map(|invariant| invariant.id);
        ids.filter(|id| self.has_core_tier() || !is_of_core_tier(id))
            .filter(|id| self.judgements.get(id).is_none_or(|it| it.judged == 0))
            .collect()
    }

    /// What lies below its floor, one sentence each.
    pub fn shortfalls(&self) -> Vec<String> {
        let floors = if self.has_core_tier() {
            floors::CORE
        } else {
            floors::AGENTS
        };

        let mean = |all: &[u64]| all.iter().sum::<u64>().checked_div(all.len() as u64);
        let shares = self.shares.iter();
        let shares = shares.filter_map(|(id, all)| Some((*id, mean(all)?)));
        floors.shortfalls(
            self.done,
            &self.faults,
            &self.reached,
            &self.counts,
            &shares.collect(),
        )
    }

    /// A table of what each invariant has judged and excused.
    pub fn judgement_table(&self) -> String {
        let mut text = format!("{:<32} {:>10} {:>10}", "invariant", "checked", "exempt");
        for Invariant { id, .. } in INVARIANTS {
            let count = self.judgements.get(id).copied().unwrap_or_default();
            text += &format!("\n{id:<32} {:>10} {:>10}", count.judged, count.excused);
        }
        text
    }

    /// A bar that is filled to `share`, and the sums so far.
    pub fn progress(&self, share: f64, passed: Duration) -> [String; 3] {
        let (bar, rate) = (
            super::terminal::bar(share),
            self.done as f64 * 60.0 / passed.as_secs_f64().max(0.001),
        );
        [
            format!(
                "{bar} {} runs, {} failed, {rate:.0} per minute",
                self.done,
                self.wrong.len()
            ),
            format!(
                "operations checked: {}",
                self.counts.get("operations").unwrap_or(&0)
            ),
            format!("faults: {}", by_count(&self.faults)),
        ]
    }

    /// The verdict, and what it rests on.
    pub fn summary(&self, scenario: &str) -> String {
        let passed = self.done - self.wrong.len() as u64;
        let invariants = self.judgements.values().filter(|it| it.judged > 0).count();
        let observations: u64 = self.judgements.values().map(|it| it.judged).sum();

        let mut text = format!(
            "{scenario}: {passed} of {} runs passed\nChecked {} against {} in {:.0} simulated seconds, {}.",
            self.done,
            counted(observations as usize, "observation"),
            counted(invariants, "invariant"),
            self.virtual_seconds,
            under_faults(&self.faults),
        );
        if !self.wrong.is_empty() {
            text += &format!("\nfailed seeds: {:?}", self.wrong);
        }
        text
    }

    /// How often each kind of request, fault and rare path occurred.
    pub fn counters(&self) -> String {
        let counts = Vec::from_iter(self.counts.iter().map(|(name, n)| format!("{name} {n}")));
        format!(
            "counts: events {}, {}\nfaults: {}\nrare paths, {} of {}: {}",
            self.events,
            counts.join(", "),
            by_count(&self.faults),
            self.reached.len(),
            BUGGIFY_POINTS.len() + PLACES.len(),
            by_count(&self.reached)
        )
    }

    /// The whole document around the [`junit_case`]s of all runs.
    pub fn junit(&self, scenario: &str, passed: Duration, cases: &str) -> String {
        let (tests, failures, time) = (self.done, self.wrong.len(), passed.as_secs_f64());
        let suite = format!(
            r#"<testsuite name="{scenario}" tests="{tests}" failures="{failures}" errors="0" time="{time:.3}">"#
        );
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n{suite}\n{cases}</testsuite>\n</testsuites>"
        )
    }
}

/// One run in JUnit's XML.
pub fn junit_case(report: &Report) -> String {
    let failure = report.main_violation().map(|violation| {
        let message = escape(violation.message.lines().next().unwrap_or_default());
        format!(
            r#"<failure type="{}" message="{message}">{}</failure>"#,
            violation.id,
            escape(&report.explanation())
        )
    });
    format!(
        "<testcase classname=\"{}\" name=\"seed {}\">{}</testcase>\n",
        report.plan.scenario,
        report.plan.seed,
        failure.unwrap_or_default()
    )
}

pub(super) fn escape(text: &str) -> String {
    let is_illegal = |c: char| c.is_control() && c != '\n' || matches!(c, '\u{fffe}' | '\u{ffff}');
    let text = text.replace(is_illegal, " ");
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

fn add(sums: &mut Sums, more: &Sums) {
    for (name, n) in more {
        let sum = sums.entry(name).or_default();
        // A time that was never reached is counted as `u64::MAX`.
        *sum = sum.saturating_add(*n);
    }
}

/// The end of a sentence about a pass, such as `under 3 faults (crash 2, freeze 1)`.
pub(super) fn under_faults(faults: &BTreeMap<&str, u64>) -> String {
    let mut kinds = sorted_by_count(faults);
    if kinds.is_empty() {
        return "without any fault".to_owned();
    }

    let others = kinds.len().saturating_sub(MAX_NAMED_FAULTS);
    if others > 0 {
        kinds.truncate(MAX_NAMED_FAULTS);
        kinds.push(format!("and {}", counted(others, "other kind")));
    }

    let all: u64 = faults.values().sum();
    format!(
        "under {} ({})",
        counted(all as usize, "fault"),
        kinds.join(", ")
    )
}

fn by_count(sums: &Sums) -> String {
    sorted_by_count(sums).join(", ")
}

fn sorted_by_count(sums: &BTreeMap<&str, u64>) -> Vec<String> {
    let mut all = Vec::from_iter(sums);
    all.sort_by_key(|(_, n)| std::cmp::Reverse(**n));
    all.iter().map(|(name, n)| format!("{name} {n}")).collect()
}
