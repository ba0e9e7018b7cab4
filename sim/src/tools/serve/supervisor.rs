//! A process that stands in for a copy's host: it freezes, thaws and kills the copy with all its descendants.
//!
//! It is their subreaper, so a daemon that leaves its process group is still found. It takes orders on its standard
//! input, and kills them all when that closes. So none outlives the simulator, even if that is killed.

use muster_runtime::tokio::sys::system;
use rustix::process::{
    Pid, Signal, WaitOptions, getpgid, getpid, kill_process, kill_process_group, wait,
};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::io::{self, PipeReader, Read, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The hidden command of the simulator that runs [`supervise`].
pub(crate) const SUPERVISE: &str = "supervise";
/// A shell's exit codes for a program that did not start, and for one that a signal ended, less the signal's number.
const NOT_STARTED: u8 = 127;
pub(super) const SIGNALLED: i32 = 128;
/// Longer lines of output are split.
const MAX_LINE_BYTES: usize = 4_096;
/// The size of a pipe.
const READ_BYTES: usize = 64 << 10;
/// A process of another user, or one that waits for a hung disk, does not end at SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
const KILL_POLL: Duration = Duration::from_millis(1);

/// Whether the command has been sent SIGTERM.
static IS_TERMINATING: AtomicBool = AtomicBool::new(false);

#[derive(Debug, Clone, Copy)]
pub(super) enum SupervisorOrder {
    Freeze,
    Thaw,
    Terminate,
}

/// Runs `command`, and exits with its status once all its descendants are gone.
pub(crate) fn supervise(command: &[String]) -> ExitCode {
    let child = match start(command) {
        Ok(child) => child,
        Err(error) => {
            eprintln!("cannot start {:?}: {error}", command.join(" "));
            return NOT_STARTED.into();
        }
    };

    let status = loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) if pid == child => break status,
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(_) => return ExitCode::FAILURE,
        }
    };

    if IS_TERMINATING.load(Ordering::SeqCst) {
        await_descendants(child);
    }

    // A process that was forked during a scan is found by the next one, when its parent has been reaped.
    while signal_all(Signal::KILL) > 0 && wait(WaitOptions::empty()).is_ok() {}

    let signalled = status.terminating_signal().map(|signal| SIGNALLED + signal);
    ExitCode::from(status.exit_status().or(signalled).unwrap_or(1) as u8)
}

/// A wrapper script ends at SIGTERM, while its program still shuts down. The simulator ends the grace period.
fn await_descendants(group: Pid) {
    for daemon in descendants().filter(|pid| getpgid(Some(*pid)) != Ok(group)) {
        // It may have exited.
        let _ = kill_process(daemon, Signal::TERM);
    }

    while matches!(
        wait(WaitOptions::empty()),
        Ok(_) | Err(rustix::io::Errno::INTR)
    ) {}
}

fn start(command: &[String]) -> io::Result<Pid> {
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    system().adopt_orphans()?;

    // `pkill muster-sim` reaches this process too, which must outlive the simulator to clean up.
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::default())?;
    }

    let mut command = Command::new(program);
    let child = Pid::from_child(
        &command
            .args(arguments)
            .stdin(Stdio::null())
            .process_group(0)
            .spawn()?,
    );
    std::thread::Builder::new().spawn(move || obey(child))?;
    Ok(child)
}

fn obey(child: Pid) {
    use SupervisorOrder::{Freeze, Terminate, Thaw};

    for byte in io::stdin().lock().bytes().map_while(Result::ok) {
        match [Freeze, Thaw, Terminate]
            .into_iter()
            .find(|it| *it as u8 == byte)
        {
            // The second scan finds what was forked during the first.
            Some(Freeze) => (0..2).for_each(|_| _ = signal_all(Signal::STOP)),
            Some(Thaw) => _ = signal_all(Signal::CONT),
            Some(Terminate) => {
                IS_TERMINATING.store(true, Ordering::SeqCst);
                let _ = kill_process_group(child, Signal::TERM);
            }
            None => {}
        }
    }

    // Stopped first, so that none reacts to the death of another.
    signal_all(Signal::STOP);
    signal_all(Signal::KILL);
}

/// Signals all descendants of this process, and returns how many.
fn signal_all(signal: Signal) -> usize {
    descendants()
        .filter(|pid| kill_process(*pid, signal).is_ok())
        .count()
}

fn descendants() -> impl Iterator<Item = Pid> {
    let found = muster_runtime::tokio::descendants::descendants(getpid());
    found.into_iter().map(|process| process.id)
}

/// A command under a supervisor, as the simulator sees it. Dropping it kills the command.
pub(super) struct Supervised {
    supervisor: Child,
    /// Standard output and standard error.
    output: PipeReader,
    unfinished_line: Vec<u8>,
}

impl Supervised {
    /// `prepare` sets the environment.
    pub fn start(command: &[String], prepare: impl FnOnce(&mut Command)) -> io::Result<Supervised> {
        let (output, writer) = io::pipe()?;
        rustix::io::ioctl_fionbio(&output, true)?;

        // Ctrl-C does not reach a process group of its own.
        let mut supervisor = Command::new(system().own_executable()?);
        supervisor
            .arg0("muster-sim")
            .arg(SUPERVISE)
            .args(command)
            .process_group(0);
        supervisor
            .stdin(Stdio::piped())
            .stdout(writer.try_clone()?)
            .stderr(writer);
        prepare(&mut supervisor);

        Ok(Supervised {
            supervisor: supervisor.spawn()?,
            output,
            unfinished_line: Vec::new(),
        })
    }

    pub fn order(&mut self, order: SupervisorOrder) {
        if let Some(orders) = &mut self.supervisor.stdin {
            // It may have exited.
            let _ = orders.write_all(&[order as u8]);
        }
    }

    /// Blocks until all processes are gone, or for [`KILL_TIMEOUT`].
    #[expect(clippy::disallowed_methods, reason = "it waits for real processes")]
    pub fn kill(&mut self) {
        self.supervisor.stdin = None;

        // The clocks of this thread are simulated, so the pauses are counted instead.
        for _ in 0..KILL_TIMEOUT.as_millis() / KILL_POLL.as_millis() {
            if !matches!(self.supervisor.try_wait(), Ok(None)) {
                return;
            }
            std::thread::sleep(KILL_POLL);
        }

        eprintln!(
            "warning: a process of the command has survived SIGKILL for {KILL_TIMEOUT:?}, and is left behind"
        );
        let _ = self.supervisor.kill();
        let _ = self.supervisor.wait();
    }

    /// The exit code, once the command and all its descendants have ended.
    pub fn exit_code(&mut self) -> Option<i32> {
        let status = self.supervisor.try_wait().ok()??;
        status
            .code()
            .or(status.signal().map(|signal| SIGNALLED + signal))
    }

    /// The lines that were written since the last call.
    pub fn new_lines(&mut self) -> Vec<String> {
        let read = (&self.output)
            .take(READ_BYTES as u64)
            .read_to_end(&mut self.unfinished_line);
        let has_ended = read.is_ok_and(|length| length < READ_BYTES);

        let mut lines = Vec::new();
        let mut taken = 0;
        for line in self
            .unfinished_line
            .split_inclusive(|byte| *byte == b'\n')
            .flat_map(|it| it.chunks(MAX_LINE_BYTES))
        {
            if line.ends_with(b"\n") || line.len() == MAX_LINE_BYTES || has_ended {
                lines.push(String::from_utf8_lossy(line.trim_ascii_end()).into_owned());
                taken += line.len();
            }
        }
        self.unfinished_line.drain(..taken);
        lines
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        self.kill();
    }
}
