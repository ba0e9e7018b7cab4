//! Fake child processes that a scenario installs on a host.

use super::KernelWait;
use muster_runtime::{OutputTail, ProgramEnd, ProgramOutcome, ProgramSpec};
use std::io;
use std::time::Duration;

/// How long a process hangs on a stale file handle.
const MAX_HANG: Duration = Duration::from_secs(10);

/// The behaviour of a fake child process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FakeProgram {
    /// How long it takes.
    pub takes: Duration,
    /// Its exit code.
    pub exit: i32,
    /// The output that the process writes before it exits.
    pub output: Vec<u8>,
}

/// Runs the host's fake program with exactly these arguments; `NotFound` if there is none.
pub async fn run(command: ProgramSpec) -> io::Result<ProgramOutcome> {
    let host_id = crate::me();
    let found = crate::with(|w| w.host(host_id).programs.get(&command.args).cloned());
    let FakeProgram {
        mut takes,
        mut exit,
        output,
    } = found.ok_or(io::ErrorKind::NotFound)?;

    // It does not start, hangs or fails.
    match crate::with(|w| w.host(host_id).disk_state.access_error()) {
        Some(error) if error.kind() == io::ErrorKind::OutOfMemory => return Err(error),
        Some(error) if error.kind() == io::ErrorKind::PermissionDenied => exit = 1,
        Some(_) => (takes, exit) = (MAX_HANG, 1),
        None => {}
    }

    if !command.input.is_empty() {
        let input = String::from_utf8_lossy(&command.input).into_owned();
        crate::with(|w| {
            w.host(host_id)
                .program_inputs
                .entry(command.args[0].clone())
                .or_default()
                .push(input)
        });
    }
    let mut tail = OutputTail::new(command.output_limit);
    tail.write(&output);
    if takes > command.timeout {
        KernelWait::after(command.timeout).await;
        return Ok(ProgramOutcome {
            ended: ProgramEnd::TimedOut,
            output: tail,
        });
    }
    KernelWait::after(takes).await;
    if exit == 0 {
        ship_backup_file(&command);
    }
    Ok(ProgramOutcome {
        ended: ProgramEnd::Exited(exit),
        output: tail,
    })
}

/// Copies the file, if `command` is a `backup.ship_command`.
fn ship_backup_file(command: &ProgramSpec) {
    let Some((_, path)) = command
        .env
        .iter()
        .find(|(name, _)| name == "MUSTER_BACKUP_FILE")
    else {
        return;
    };
    let name = path.rsplit('/').next().unwrap_or(path);

    let host_id = crate::me();
    crate::with(|w| {
        let host = w.host(host_id);
        if let Ok(content) = host.disk_state.content(path.trim_start_matches('/')) {
            host.shipped.insert(name.to_owned(), content);
        }
    });
}
