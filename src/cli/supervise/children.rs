//! Tracks and terminates all descendants of a command.
//!
//! A process group is not enough, because setsid(2) leaves it and orphans lose their parent. So the supervisor is a
//! subreaper (prctl(2), `PR_SET_CHILD_SUBREAPER`) and adopts the orphans. It has no children exactly when all of the
//! command's processes are gone.

use super::{BoottimeTimer, ChildExit, now};
use muster_runtime::tokio::descendants::descendants;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, wait};
use std::io;
use std::time::Duration;

/// The poll interval while waiting for descendants to exit.
const POLL: Duration = Duration::from_millis(20);
/// The poll interval after SIGKILL. Survivors are stuck in the kernel, or were forked at that moment.
const POLL_KILLED: Duration = Duration::from_millis(100);

/// Signals all descendants. Those in the process group `command`, if it still exists, are signaled atomically.
pub(super) fn signal_all(command: Option<Pid>, signal: Signal) {
    // Signaling can fail only for a process that has already exited.
    let below = descendants(getpid());
    if let Some(group) = command {
        let _ = kill_process_group(group, signal);
    }
    for process in below
        .iter()
        .filter(|process| Some(process.group) != command)
    {
        let _ = kill_process(process.id, signal);
    }
}

/// A child that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReapedChild {
    /// Its PID, which may be reused from now on.
    pub(crate) id: Pid,
    pub(crate) end: ChildExit,
}

/// The result of trying to reap a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemainingChildren {
    /// A child exited and was reaped; there may be others.
    Ended(ReapedChild),
    /// All children are still running.
    Running,
    /// There are no children.
    Nothing,
}

/// Reaps a child that has ended.
pub(crate) fn reap() -> io::Result<RemainingChildren> {
    loop {
        return match wait(WaitOptions::NOHANG) {
            Ok(Some((id, status))) => match (status.exit_status(), status.terminating_signal()) {
                (Some(code), _) => Ok(RemainingChildren::Ended(ReapedChild {
                    id,
                    end: ChildExit::Code(code),
                })),
                (None, Some(signal)) => Ok(RemainingChildren::Ended(ReapedChild {
                    id,
                    end: ChildExit::Signal(signal),
                })),
                (None, None) => continue,
            },
            Ok(None) => Ok(RemainingChildren::Running),
            Err(Errno::CHILD) => Ok(RemainingChildren::Nothing),
            Err(Errno::INTR) => continue,
            Err(error) => Err(error.into()),
        };
    }
}

/// Waits until all descendants have exited. Those still running at `killed_at` get SIGKILL.
pub(super) async fn ended(
    killed_at: muster_model::Instant,
    alarm: &BoottimeTimer,
) -> io::Result<()> {
    loop {
        match reap()? {
            RemainingChildren::Ended(_) => {}
            RemainingChildren::Nothing => return Ok(()),
            RemainingChildren::Running if now() >= killed_at => {
                signal_all(None, Signal::KILL);
                alarm.after(POLL_KILLED).await?;
            }
            RemainingChildren::Running => alarm.after(POLL).await?,
        }
    }
}

/// Terminates all descendants: SIGTERM, `grace`, then SIGKILL. Used when the guard is gone.
pub(super) async fn end_all(grace: Duration) -> io::Result<()> {
    let alarm = BoottimeTimer::new()?;
    signal_all(None, Signal::TERM);
    signal_all(None, Signal::CONT);
    ended(now() + grace, &alarm).await
}
