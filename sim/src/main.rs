//! `cargo sim`: see [`sim::cli`].

use std::process::ExitCode;

/// A run makes millions of small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(feature = "cli")]
use muster::run as muster;

/// Stands in for the real agent, which this build lacks.
#[cfg(not(feature = "cli"))]
fn muster(_: &[String]) -> ExitCode {
    eprintln!("this build has no real agent: build it with the default feature `cli`");
    sim::cli::Exit::Usage.into()
}

/// Runs the command line.
pub fn main() -> ExitCode {
    let arguments = std::env::args_os().skip(1).map(|word| word.into_string());

    match arguments.collect() {
        Ok(arguments) => sim::cli::main(arguments, muster),
        Err(word) => {
            eprintln!("the argument {word:?} must be UTF-8");
            sim::cli::Exit::Usage.into()
        }
    }
}
