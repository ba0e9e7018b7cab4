//! Runs the seeds of a simulation. Of the first that fails, it checks the replay, shrinks it, and writes its files.

use super::Simulation;
use super::environment::{Environment, PLAN, SEED};
use super::failure::{self, FailedRun, Printer};
use super::run::watched;
use crate::harness::Report;
use crate::harness::run::ViewOptions;
use crate::tools::parallel;
use crate::tools::shrink::{Failing, Shrinker};
use sim_plan::Plan;
use sim_record::Violation;
use sim_world::log::Capture;
use std::path::PathBuf;
use std::time::Duration;

/// A smaller plan must fail at most this much later.
const SHRINK_SLACK: Duration = Duration::from_secs(3);

/// Why a plan has not passed.
enum SeedFailure {
    Violated(Box<Report>),
    /// The run has no report that could be trusted: it stalled, or was not deterministic.
    Unsound(String),
}

struct SeedSearch<'a> {
    simulation: &'a Simulation,
    environment: &'a Environment,
    /// The plan file that runs instead of seeds.
    file: Option<PathBuf>,
}

/// The failure of the lowest seed, if any fails. An error is about an invalid plan file.
pub fn search(
    simulation: &Simulation,
    environment: &Environment,
) -> Result<Option<FailedRun>, String> {
    let file = environment.plan.clone().or_else(|| {
        simulation
            .plan
            .as_ref()
            .map(|file| std::path::absolute(file).unwrap_or(file.clone()))
    });
    let search = SeedSearch {
        simulation,
        environment,
        file,
    };
    let single = match &search.file {
        Some(file) => Some(simulation.load(file)?),
        None => environment.seed.map(|seed| simulation.generate(seed)),
    };
    Ok(single.map_or_else(|| search.run_seeds(), |plan| search.replay(plan)))
}

fn jobs() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn with_page() -> ViewOptions {
    ViewOptions {
        requests: true,
        timeline: true,
        ..ViewOptions::default()
    }
}

/// What two failures share if they are the same bug: the place of a panic, or the first letters of an error.
fn signature(violation: &Violation) -> (&'static str, String) {
    let what = violation
        .message
        .split_once(": ")
        .map_or("", |(_, what)| what);
    match violation.id {
        "panic" => (
            violation.id,
            what.split(": ").next().unwrap_or_default().to_owned(),
        ),
        id => (
            id,
            what.chars()
                .filter(|c| c.is_alphabetic())
                .take(32)
                .collect(),
        ),
    }
}

