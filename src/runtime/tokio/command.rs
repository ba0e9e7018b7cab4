//! Child processes on the real operating system.
//!
//! The child gets one pipe for stdout and stderr. Each end has its own flags, so ours is non-blocking while the child's
//! blocks. Nothing is requested that would keep std from using `posix_spawn`: no pre-exec hook, no other user, no
//! changed `PATH`. glibc and musl implement that with `vfork`, whose cost does not grow with the agent's memory.
//!
//! Killing a command also kills its descendants in other process groups or sessions. Processes that were already
//! orphaned are not found.

use super::descendants::descendants;
use crate::{OutputTail, ProgramEnd, ProgramOutcome, ProgramSpec, timeout};
use bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, ChildStdin};
use tokio::sync::mpsc;

/// The read buffer's size.
const PIECE: usize = 8192;

/// How much is read after the command exits: at least a full pipe. Output from processes that it left behind is not
/// awaited.
const AFTER_THE_END: usize = 1 << 20;

/// How long a killed group is awaited. A process stuck in the kernel is reaped later.
const REAP_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs `command`, and fails only if it cannot start. Dropping the future kills the process group, which tokio then
/// reaps.
pub async fn run(command: ProgramSpec) -> io::Result<ProgramOutcome> {
    let mut tail = OutputTail::new(command.output_limit);
    let ended = run_into(&command, None, &mut tail).await?;
    Ok(ProgramOutcome {
        ended,
        output: tail,
    })
}

/// The same, and streams all output.
pub async fn stream(
    command: ProgramSpec,
    mut output: mpsc::Sender<Vec<u8>>,
) -> io::Result<ProgramEnd> {
    run_into(&command, None, &mut output).await
}

/// Like [`run`], with a second pipe for stderr.
pub async fn capture(command: ProgramSpec) -> io::Result<(ProgramOutcome, OutputTail)> {
    let (reader, writer) = io::pipe()?;
    let mut pipe = Receiver::from_owned_fd(OwnedFd::from(reader))?;
    let (mut output, mut errors) = (
        OutputTail::new(command.output_limit),
        OutputTail::new(PIECE),
    );
    let collect = async {
        let mut piece = vec![0; PIECE];
        while let Ok(length @ 1..) = pipe.read(&mut piece).await {
            errors.write(&piece[..length]);
        }
        std::future::pending().await
    };
    let ended = tokio::select! {
        biased;
        ended = run_into(&command, Some(writer), &mut output) => ended?,
        never = collect => never,
    };
    drain(&pipe, &mut errors).await;
    Ok((ProgramOutcome { ended, output }, errors))
}

/// Receives a command's output.
trait OutputSink {
    fn take(&mut self, piece: &[u8]) -> impl Future<Output = ()> + Send;
}

impl OutputSink for OutputTail {
    async fn take(&mut self, piece: &[u8]) {
        self.write(piece);
    }
}

impl OutputSink for mpsc::Sender<Vec<u8>> {
    async fn take(&mut self, piece: &[u8]) {
        // The receiver may be gone.
        let _ = self.send(piece.to_vec()).await;
    }
}

async fn run_into(
    command: &ProgramSpec,
    errors: Option<io::PipeWriter>,
    sink: &mut impl OutputSink,
) -> io::Result<ProgramEnd> {
    let (reader, writer) = io::pipe()?;
    let mut output = Receiver::from_owned_fd(OwnedFd::from(reader))?;
    let mut group = spawn(command, writer, errors)?;
    let feeding = feed(group.leader.stdin.take(), command.input.clone());
    let ended = timeout::<super::Tokio, _>(
        command.timeout,
        follow(&mut group.leader, feeding, &mut output, sink),
    )
    .await;
    let ended = match ended {
        Ok(status) => ended_by(status?),
        Err(_) => {
            group.kill();
            // The result is the same whether or not it was reaped.
            let _ = timeout::<super::Tokio, _>(REAP_TIMEOUT, group.leader.wait()).await;
            ProgramEnd::TimedOut
        }
    };
    drain(&output, sink).await;
    Ok(ended)
}

