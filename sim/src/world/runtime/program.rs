//! Programs a scenario has put on a host, in place of real child processes.

use super::KernelWait;
use crate::world;
use muster::runtime::{OutputTail, ProgramEnd, ProgramOutcome, ProgramSpec};
use std::io;
use std::time::Duration;

/// What a program does whenever it is run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FakeProgram {
    /// How long it takes.
    pub takes: Duration,
    /// Its exit code.
    pub exit: i32,
    /// What it writes before it ends.
    pub output: Vec<u8>,
}

/// Runs what the running task's host has under exactly these arguments; `NotFound` if it has nothing.
pub async fn run(command: ProgramSpec) -> io::Result<ProgramOutcome> {
    let host_id = world::me();
    let found = world::with(|w| w.host(host_id).programs.get(&command.args).cloned());
    let FakeProgram { takes, exit, output } = found.ok_or(io::ErrorKind::NotFound)?;
    let mut tail = OutputTail::new(command.output_limit);
    tail.write(&output);
    if takes > command.timeout {
        KernelWait::after(command.timeout).await;
        return Ok(ProgramOutcome { ended: ProgramEnd::TimedOut, output: tail });
    }
    KernelWait::after(takes).await;
    Ok(ProgramOutcome { ended: ProgramEnd::Exited(exit), output: tail })
}
