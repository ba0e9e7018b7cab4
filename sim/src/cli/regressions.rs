//! `cargo sim regressions`.

use super::choice::{JobsFlag, JsonFlag, OutFlag};
use super::run::keep_if_failed;
use super::{Exit, Failure, terminal};
use crate::tools::parallel;
use crate::tools::regressions::{DIRECTORY, RegressionResult, check, load};
use clap::Args;
use std::path::PathBuf;

#[derive(Args)]
pub(super) struct RegressionsFlags {
    /// Directory of the plans. Default: sim/regressions.
    #[arg(long, value_name = "DIR", default_value = DIRECTORY, hide_default_value = true)]
    from: PathBuf,
    #[command(flatten)]
    jobs: JobsFlag,
    #[command(flatten)]
    format: JsonFlag,
    #[command(flatten)]
    out: OutFlag,
}

/// Runs every regression plan, with and without its planted fault.
pub(super) fn run(flags: &RegressionsFlags) -> Result<Exit, Failure> {
    let plans = load(&flags.from).map_err(Failure::File)?;
    let jobs = flags.jobs.count();
    let json = flags.format.is_json;
    let (mut simulated, mut wrong, mut blunt) = (0, 0, 0);
    terminal::catch_interrupt();
    let report = |number: u64,
                  RegressionResult {
                      mut repaired,
                      still_fails,
                  }| {
        if !terminal::should_continue() {
            return false;
        }
        let (file, plan) = (
            plans[number as usize].0.display(),
            &plans[number as usize].1,
        );
        keep_if_failed(&mut repaired, &flags.out.directory);
        (simulated, wrong, blunt) = (
            simulated + 1,
            wrong + u64::from(!repaired.has_passed()),
            blunt + u64::from(still_fails == Some(false)),
        );
        if json {
            let mut object = repaired.json();
            (object["regression"], object["fails_without_repair"]) =
                (file.to_string().into(), still_fails.into());
            terminal::print(object);
        } else if !repaired.has_passed() {
            terminal::print(format!(
                "{file}: {}\n{}",
                repaired.line(),
                repaired.explanation()
            ));
        } else if let (Some(false), Some(planted)) = (still_fails, plan.planted) {
            terminal::print(format!(
                "{file}: NO LONGER FAILS without its fix; find another run: cargo sim run --plant {planted}"
            ));
        } else if repaired.plan.seed != plan.seed {
            terminal::print(format!(
                "{file}: its timing has changed; with `seed {}` it fails on the first attempt",
                repaired.plan.seed
            ));
        }
        terminal::progress(&[format!("{simulated} of {} plans", plans.len())]);
        true
    };
    parallel::each(
        0..plans.len() as u64,
        jobs,
        |number| check(&plans[number as usize].1, terminal::should_continue),
        report,
    );
    terminal::progress(&[]);
    if !json {
        terminal::print(format!(
            "{simulated} regression seeds, {wrong} failed, {blunt} that no longer fail without their fix"
        ));
    }
    Ok(Exit::of(wrong + blunt == 0))
}