fn spawn(
    command: &ProgramSpec,
    writer: io::PipeWriter,
    errors: Option<io::PipeWriter>,
) -> io::Result<ChildGroup> {
    let (program, args) = command
        .args
        .split_first()
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "no program is named"))?;
    let mut spawning = tokio::process::Command::new(program);
    let second = Stdio::from(errors.map_or_else(|| writer.try_clone(), Ok)?);
    let stdin = if command.input.is_empty() {
        Stdio::null()
    } else {
        Stdio::piped()
    };
    spawning
        .args(args)
        .stdin(stdin)
        .stdout(writer)
        .stderr(second)
        .process_group(0);
    // Only the agent speaks to systemd for its unit.
    spawning.env_remove("NOTIFY_SOCKET");
    spawning.envs(command.env.iter().map(|(name, value)| (name, value)));
    Ok(ChildGroup {
        leader: spawning.spawn()?,
    })
}

/// A child that leads a process group. The group is killed when this is dropped before the child was reaped.
struct ChildGroup {
    leader: Child,
}

impl ChildGroup {
    /// Kills the group and the child's descendants in other groups, unless the child was reaped and its PID may be
    /// reused.
    fn kill(&self) {
        let leader = self
            .leader
            .id()
            .and_then(|id| i32::try_from(id).ok())
            .and_then(Pid::from_raw);
        if let Some(leader) = leader {
            // Collected first, because they are found through their parents, which are about to die.
            let elsewhere = descendants(leader)
                .into_iter()
                .filter(|process| process.group != leader);
            let elsewhere: Vec<_> = elsewhere.collect();
            // Fails only if they have already exited.
            let _ = kill_process_group(leader, Signal::KILL);
            for process in elsewhere {
                let _ = kill_process(process.id, Signal::KILL);
            }
        }
    }
}

impl Drop for ChildGroup {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Writes the child's stdin and closes it. A child that does not read it is no error.
async fn feed(stdin: Option<ChildStdin>, input: Bytes) {
    if let Some(mut stdin) = stdin {
        let _ = stdin.write_all(&input).await;
    }
}

/// Reads the child's output until it exits. The pipe may close earlier, or stay open in a process that it left behind.
async fn follow(
    leader: &mut Child,
    feeding: impl Future<Output = ()>,
    output: &mut Receiver,
    sink: &mut impl OutputSink,
) -> io::Result<ExitStatus> {
    let mut feeding = pin!(feeding);
    let mut piece = [0; PIECE];
    let (mut hungry, mut open) = (true, true);
    loop {
        tokio::select! {
            biased;
            status = leader.wait() => return status,
            () = feeding.as_mut(), if hungry => hungry = false,
            read = output.read(&mut piece), if open => match read {
                Ok(0) | Err(_) => open = false,
                Ok(n) => sink.take(&piece[..n]).await,
            },
        }
    }
}

/// Reads what is already in the pipe, directly from the kernel, because tokio may not have seen the readiness yet.
async fn drain(output: &Receiver, sink: &mut impl OutputSink) {
    let mut piece = [0; PIECE];
    let mut left = AFTER_THE_END;
    while left > 0 {
        match rustix::io::read(output, &mut piece) {
            Ok(0) | Err(_) => return,
            Ok(n) => {
                sink.take(&piece[..n]).await;
                left = left.saturating_sub(n);
            }
        }
    }
}

fn ended_by(status: ExitStatus) -> ProgramEnd {
    match (status.code(), status.signal()) {
        (Some(code), _) => ProgramEnd::Exited(code),
        (None, Some(signal)) => ProgramEnd::Signalled(signal),
        (None, None) => unreachable!("who was waited for has exited or been killed"),
    }
}

#[cfg(test)]
mod tests;
