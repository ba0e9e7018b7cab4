//! `cargo sim search`.

use super::choice::{JobsFlag, JsonFlag, ScenarioFlags};
use super::{Exit, Failure, terminal};
use crate::harness::Report;
use crate::harness::report::invocation;
use crate::harness::run::ViewOptions;
use crate::scenarios::{self, simulate};
use crate::tools::search::{Search, SearchDirectory};
use crate::tools::shrink::shrink_run;
use clap::Args;
use serde_json::json;
use sim_record::PlanSyntax;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// The time that one worker spends on shrinking a failure.
const MAX_SHRINKING: Duration = Duration::from_secs(120);
/// The cause of a run that ends the process.
const CRASH: &str = "crash";

#[derive(Args)]
#[command(mut_arg("scenario", |it| it.help("Scenarios to search (a,b). Default: all that generate their faults")))]
pub(super) struct SearchFlags {
    /// Stop after this much wall-clock time, such as 5m.
    #[arg(long = "for", value_name = "TIME", value_parser = Duration::from_words)]
    limit: Option<Duration>,
    #[command(flatten)]
    choice: ScenarioFlags,
    /// The first seed. Default: a fresh one.
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    #[command(flatten)]
    jobs: JobsFlag,
    #[command(flatten)]
    format: JsonFlag,
    /// Directory of the search, from which it resumes.
    #[arg(long, value_name = "DIR", default_value = "target/search")]
    out: PathBuf,
}

/// One invocation of a search, shared by its workers.
struct Workers<'a> {
    search: Mutex<Search>,
    directory: SearchDirectory,
    limit: Option<Duration>,
    passed: &'a (dyn Fn() -> Duration + Sync),
    /// Whether a worker could not write its files.
    has_failed: AtomicBool,
    json: bool,
}

/// Runs plans until the time is over or the user interrupts, and reports the failures by cause.
pub(super) fn run(flags: &SearchFlags) -> Result<Exit, Failure> {
    let scenarios = if flags.choice.is_given() {
        flags.choice.scenarios()?
    } else {
        scenarios::default_mix()
    };
    let jobs = flags.jobs.count();
    let first_seed = flags.seed.unwrap_or_else(terminal::fresh_seed);

    let directory = SearchDirectory::open(&flags.out).map_err(Failure::File)?;
    let search = Search::open(directory.clone(), scenarios, first_seed);

    let workers = Workers {
        search: Mutex::new(search.map_err(Failure::File)?),
        directory,
        limit: flags.limit,
        passed: &terminal::stopwatch(),
        has_failed: AtomicBool::new(false),
        json: flags.format.is_json,
    };
    workers.examine_unfinished().map_err(Failure::File)?;

    terminal::catch_interrupt();
    let outcome = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..jobs).map(|_| scope.spawn(|| workers.work())).collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().expect("runs catch their panics"))
    });

    workers.print_summary();
    outcome.map_err(Failure::File)?;
    Ok(Exit::of(workers.search().progress.failures.is_empty()))
}

impl Workers<'_> {
    fn search(&self) -> MutexGuard<'_, Search> {
        self.search.lock().expect("no panic while held")
    }

    fn should_continue(&self) -> bool {
        terminal::should_continue()
            && !self.has_failed.load(Ordering::Relaxed)
            && self.limit.is_none_or(|limit| (self.passed)() < limit)
    }

    /// Runs the plans of a search that died, each in a process of its own, to see which of them killed it.
    fn examine_unfinished(&self) -> Result<(), String> {
        for path in self.directory.unfinished()? {
            let failure = |error| format!("cannot replay {}: {error}", path.display());
            let status = std::env::current_exe()
                .and_then(|program| {
                    let mut replay = Command::new(program);
                    replay.arg("replay").arg(&path);
                    replay.stdout(Stdio::null()).stderr(Stdio::null()).status()
                })
                .map_err(failure)?;

            let has_crashed = status.code().is_none();
            if has_crashed && self.search().count_failure(CRASH) {
                let kept = self.directory.failure(CRASH);
                std::fs::copy(&path, &kept).map_err(failure)?;
                self.print_failure(CRASH, &format!("the run ends by {status}"));
            }

            self.directory.save_progress(&self.search().progress)?;
            std::fs::remove_file(&path).map_err(failure)?;
        }
        Ok(())
    }

    fn work(&self) -> Result<(), String> {
        loop {
            self.run_next()
                .inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))?;

            if !self.should_continue() {
                return Ok(());
            }
        }
    }

    fn run_next(&self) -> Result<(), String> {
        let plan = self.search().next_plan();
        let run = || simulate(plan.clone(), ViewOptions::default());
        let report = self.directory.while_running(&plan, run)?;

        let new_cause = self.search().count(&report)?;
        self.show_progress();

        match new_cause {
            Some(cause) => self.shrink(&cause, report),
            None => Ok(()),
        }
    }

    fn shrink(&self, cause: &str, mut report: Report) -> Result<(), String> {
        // It is kept first, since shrinking may be interrupted.
        let path = self.directory.failure(cause);
        report.keep(&path)?;

        let violation = report.main_violation().expect("it has failed");
        let (scenario, seed) = (report.plan.scenario, report.plan.seed);
        let sentence = violation.message.lines().next().unwrap_or_default();
        self.print_failure(cause, &format!("{scenario}, seed {seed}: {sentence}"));

        let shrinking = terminal::stopwatch();
        let should_continue = |_: &_| self.should_continue() && shrinking() < MAX_SHRINKING;
        shrink_run(&report, 1, &should_continue).keep(&path)
    }

    fn print_failure(&self, cause: &str, message: &str) {
        let path = self.directory.failure(cause);
        let seconds = (self.passed)().as_secs();

        if self.json {
            let plan = path.display().to_string();
            let runs = self.search().progress.runs;
            terminal::print(json!({
                "cause": cause, "message": message, "plan": plan, "runs": runs, "seconds": seconds,
            }));
        } else {
            terminal::print(format!("after {seconds} s: {cause}\n  {message}"));
        }
    }

    fn show_progress(&self) {
        let search = self.search();
        let progress = &search.progress;
        let passed = (self.passed)();

        let time = match self.limit {
            Some(limit) => terminal::bar(passed.div_duration_f64(limit)),
            None => "until Ctrl-C:".to_owned(),
        };
        terminal::progress(&[
            format!("{time} {} s, {} runs", passed.as_secs(), progress.runs),
            format!("causes of failures: {}", progress.failures.len()),
        ]);
    }

    fn print_summary(&self) {
        let search = self.search();
        let progress = &search.progress;
        let runs = progress.runs;

        if self.json {
            return terminal::print(json!({"runs": runs, "failures": progress.failures}));
        }

        let failed: u64 = progress.failures.values().sum();
        terminal::print(format!("{runs} runs, {failed} failed"));
        for (cause, count) in &progress.failures {
            let path = self.directory.failure(cause);
            terminal::print(format!(
                "{count:>6} {cause}\n       {} replay {}",
                invocation(),
                path.display()
            ));
        }
    }
}
