//! `--shrink`: reruns a failure with fewer faults, and measures how often it then fails with them and without.

use super::batch::run_all;
use super::judged::{JudgedSeed, write_regression};
use crate::cli::choice::VerdictFormat;
use crate::cli::{Failure, terminal, what_if};
use crate::tools::serve::{
    FailureKind, FaultShrinker, FaultSource, Regression, SHRINKING_TRIES, ServeSpec, ServeVerdict,
    ServedRun, run_seed,
};
use muster_checker::counted;
use serde::Serialize;
use serde_json::json;
use std::path::Path;
use std::sync::Arc;

/// A file that fails less often than 9 times of 10 gets its faults this often.
const REPETITIONS: u32 = 4;

/// Only runs with a verdict count.
#[derive(Debug, Clone, Copy, Default, Serialize)]
struct FailureRate {
    failures: usize,
    runs: usize,
}

#[derive(Debug, Serialize)]
pub(super) struct ShrunkFailure {
    reason: String,
    regression: String,
    command: String,
    faults_before: usize,
    faults: Vec<String>,
    with_faults: FailureRate,
    without_faults: FailureRate,
}

/// The reruns of one failure.
struct Reruns<'a> {
    spec: &'a ServeSpec,
    failed: &'a ServedRun,
    jobs: usize,
    out: &'a Path,
}

/// Rewrites the regression file of `failed`.
pub(super) fn shrink(
    spec: &ServeSpec,
    failed: &JudgedSeed,
    count: usize,
    jobs: usize,
    out: &Path,
) -> Result<ShrunkFailure, Failure> {
    let original = failed
        .run
        .regression
        .as_ref()
        .expect("a failed run has faults");
    let (path, command) = failed.regression.as_ref().expect("they were written");
    let reruns = Reruns {
        spec,
        failed: &failed.run,
        jobs,
        out,
    };

    let mut shrinker = FaultShrinker::new(original.faults.len());
    while !shrinker.candidates().is_empty() && terminal::should_continue() {
        terminal::complain(format!(
            "Shrinking {} by reruns.",
            counted(shrinker.kept.len(), "fault")
        ));

        let candidates = Vec::from_iter(
            shrinker
                .candidates()
                .iter()
                .map(|it| original.with_only(it)),
        );
        let rates = reruns.measure(&candidates, SHRINKING_TRIES)?;
        shrinker.learn(&Vec::from_iter(rates.iter().map(|it| it.failures)));
    }

    terminal::complain(format!(
        "Measuring {} with {count} runs, and as many without its faults.",
        failed.run.reason
    ));
    let mut shrunk = original.with_only(&shrinker.kept);
    let rates = reruns.measure(&[shrunk.clone(), shrunk.without_faults()], count)?;
    let (mut with_faults, without_faults) = (rates[0], rates[1]);

    let is_rare = |rate: FailureRate| rate.failures * 10 < rate.runs * 9;
    if without_faults.runs > 0 && !is_rare(without_faults) {
        shrunk = shrunk.without_faults();
        with_faults = without_faults;
    } else if is_rare(with_faults) && !shrunk.faults.is_empty() {
        terminal::complain(format!(
            "It needs luck. Measuring the same faults {REPETITIONS} times in a row."
        ));

        let repeated = shrunk.repeated(REPETITIONS);
        let rate = reruns.measure(std::slice::from_ref(&repeated), count)?[0];
        if rate.failures > with_faults.failures {
            (shrunk, with_faults) = (repeated, rate);
        }
    }

    write_regression(path, &shrunk, &failed.run.reason)?;
    Ok(ShrunkFailure {
        reason: failed.run.reason.clone(),
        regression: path.display().to_string(),
        command: command.clone(),
        faults_before: original.faults.len(),
        faults: shrunk.faults.into_iter().map(|it| it.what).collect(),
        with_faults,
        without_faults,
    })
}

impl Reruns<'_> {
    /// Runs each file `count` times.
    fn measure(&self, files: &[Regression], count: usize) -> Result<Vec<FailureRate>, Failure> {
        let specs = files
            .iter()
            .map(|file| self.spec_of(file))
            .collect::<Result<Vec<_>, _>>()?;
        let rerun = |number: usize| self.rerun(&specs[number % specs.len()], number as u64);
        let runs = run_all(specs.len() * count, self.jobs, rerun, |run| run.has_lagged)?;

        let mut rates = vec![FailureRate::default(); specs.len()];
        for (number, run) in runs.iter().enumerate() {
            let is_decided = |run: &&ServedRun| {
                matches!(run.verdict, ServeVerdict::Passed | ServeVerdict::Failed)
            };
            if let Some(run) = run.as_ref().filter(is_decided) {
                let rate = &mut rates[number % specs.len()];
                rate.runs += 1;
                rate.failures += usize::from(run.failure == self.failed.failure);
            }
        }
        Ok(rates)
    }

    /// Only the same failure counts, so that shrinking does not slip to another.
    fn spec_of(&self, file: &Regression) -> Result<Arc<ServeSpec>, Failure> {
        let story = what_if::parse("the regression file", &file.text(""))?;
        let fail_on = match self.failed.failure {
            Some(FailureKind::Note(misuse)) => vec![misuse],
            Some(FailureKind::Exit) | None => Vec::new(),
        };

        Ok(Arc::new(ServeSpec {
            duration: story.duration,
            story: Arc::new(story),
            faults: FaultSource::File,
            fail_on,
            stops_at_failure: true,
            announce: Arc::new(drop),
            ..self.spec.clone()
        }))
    }

    fn rerun(&self, spec: &Arc<ServeSpec>, number: u64) -> Result<ServedRun, Failure> {
        let directory = self
            .out
            .join(format!("rerun-{number}-{}", terminal::fresh_seed()));
        let describe = |error| Failure::File(format!("{}: {error}", directory.display()));

        std::fs::create_dir_all(&directory).map_err(describe)?;
        let served = run_seed(spec, self.failed.seed.wrapping_add(number), &directory);
        std::fs::remove_dir_all(&directory).map_err(describe)?;

        Ok(ServedRun {
            page: None,
            ..served.map_err(Failure::File)?
        })
    }
}

impl ShrunkFailure {
    /// JUnit XML has no place for it, so then it goes to standard error.
    pub fn print(&self, format: VerdictFormat) {
        match format {
            VerdictFormat::Json => {
                let mut object = json!(self);
                object["event"] = json!("shrunk");
                terminal::print(object);
            }
            VerdictFormat::Junit => terminal::complain(self.text()),
            _ => terminal::print(self.text()),
        }
    }

    fn text(&self) -> String {
        let ShrunkFailure {
            reason,
            command,
            with_faults: with,
            without_faults: without,
            ..
        } = self;

        let finding = if self.faults.is_empty() {
            format!(
                "needs no fault. It fails {} of {} times.",
                with.failures, with.runs
            )
        } else {
            format!(
                "has {}, from {}: {}.\nIt fails {} of {} times with them, and {} of {} without.",
                counted(self.faults.len(), "fault"),
                self.faults_before,
                self.faults.join("; "),
                with.failures,
                with.runs,
                without.failures,
                without.runs
            )
        };
        format!("\nFailure: {reason}.\nIts regression file {finding}\nregression: {command}")
    }
}
