//! The guard: a process between a holder (`muster lock`, `run`, `watch`) and its command. It starts the command, and
//! terminates it and its descendants when the holder cannot.
//!
//! A holder that is paused (`kill -STOP`, a debugger) or killed (`kill -9`) leaves its command running while the lock
//! passes to someone else. So the guard tracks the holder's lease, and terminates the command when the lease expires or
//! the holder exits. Like the holder, it goes by the clock and never asks who has the lock. If the guard is killed, the
//! holder adopts and terminates the remaining processes. If both are killed, the command still gets SIGTERM
//! ([`parent_death`](super::parent_death)).
//!
//! The guard of a killed `muster lock` also releases the lock, once it has no descendants left.
//!
//! If all of them are paused and resumed together, the command can run until the guard is scheduled. Fencing tokens
//! cover that case.

use super::children::{self, RemainingChildren};
use super::guard_channel::{GuardChannel, GuardOrder, GuardReport, take_over};
use super::parent_death::{self, ReadyCommand};
use super::{BoottimeTimer, now, say};
use crate::args::{FlagSpec, value};
use crate::call::Invocation;
use crate::lock::LockHandoff;
use crate::report::{CommandResult, Report};
use muster_model::Instant;
use muster_runtime::Runtime;
use muster_runtime::tokio::Tokio;
use muster_runtime::tokio::sys::system;
use rustix::process::{Pid, Signal, kill_process_group};
use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// The name under which `muster` starts itself as a guard.
pub(crate) const NAME: &str = "guard";

pub(crate) const FLAGS: &[FlagSpec] = &[value(
    "grace-millis",
    "n",
    "Grace period between SIGTERM and SIGKILL.",
)];

/// The entry point of `guard`. Standard input is a socket to the holder.
pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let grace = call
        .args
        .number("grace-millis")?
        .ok_or("guard is for `muster lock`, `muster run` and `muster watch` to start")?;
    let abandoned = Tokio::block_on(guard(Duration::from_millis(grace)))
        .map_err(|e| format!("the guard of a command failed: {e}"))?;
    if let Some(lock) = abandoned {
        lock.release(call.env)?;
    }
    Ok(Report::default())
}

/// Returns once all of the command's processes have exited, with the lock to release if the holder is gone.
async fn guard(grace: Duration) -> io::Result<Option<LockHandoff>> {
    system().adopt_orphans()?;
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let stdin = take_over(&socket)?;
    let mut line = GuardChannel::over(socket)?;
    let (mut children, alarm) = (signal(SignalKind::child())?, BoottimeTimer::new()?);
    let mut supervised = SupervisedCommand {
        stdin: Some(stdin),
        ..SupervisedCommand::default()
    };
    let mut abandoned = None;
    let why = loop {
        let lapse = supervised.lapse;
        let over = async {
            match lapse {
                Some(lapse) => alarm.at(lapse).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            word = line.next() => match word {
                Some(GuardOrder::Finish) => break None,
                Some(word) => supervised.obey(word, &mut line)?,
                None => {
                    abandoned = supervised.lock.take();
                    break Some("its holder has exited");
                }
            },
            _ = children.recv() => if supervised.reap(&mut line)? == RemainingChildren::Nothing {
                return Ok(None);
            },
            rang = over => {
                rang?;
                break Some("its holder has not renewed the session in time");
            }
        }
    };
    if supervised.command.is_none() {
        return Ok(abandoned);
    }
    if let Some(why) = why {
        say(format_args!("muster: the command is ended, {why}"));
    }
    let signaled_at = supervised
        .signaled_at
        .unwrap_or_else(|| supervised.end(Signal::TERM));
    children::ended(signaled_at + grace, &alarm).await?;
    Ok(abandoned)
}

#[derive(Default)]
struct SupervisedCommand {
    words: Vec<OsString>,
    stdin: Option<OwnedFd>,
    poised: Option<ReadyCommand>,
    /// Set once it runs.
    command: Option<Child>,
    has_ended: bool,
    lock: Option<LockHandoff>,
    /// When the holder's lease expires.
    lapse: Option<Instant>,
    /// When the first termination signal was sent.
    signaled_at: Option<Instant>,
}

impl SupervisedCommand {
    /// The command's process group, but only while it runs: afterwards the ID may be reused.
    fn group(&self) -> Option<Pid> {
        let id = self.command.as_ref().filter(|_| !self.has_ended)?.id();
        i32::try_from(id).ok().and_then(Pid::from_raw)
    }

    fn obey(&mut self, word: GuardOrder, line: &mut GuardChannel) -> io::Result<()> {
        match word {
            GuardOrder::Prepare { command, is_poised } => {
                // If preparing fails, the error surfaces when the command is run.
                self.poised = if is_poised {
                    ReadyCommand::start(&command).ok()
                } else {
                    None
                };
                self.words = command;
            }
            GuardOrder::Run { variables } => {
                let stdin = self.stdin.take().map_or(Stdio::null(), Stdio::from);
                let started = match self.poised.take() {
                    Some(poised) => poised.go(&variables),
                    None => parent_death::start(&self.words, &variables, stdin),
                };
                match started {
                    Ok(command) => self.command = Some(command),
                    Err(error) => line.send(&GuardReport::Failed {
                        why: error.to_string(),
                    })?,
                }
            }
            GuardOrder::Entrust { lock } => self.lock = lock,
            GuardOrder::Until { nanos } => self.lapse = Some(Instant::from_nanos(nanos)),
            GuardOrder::Pass { signal } => {
                if let (Some(group), Some(signal)) = (self.group(), GuardOrder::signal(signal)) {
                    // This fails only if the group has already exited.
                    let _ = kill_process_group(group, signal);
                }
            }
            GuardOrder::End { signal } => {
                if let Some(signal) = GuardOrder::signal(signal) {
                    self.end(signal);
                }
            }
            GuardOrder::Finish => {}
        }
        Ok(())
    }

    /// Sends a termination signal to the command and its descendants. Returns when the first one was sent.
    fn end(&mut self, signal: Signal) -> Instant {
        children::signal_all(self.group(), signal);
        if signal != Signal::KILL {
            // Resume stopped processes only after signaling them, so that they handle the signal first.
            children::signal_all(self.group(), Signal::CONT);
        }
        *self.signaled_at.get_or_insert_with(now)
    }

    /// Reaps exited children, and reports the command's exit to the holder.
    fn reap(&mut self, line: &mut GuardChannel) -> io::Result<RemainingChildren> {
        loop {
            match children::reap()? {
                RemainingChildren::Ended(child) if self.group() == Some(child.id) => {
                    self.has_ended = true;
                    // If the holder is gone, the next read detects it.
                    let _ = line.send(&GuardReport::Ended { end: child.end });
                }
                RemainingChildren::Ended(_) => {}
                left @ (RemainingChildren::Running | RemainingChildren::Nothing) => {
                    return Ok(left);
                }
            }
        }
    }
}