impl SeedSearch<'_> {
    fn run_seeds(&self) -> Option<FailedRun> {
        let seeds = self
            .environment
            .seeds
            .clone()
            .unwrap_or_else(|| self.simulation.seeds.clone());
        let run = |seed| {
            let options = ViewOptions {
                requests: true,
                ..ViewOptions::default()
            };
            self.judge(self.simulation.generate(seed), options, seed == seeds.start)
                .err()
        };
        let mut found = None;
        parallel::each(seeds.clone(), jobs(), run, |seed, failure| {
            found = failure.map(|failure| (seed, failure));
            found.is_none()
        });
        let Some((seed, failure)) = found else {
            println!("seeds {seeds:?} passed");
            return None;
        };
        let small = if let SeedFailure::Violated(report) = &failure {
            self.shrink(report)
        } else {
            None
        };
        Some(self.report(self.simulation.generate(seed), failure, small))
    }

    /// Runs one plan and prints its events. It is not shrunk, and gets a page even if it passes.
    fn replay(&self, plan: Plan) -> Option<FailedRun> {
        let logs = Capture(
            self.environment
                .log
                .iter()
                .map(|level| (None, *level))
                .collect(),
        );
        let options = ViewOptions {
            text: Some(Box::new(Printer::new(self.simulation.names()))),
            logs,
            ..with_page()
        };
        match self.judge(plan.clone(), options, true) {
            Ok(report) => {
                let path = self.path(plan.seed, "html", false);
                let page = failure::write_page(&report, &self.simulation.names(), &path)
                    .map(|()| path.display().to_string());
                println!(
                    "seed {} passed\npage: {}",
                    plan.seed,
                    page.unwrap_or_else(|why| why)
                );
                None
            }
            Err(failure) => Some(self.report(plan, failure, None)),
        }
    }

    /// Runs a plan. If it fails or `is_repeated`, it must run the same a second time, which also records its page.
    fn judge(
        &self,
        plan: Plan,
        options: ViewOptions,
        is_repeated: bool,
    ) -> Result<Report, SeedFailure> {
        let first =
            watched(self.simulation, plan.clone(), options).map_err(SeedFailure::Unsound)?;
        if first.has_passed() && !is_repeated {
            return Ok(first);
        }
        let second = watched(self.simulation, plan, with_page()).map_err(SeedFailure::Unsound)?;
        if first.footprint.hash != second.footprint.hash || first.violations != second.violations {
            return Err(SeedFailure::Unsound(failure::divergence(
                &first,
                &second,
                &self.simulation.names(),
            )));
        }
        if second.has_passed() {
            Ok(second)
        } else {
            Err(SeedFailure::Violated(Box::new(second)))
        }
    }

    /// The run of a smaller plan that fails in the same way, if one is found.
    #[expect(clippy::disallowed_methods, reason = "outside of any run")]
    fn shrink(&self, report: &Report) -> Option<Report> {
        let (violation, began, simulation) = (
            report.main_violation()?,
            std::time::Instant::now(),
            self.simulation,
        );
        let at = Duration::from_nanos(violation.at);
        let failing = |run: &Report| {
            let same = run
                .main_violation()
                .filter(|other| signature(other) == signature(violation))?;
            Some(Failing {
                at: Duration::from_nanos(same.at),
                plan: run.plan.clone(),
            })
        };
        let fails = |plan| {
            failing(
                &watched(
                    simulation,
                    plan,
                    ViewOptions {
                        until: Some(at + SHRINK_SLACK),
                        ..ViewOptions::default()
                    },
                )
                .ok()?,
            )
        };
        let should_continue = |_: &Plan| began.elapsed() < simulation.shrink_timeout;
        let shrinker = Shrinker {
            best: failing(report)?,
            fails: &fails,
            should_continue: &should_continue,
            jobs: jobs(),
            idle_rounds: 0,
        };
        let small = Some(shrinker.shrink_faults().plan).filter(|small| *small != report.plan)?;
        watched(simulation, small, with_page())
            .ok()
            .filter(|run| failing(run).is_some())
    }

    fn path(&self, seed: u64, extension: &str, is_shrunk: bool) -> PathBuf {
        let suffix = match (&self.file, is_shrunk) {
            (Some(_), _) => "-plan",
            (None, true) => "-shrunk",
            (None, false) => "",
        };
        self.environment.directory.join(format!(
            "{}-{seed}{suffix}.{extension}",
            self.environment.file_stem()
        ))
    }

    /// Writes the files of a failure, and says where they are.
    fn report(&self, plan: Plan, failure: SeedFailure, small: Option<Report>) -> FailedRun {
        let (seed, names) = (plan.seed, self.simulation.names());
        let (message, headline, run) = match &failure {
            SeedFailure::Violated(run) => (
                run.violations[0].message.clone(),
                format!("seed {seed} {}", failure::verdict(run)),
                Some(small.as_ref().unwrap_or(run)),
            ),
            SeedFailure::Unsound(message) => (
                message.clone(),
                format!("seed {seed} failed: {message}"),
                None,
            ),
        };
        let mut lines = vec![headline];
        if let Some(small) = &small {
            let (before, after) = (
                plan.scheduled_faults.len(),
                small.plan.scheduled_faults.len(),
            );
            lines.push(format!(
                "\nShrunk to {after} of {before} faults, it {}",
                failure::verdict(small)
            ));
        }
        lines.extend(
            run.map(|run| failure::causes(run, &names))
                .filter(|causes| !causes.is_empty()),
        );
        let notes = lines.join("\n");
        lines.push(String::new());

        let mut written = |path: PathBuf, result: Result<(), String>| {
            result.map(|()| path).map_err(|why| lines.push(why)).ok()
        };
        let plan_file = self.file.clone().or_else(|| {
            let legend = names.iter().map(|(host, name)| format!("{host} is {name}"));
            let notes = notes
                .lines()
                .map(str::to_owned)
                .chain([String::new()])
                .chain(legend)
                .collect();
            let path = self.path(seed, "plan", small.is_some());
            written(
                path.clone(),
                Plan {
                    notes,
                    ..run.map_or(&plan, |run| &run.plan).clone()
                }
                .save(&path),
            )
        });
        let path = self.path(seed, "html", small.is_some());
        let page =
            run.and_then(|run| written(path.clone(), failure::write_page(run, &names, &path)));
        lines.extend(self.file.is_none().then(|| {
            format!(
                "replay the seed: {}",
                self.environment.command(SEED, &seed.to_string())
            )
        }));
        lines.extend(plan_file.iter().map(|file| {
            format!(
                "replay the plan: {}",
                self.environment.command(PLAN, &file.to_string_lossy())
            )
        }));
        lines.extend(page.iter().map(|page| format!("page: {}", page.display())));
        FailedRun {
            seed,
            message,
            plan: plan_file,
            page,
            report: lines.join("\n"),
        }
    }
}
