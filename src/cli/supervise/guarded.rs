//! The holder's handle to a guarded command.

use super::guard::NAME;
use super::guard_channel::{GuardChannel, GuardOrder, GuardReport, hand_over};
use super::{ChildExit, GRACE, children, now, parent_death};
use crate::lock::LockHandoff;
use crate::raw_args;
use muster_model::Instant;
use muster_runtime::tokio::sys::system;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command};
use std::time::Duration;

/// A command and its guard. On drop, the guard terminates the command.
pub(crate) struct GuardedCommand {
    guard: Child,
    line: GuardChannel,
    grace: Duration,
    /// When a normally fatal signal was last forwarded.
    passed: Option<Instant>,
}

/// An event of the command, as the holder sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CommandEvent {
    /// It could not be started.
    Failed(String),
    /// It has exited. Its descendants may still be running.
    Ended(ChildExit),
    /// The guard has exited: normally after [`CommandEvent::Ended`], otherwise because it was killed.
    Gone,
}

impl GuardedCommand {
    /// Starts a guard for `command`, without running the command yet. Without `stdin`, the command is forked ahead of
    /// time so that it starts instantly. `grace` is its time between SIGTERM and SIGKILL.
    ///
    /// # Errors
    /// The program does not exist, or a process cannot be spawned.
    pub(crate) fn start(
        command: &[String],
        stdin: Option<OwnedFd>,
        grace: Duration,
    ) -> io::Result<GuardedCommand> {
        parent_death::check(command)?;
        system().adopt_orphans()?;
        let (ours, theirs) = UnixStream::pair()?;
        let is_poised = stdin.is_none();
        let stdin = stdin.map_or_else(|| File::open("/dev/null").map(OwnedFd::from), Ok)?;
        hand_over(&ours, stdin.as_fd())?;
        let mut own = Command::new(system().own_executable()?);
        own.arg(NAME)
            .arg(format!("-grace-millis={}", grace.as_millis()))
            .stdin(OwnedFd::from(theirs))
            .process_group(0);
        let mut guarded = GuardedCommand {
            guard: own.spawn()?,
            line: GuardChannel::over(ours)?,
            grace,
            passed: None,
        };
        guarded.line.send(&GuardOrder::Prepare {
            command: raw_args::program_words(command),
            is_poised,
        })?;
        Ok(guarded)
    }

    /// Starts the command with these additional environment variables. Fails if the guard is gone.
    pub(crate) fn run(&mut self, variables: &[(&str, String)]) -> io::Result<()> {
        let variables = variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.clone()))
            .collect();
        self.line.send(&GuardOrder::Run { variables })
    }

    /// Extends the lease to `lapse`. Fails if the guard is gone.
    pub(crate) fn extend(&mut self, lapse: Instant) -> io::Result<()> {
        self.line.send(&GuardOrder::until(lapse))
    }

    /// Sets the lock that the guard releases if we are killed, once the command's processes are gone.
    pub(crate) fn entrust(&mut self, lock: Option<LockHandoff>) {
        self.order(&GuardOrder::Entrust { lock });
    }

    /// Passes a signal on to the command's process group.
    pub(crate) fn pass(&mut self, signal: Signal) {
        if [Signal::HUP, Signal::QUIT].contains(&signal) {
            self.passed = Some(now());
        }
        self.order(&GuardOrder::Pass {
            signal: signal.as_raw(),
        });
    }

    /// Whether a command that just exited did so on its own. One that handles a signal may exit with any code.
    pub(crate) fn is_clean_exit(&self, end: ChildExit) -> bool {
        end.is_voluntary() && self.passed.is_none_or(|at| now().since(at) > GRACE)
    }

    /// Sends a termination signal to the command and its descendants.
    pub(crate) fn end(&mut self, signal: Signal) {
        self.order(&GuardOrder::End {
            signal: signal.as_raw(),
        });
    }

    /// Terminates the descendants of an exited command; [`CommandEvent::Gone`] signals completion.
    pub(crate) fn finish(&mut self) {
        self.order(&GuardOrder::Finish);
    }

    /// Sends a message, resuming the guard if it was stopped. A dead guard is reported as an event.
    fn order(&mut self, word: &GuardOrder) {
        let _ = self.line.send(word);
        if let Some(guard) = i32::try_from(self.guard.id()).ok().and_then(Pid::from_raw) {
            let _ = kill_process(guard, Signal::CONT);
        }
    }

    /// The next event. Cancel-safe.
    pub(crate) async fn next(&mut self) -> CommandEvent {
        match self.line.next().await {
            Some(GuardReport::Failed { why }) => CommandEvent::Failed(why),
            Some(GuardReport::Ended { end }) => CommandEvent::Ended(end),
            None => CommandEvent::Gone,
        }
    }

    /// Kills only the guard, leaving the command's descendants running.
    pub(crate) fn dismiss(mut self) {
        // It may have gone already.
        let _ = self.guard.kill();
        let _ = self.guard.wait();
    }

    /// Terminates the remaining processes after the guard was killed, which made them our children.
    pub(crate) async fn end_without_guard(&self) -> io::Result<()> {
        children::end_all(self.grace).await
    }
}

/// Our standard input, for a command. A background process group is stopped when it reads a terminal, so we read on its
/// behalf.
pub(crate) fn our_stdin() -> io::Result<OwnedFd> {
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        return stdin.as_fd().try_clone_to_owned();
    }
    let (reader, mut writer) = io::pipe()?;
    // The thread ends when the terminal closes, the command exits, or we do.
    std::thread::Builder::new()
        .spawn(move || io::copy(&mut io::stdin().lock(), &mut writer).map(drop))?;
    Ok(reader.into())
}

/// Blocks until the command exits. It stays in our process group, so that Ctrl-C reaches it.
fn run_unguarded(
    command: &[String],
    variables: &[(&str, String)],
    stdin: OwnedFd,
) -> io::Result<ChildExit> {
    parent_death::check(command)?;
    let status = raw_args::program(command)
        .envs(variables.iter().cloned())
        .stdin(stdin)
        .status()?;

    Ok(match status.signal() {
        Some(signal) => ChildExit::Signal(signal),
        None => ChildExit::Code(status.code().unwrap_or(1)),
    })
}

/// Runs a command to completion with `input` on its standard input. On Linux it is terminated if we are.
pub(crate) async fn run_to_end(
    command: &[String],
    variables: &[(&str, String)],
    input: &[u8],
    grace: Duration,
) -> io::Result<ChildExit> {
    let (reader, mut writer) = io::pipe()?;
    let input = input.to_vec();
    // The program need not read all of its input.
    std::thread::Builder::new().spawn(move || io::Write::write_all(&mut writer, &input))?;

    if !system().is_linux() {
        return run_unguarded(command, variables, reader.into());
    }

    let mut guarded = GuardedCommand::start(command, Some(reader.into()), grace)?;
    guarded.run(variables)?;
    let mut ended = None;
    loop {
        match (guarded.next().await, ended) {
            (CommandEvent::Failed(why), _) => return Err(io::Error::other(why)),
            (CommandEvent::Ended(end), _) if end.is_voluntary() => {
                guarded.dismiss();
                return Ok(end);
            }
            (CommandEvent::Ended(end), _) => {
                ended = Some(end);
                guarded.finish();
            }
            (CommandEvent::Gone, Some(end)) => return Ok(end),
            (CommandEvent::Gone, None) => {
                guarded.end_without_guard().await?;
                return Err(io::Error::other("its guard was killed"));
            }
        }
    }
}
