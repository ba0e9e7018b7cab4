//! Muster: service discovery, health checking, configuration and coordination in one binary.
//!
//! This crate is the program. It and the `muster-*` crates that it is made of are internal, and may change in any
//! release. `muster-checker` and `sim` are the libraries for users.

use std::process::ExitCode;

/// Runs the command that `args` name. `args` excludes the program name.
// The agent is generic, so this call compiles it for tokio. Inlining would do that again in each caller.
#[inline(never)]
pub fn run(args: &[String]) -> ExitCode {
    muster_cli::run(args)
}
