//! The guard: the process between a holder (`muster lock`, `run`, `watch`) and its command. It starts the command and
//! ends it, with all that it started, when the holder cannot.
//!
//! A holder that is frozen (`kill -STOP`, a debugger) or killed (`kill -9`) leaves its command running, and a session
//! then passes the lock to another. The guard knows until when the holder's word counts. It ends the command when that
//! time is over, or when the holder has gone. Like the holder it never asks whether the lock is in fact another's: it
//! goes by the clock. A holder whose guard is killed becomes the parent of all that is left, and ends it. Should both
//! be killed together, the command is at least sent SIGTERM ([`parent_death`](super::parent_death)).
//!
//! The guard of a killed `muster lock` also releases the lock, but only when it has no descendant left.
//!
//! When all of them are frozen together and wake together, the command may run for as long as the guard takes to get a
//! processor. That is what fencing tokens are for.

use super::children::{self, RemainingChildren};
use super::guard_channel::{GuardChannel, GuardOrder, GuardReport, take_over};
use super::parent_death::{self, ReadyCommand};
use super::{BoottimeTimer, now, say};
use crate::cli::args::{FlagSpec, value};
use crate::cli::call::Invocation;
use crate::cli::lock::EntrustedLock;
use crate::cli::report::{CommandResult, Report};
use crate::model::Instant;
use crate::runtime::Runtime;
use crate::runtime::tokio::Tokio;
use rustix::process::{Pid, Signal, kill_process_group};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// The name under which `muster` starts itself as a guard.
pub(in crate::cli) const NAME: &str = "guard";

pub(in crate::cli) const FLAGS: &[FlagSpec] = &[value("grace-millis", "n", "Grace period between SIGTERM and SIGKILL.")];

/// The guard's own life: `guard`, its holder at the other end of the standard input.
pub(in crate::cli) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let grace = call.args.number("grace-millis")?.ok_or("guard is for `muster lock`, `muster run` and `muster watch` to start")?;
    let abandoned = Tokio::block_on(guard(Duration::from_millis(grace))).map_err(|e| format!("the guard of a command failed: {e}"))?;
    if let Some(lock) = abandoned {
        lock.release(call.surroundings)?;
    }
    Ok(Report::default())
}

/// Returns when nothing of the command is left: the lock of a holder that has gone.
async fn guard(grace: Duration) -> io::Result<Option<EntrustedLock>> {
    children::adopt_orphans()?;
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let stdin = take_over(&socket)?;
    let mut line = GuardChannel::over(socket)?;
    let (mut children, alarm) = (signal(SignalKind::child())?, BoottimeTimer::new()?);
    let mut charge = CommandInCare { stdin: Some(stdin), ..CommandInCare::default() };
    let mut abandoned = None;
    let why = loop {
        let lapse = charge.lapse;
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
                Some(word) => charge.obey(word, &mut line)?,
                None => {
                    abandoned = charge.lock.take();
                    break Some("its holder has gone");
                }
            },
            _ = children.recv() => if charge.reap(&mut line)? == RemainingChildren::Nothing {
                return Ok(None);
            },
            rang = over => {
                rang?;
                break Some("its holder has not renewed the session in time");
            }
        }
    };
    if charge.command.is_none() {
        return Ok(abandoned);
    }
    if let Some(why) = why {
        say(format_args!("muster: the command is ended, {why}"));
    }
    let told = charge.told.unwrap_or_else(|| charge.end(Signal::TERM));
    children::ended(told + grace, &alarm).await?;
    Ok(abandoned)
}

/// The command that is guarded.
#[derive(Default)]
struct CommandInCare {
    words: Vec<String>,
    stdin: Option<OwnedFd>,
    poised: Option<ReadyCommand>,
    /// Set once it runs.
    command: Option<Child>,
    has_ended: bool,
    lock: Option<EntrustedLock>,
    /// When the holder's word is worth nothing any more.
    lapse: Option<Instant>,
    /// When it was first told to end.
    told: Option<Instant>,
}

impl CommandInCare {
    /// The process group of the command while that runs: then its number is no other's.
    fn group(&self) -> Option<Pid> {
        let id = self.command.as_ref().filter(|_| !self.has_ended)?.id();
        i32::try_from(id).ok().and_then(Pid::from_raw)
    }

    fn obey(&mut self, word: GuardOrder, line: &mut GuardChannel) -> io::Result<()> {
        match word {
            GuardOrder::Prepare { command, is_poised } => {
                // What cannot be prepared fails when it is to run.
                self.poised = if is_poised { ReadyCommand::start(&command).ok() } else { None };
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
                    Err(error) => line.tell(&GuardReport::Failed { why: error.to_string() })?,
                }
            }
            GuardOrder::Entrust { lock } => self.lock = lock,
            GuardOrder::Until { nanos } => self.lapse = Some(Instant::from_nanos(nanos)),
            GuardOrder::Pass { signal } => {
                if let (Some(group), Some(signal)) = (self.group(), GuardOrder::signal(signal)) {
                    // It can only be gone already.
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

    /// Sends the command and all that it started a signal to end by: when that was first done.
    fn end(&mut self, signal: Signal) -> Instant {
        children::signal_all(self.group(), signal);
        if signal != Signal::KILL {
            // What was stopped takes the signal first and goes on only to obey it.
            children::signal_all(self.group(), Signal::CONT);
        }
        *self.told.get_or_insert_with(now)
    }

    /// Reaps whoever has ended, and tells of the command.
    fn reap(&mut self, line: &mut GuardChannel) -> io::Result<RemainingChildren> {
        loop {
            match children::reap()? {
                RemainingChildren::Ended(child) if self.group() == Some(child.id) => {
                    self.has_ended = true;
                    // A holder that has gone is noticed next.
                    let _ = line.tell(&GuardReport::Ended { end: child.end });
                }
                RemainingChildren::Ended(_) => {}
                left @ (RemainingChildren::Running | RemainingChildren::Nothing) => return Ok(left),
            }
        }
    }
}
