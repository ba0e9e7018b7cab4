//! A search for failing plans that can run for hours, and resume from its directory.
//!
//! It keeps each plan whose run showed a [feature](features) that no earlier one had. Half of its runs are mutations of
//! those plans, and the others are fresh seeds.

mod directory;
mod features;

pub(crate) use directory::SearchDirectory;

use crate::harness::Report;
use crate::plan::Plan;
use crate::record::{Prng, Violation};
use crate::scenarios::Scenario;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The oldest plans beyond this are dropped. Their features stay known.
const MAX_CORPUS: usize = 300;
/// The length of the part of a cause that comes from a message.
const MAX_CAUSE_WORDS: usize = 8;

/// What a search has found so far, over all its invocations.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SearchProgress {
    pub runs: u64,
    pub features: BTreeSet<String>,
    /// The number of failed runs by their cause.
    pub failures: BTreeMap<String, u64>,
}

/// The state of a search.
pub(crate) struct Search {
    pub progress: SearchProgress,
    /// The plans that reached something new, oldest first.
    corpus: VecDeque<Plan>,
    scenarios: Vec<Scenario>,
    next_seed: u64,
    is_guided: bool,
    directory: SearchDirectory,
}

impl Search {
    /// Begins a search, or resumes the one in `directory`. Fresh plans have the seeds from `first_seed` on.
    pub(crate) fn open(
        directory: SearchDirectory,
        scenarios: Vec<Scenario>,
        first_seed: u64,
        is_guided: bool,
    ) -> Result<Search, String> {
        let mut corpus = directory.corpus()?;
        corpus.retain(|plan| scenarios.iter().any(|it| generates(it, plan)));

        Ok(Search {
            progress: directory.progress()?,
            corpus: corpus.into(),
            scenarios,
            next_seed: first_seed,
            is_guided,
            directory,
        })
    }

    pub(crate) fn corpus_size(&self) -> usize {
        self.corpus.len()
    }

    /// The next plan to run.
    pub(crate) fn next_plan(&mut self) -> Plan {
        let seed = self.next_seed;
        self.next_seed = seed.wrapping_add(1);

        let mut rng = Prng::new(seed, "search", 0);
        if !self.is_guided || self.corpus.is_empty() || rng.chance(500_000) {
            return rng.pick(&self.scenarios).plan(seed);
        }

        // The newer plans have the rarer features.
        let count = self.corpus.len() as u64;
        let parent = &self.corpus[rng.below(count).max(rng.below(count)) as usize];
        let scenario = self.scenarios.iter().find(|it| generates(it, parent));
        let kinds = scenario.expect("others are not kept").chosen_kinds();

        parent.mutated(seed, &kinds)
    }

    /// Takes in the run of `plan`. Returns its cause if it is the first to fail by that.
    pub(crate) fn learn(&mut self, plan: Plan, report: &Report) -> Result<Option<String>, String> {
        self.progress.runs += 1;

        let known = self.progress.features.len();
        self.progress.features.extend(features::of(report));
        let is_new = self.progress.features.len() > known;

        // The mutations of a failing plan would mostly find its bug again.
        if self.is_guided && is_new && report.has_passed() {
            self.keep(plan)?;
        }

        let cause = report.main_violation().map(cause_of);
        let new_cause = cause.filter(|cause| self.count_failure(cause));

        self.directory.save_progress(&self.progress)?;
        Ok(new_cause)
    }

    /// Returns whether it is the first of its cause.
    pub(crate) fn count_failure(&mut self, cause: &str) -> bool {
        let count = self.progress.failures.entry(cause.to_owned()).or_default();
        *count += 1;
        *count == 1
    }

    fn keep(&mut self, plan: Plan) -> Result<(), String> {
        self.directory.add_to_corpus(&plan)?;
        self.corpus.push_back(plan);

        while self.corpus.len() > MAX_CORPUS {
            let oldest = self.corpus.pop_front().expect("it is not empty");
            self.directory.remove_from_corpus(&oldest);
        }
        Ok(())
    }
}

fn generates(scenario: &Scenario, plan: &Plan) -> bool {
    plan.scenario == scenario.name && plan.planted == scenario.planted.map(|it| it.name)
}

/// A name for the failures that probably have one bug in common. It is also a file name.
///
/// That is the invariant, except that panics and logged errors differ by their place and their first words.
fn cause_of(violation: &Violation) -> String {
    if !["M1-no-panic", "M2-no-errors"].contains(&violation.id) {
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

#[cfg(test)]
mod tests {
    use super::{Plan, Violation, cause_of};
    use crate::scenarios::{self, lookup};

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

    #[test]
    fn the_descendants_of_a_plan_differ_and_stay_valid() {
        for scenario in scenarios::ALL.iter().filter(|it| it.profile.is_some()) {
            let first = Plan {
                programs: Vec::new(),
                ..scenario.plan(1)
            };

            let mut plan = first.clone();
            for seed in 0..40 {
                plan = plan.mutated(seed, &scenario.chosen_kinds());
                assert_eq!(Plan::parse(&plan.to_string(), lookup).as_ref(), Ok(&plan));
            }
            assert_ne!(plan.scheduled_faults, first.scheduled_faults);
        }
    }
}
