//! A command behind its guard, as its holder sees it.

use super::guard::NAME;
use super::guard_channel::{GuardChannel, GuardOrder, GuardReport, hand_over};
use super::{ChildExit, GRACE, children, now, parent_death};
use crate::cli::lock::EntrustedLock;
use crate::model::Instant;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::Duration;

/// A command and its guard. Dropping it is the holder's end: the guard ends the command.
pub(in crate::cli) struct GuardedCommand {
    guard: Child,
    line: GuardChannel,
    grace: Duration,
    /// When a signal by which most programs end was last passed on.
    passed: Option<Instant>,
}

/// What a holder hears of its command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cli) enum CommandEvent {
    /// It could not be started.
    Failed(String),
    /// It has ended. What it started may still run.
    Ended(ChildExit),
    /// The guard has ended: after [`CommandEvent::Ended`] because nothing is left, otherwise somebody killed it.
    Gone,
}

impl GuardedCommand {
    /// Starts a guard with the `command`, which does not run yet. It will read `stdin`; without one, it stands ready
    /// and will run at once. When it is to end it gets `grace` between SIGTERM and SIGKILL.
    ///
    /// # Errors
    /// There is no such program, or a process cannot be started.
    pub(in crate::cli) fn start(command: &[String], stdin: Option<OwnedFd>, grace: Duration) -> io::Result<GuardedCommand> {
        parent_death::check(command)?;
        children::adopt_orphans()?;
        let (ours, theirs) = UnixStream::pair()?;
        let is_poised = stdin.is_none();
        let stdin = stdin.map_or_else(|| File::open("/dev/null").map(OwnedFd::from), Ok)?;
        hand_over(&ours, stdin.as_fd())?;
        let mut own = Command::new(parent_death::OWN);
        own.arg(NAME).arg(format!("-grace-millis={}", grace.as_millis())).stdin(OwnedFd::from(theirs)).process_group(0);
        let mut guarded = GuardedCommand { guard: own.spawn()?, line: GuardChannel::over(ours)?, grace, passed: None };
        guarded.line.tell(&GuardOrder::Prepare { command: command.to_vec(), is_poised })?;
        Ok(guarded)
    }

    /// Has the command run, with these variables beside our own. An error is a guard that has gone.
    pub(in crate::cli) fn run(&mut self, variables: &[(&str, String)]) -> io::Result<()> {
        let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        self.line.tell(&GuardOrder::Run { variables })
    }

    /// Says that our word counts until `lapse`. An error is a guard that has gone.
    pub(in crate::cli) fn extend(&mut self, lapse: Instant) -> io::Result<()> {
        self.line.tell(&GuardOrder::until(lapse))
    }

    /// Names the lock that the guard releases should we be killed, once nothing of the command is left.
    pub(in crate::cli) fn entrust(&mut self, lock: Option<EntrustedLock>) {
        self.order(&GuardOrder::Entrust { lock });
    }

    /// Passes a signal on to the command's process group.
    pub(in crate::cli) fn pass(&mut self, signal: Signal) {
        if [Signal::HUP, Signal::QUIT].contains(&signal) {
            self.passed = Some(now());
        }
        self.order(&GuardOrder::Pass { signal: signal.as_raw() });
    }

    /// Whether a command that has ended just now did so in peace. One that handles a signal may exit with any code.
    pub(in crate::cli) fn is_peaceful(&self, end: ChildExit) -> bool {
        end.is_voluntary() && self.passed.is_none_or(|at| now().since(at) > GRACE)
    }

    /// Sends the command, and all that it started, a signal to end by.
    pub(in crate::cli) fn end(&mut self, signal: Signal) {
        self.order(&GuardOrder::End { signal: signal.as_raw() });
    }

    /// Ends what a command that has ended left behind; [`CommandEvent::Gone`] says that it is done.
    pub(in crate::cli) fn finish(&mut self) {
        self.order(&GuardOrder::Finish);
    }

    /// A guard that has gone is heard of; one that was stopped is to go on.
    fn order(&mut self, word: &GuardOrder) {
        let _ = self.line.tell(word);
        if let Some(guard) = i32::try_from(self.guard.id()).ok().and_then(Pid::from_raw) {
            let _ = kill_process(guard, Signal::CONT);
        }
    }

    /// What there is to hear next. Dropping the future loses nothing.
    pub(in crate::cli) async fn next(&mut self) -> CommandEvent {
        match self.line.next().await {
            Some(GuardReport::Failed { why }) => CommandEvent::Failed(why),
            Some(GuardReport::Ended { end }) => CommandEvent::Ended(end),
            None => CommandEvent::Gone,
        }
    }

    /// Ends the guard alone: what the command left behind goes on.
    pub(in crate::cli) fn dismiss(mut self) {
        // It may have gone already.
        let _ = self.guard.kill();
        let _ = self.guard.wait();
    }

    /// Ends all that is left when the guard was killed: then it is below us.
    pub(in crate::cli) async fn end_without_guard(&self) -> io::Result<()> {
        children::end_all(self.grace).await
    }
}

/// Our standard input, for a command. A process group in the background is stopped when it reads from a terminal, so
/// that we read for it.
pub(in crate::cli) fn our_stdin() -> io::Result<OwnedFd> {
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        return stdin.as_fd().try_clone_to_owned();
    }
    let (reader, mut writer) = io::pipe()?;
    // Ends with the terminal, with the command or with us.
    std::thread::Builder::new().spawn(move || io::copy(&mut io::stdin().lock(), &mut writer).map(drop))?;
    Ok(reader.into())
}

/// Runs a command to its end with `input` on its standard input. Should we be ended, it is, too.
pub(in crate::cli) async fn run_to_end(
    command: &[String],
    variables: &[(&str, String)],
    input: &[u8],
    grace: Duration,
) -> io::Result<ChildExit> {
    let (reader, mut writer) = io::pipe()?;
    let mut guarded = GuardedCommand::start(command, Some(reader.into()), grace)?;
    guarded.run(variables)?;
    let input = input.to_vec();
    // A program that does not read to the end has its reasons.
    std::thread::Builder::new().spawn(move || io::Write::write_all(&mut writer, &input))?;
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
