//! `cargo sim-dev`: the simulator, built with the libraries of the tests.

#[path = "main.rs"]
mod program;

fn main() -> std::process::ExitCode {
    program::main()
}
