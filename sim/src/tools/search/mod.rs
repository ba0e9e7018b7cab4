//! A search for failing plans that can run for hours, and resume from its directory.
//!
//! It runs only fresh seeds: they reach as much as mutations of the plans that have reached something new.

mod directory;

pub(crate) use directory::SearchDirectory;

use crate::harness::Report;
use crate::scenarios::Scenario;
use serde::{Deserialize, Serialize};
use sim_plan::Plan;
use sim_record::{Prng, Violation};
use std::collections::BTreeMap;

/// The length of the part of a cause that comes from a message.
const MAX_CAUSE_WORDS: usize = 8;

/// What a search has found so far, over all its invocations.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SearchProgress {
    pub runs: u64,
    /// The number of failed runs by their cause.
    pub failures: BTreeMap<String, u64>,
}

/// The state of a search.
pub(crate) struct Search {
    pub progress: SearchProgress,
    scenarios: Vec<Scenario>,
    next_seed: u64,
    directory: SearchDirectory,
}

impl Search {
    /// Begins a search, or resumes the one in `directory`. Its plans have the seeds from `first_seed` on.
    pub(crate) fn open(
        directory: SearchDirectory,
        scenarios: Vec<Scenario>,
        first_seed: u64,
    ) -> Result<Search, String> {
        Ok(Search {
            progress: directory.progress()?,
            scenarios,
            next_seed: first_seed,
            directory,
        })
    }

    /// The next plan to run.
    pub(crate) fn next_plan(&mut self) -> Plan {
        let seed = self.next_seed;
        self.next_seed = seed.wrapping_add(1);

        let mut rng = Prng::new(seed, "search", 0);
        rng.pick(&self.scenarios).plan(seed)
    }

    /// Counts a run. Returns its cause if it is the first to fail by that.
    pub(crate) fn count(&mut self, report: &Report) -> Result<Option<String>, String> {
        self.progress.runs += 1;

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
