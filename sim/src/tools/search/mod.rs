//! A search for failing plans that can run for hours, and resume from its directory.
//!
//! It runs only fresh seeds: they reach as much as mutations of the plans that have reached something new.

mod directory;

pub(crate) use directory::SearchDirectory;

use crate::harness::Report;
use crate::harness::report::cause_of;
use crate::scenarios::Scenario;
use serde::{Deserialize, Serialize};
use sim_plan::Plan;
use sim_record::Prng;
use std::collections::BTreeMap;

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
