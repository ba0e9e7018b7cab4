//! `cargo sim`: see [`sim::cli`].

use std::process::ExitCode;

/// A run makes millions of small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs the command line.
pub fn main() -> ExitCode {
    sim::cli::main(std::env::args().skip(1).collect(), sim_agent::run)
}
