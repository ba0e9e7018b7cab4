//! A minimal init for containers: starts the real process, forwards signals and reaps orphans.
//!
//! The agent cannot do this itself: reaping all children would steal the exit codes of script checks.

use crate::program::ProgramName;
use crate::supervise::{ChildExit, Notices, RemainingChildren, SignalNotice, reap};
use muster_runtime::tokio::sys::system;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use rustix::termios::tcsetpgrp;
use std::io::{self, IsTerminal};
use std::os::unix::process::CommandExt;
use std::process::Command;
use tokio::signal::unix::{SignalKind, signal};

/// This program under a name, with these arguments.
pub(super) fn own(name: ProgramName, args: &[String]) -> Result<Command, String> {
    let program = system()
        .own_executable()
        .map_err(|error| format!("cannot find this program's file: {error}"))?;

    let mut command = Command::new(program);
    command
        .arg0(name.to_string())
        .args(crate::raw_args::program_words(args));
    Ok(command)
}

/// Runs a command until it exits.
///
/// # Errors
/// It cannot be started.
pub(super) async fn run(mut command: Command) -> io::Result<ChildExit> {
    let mut notices = Notices::take()?;
    let mut ended = signal(SignalKind::child())?;
    // `sh -c` does not pass signals on, so another program gets them with its whole group.
    let send = if command.get_program() == system().own_executable()? {
        kill_process
    } else {
        kill_process_group
    };
    // The child has not been reaped yet, so its PID is still valid.
    let pass = |child, signal| send(child, signal).unwrap_or_default();
    // Use a separate process group. Otherwise ^C reaches both of us, and the forwarded second signal would force an
    // immediate exit.
    let child = command.process_group(0).spawn()?;
    let child = i32::try_from(child.id())
        .ok()
        .and_then(Pid::from_raw)
        .ok_or_else(|| io::Error::other("a process without a number"))?;
    if io::stdin().is_terminal() && tcsetpgrp(io::stdin(), child).is_ok() {
        // It may have been stopped for reading the terminal before it became the foreground group.
        pass(child, Signal::CONT);
    }
    loop {
        while let RemainingChildren::Ended(reaped) = reap()? {
            if reaped.id == child {
                return Ok(reaped.end);
            }
        }
        tokio::select! {
            biased;
            _ = ended.recv() => {}
            notice = notices.next() => pass(child, match notice {
                SignalNotice::End(signal) | SignalNotice::Forward(signal) => signal,
                SignalNotice::Pause => Signal::TSTP,
            }),
        }
    }
}
