//! The agent on tokio, which `muster-sim agent` and `check live --start` run.
//!
//! No simulation runs this code, and it is about half of what `muster` compiles to. With the feature `simulation`,
//! `muster::cli::run` is compiled in the crate that calls it. That is this crate, which the profile `sim` leaves
//! unoptimised.

use std::process::ExitCode;

/// Runs Muster's command line.
#[inline(never)]
pub fn run(args: &[String]) -> ExitCode {
    muster::cli::run(args)
}
