//! `reload`: reloads the agent's configuration.

use super::args::{FlagSpec, value};
use super::call::Invocation;
use super::client::{QueryParams, unexpected};
use super::report::{CommandResult, Report};
use muster_api::reload::{REPORT_REQUEST, ReloadReport};
use muster_assembly::{RELOAD_POSTPONED, RELOAD_SOCKET, RELOAD_SUCCEEDED};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{ErrorKind, Read};
use std::os::unix::net::UnixStream;
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] = &[value(
    "pid",
    "n",
    "For ExecReload: reload this process through MUSTER_RELOAD_SOCKET, or else with SIGHUP.",
)];

/// Below the 90 s after which systemd kills the command.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(80);
const MAX_REPLY_BYTES: u64 = 1 << 20;

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    if let Some(pid) = call.args.number("pid")? {
        return reload_locally(pid, call.env.var(RELOAD_SOCKET));
    }

    let answer = call
        .client()?
        .send(
            "PUT",
            "/v1/agent/reload",
            QueryParams::default(),
            REPORT_REQUEST.into(),
        )
        .map_err(|e| format!("Error reloading: {e}"))?;
    match answer.status {
        200 => Ok(shown(&answer.body)),
        404 => Err("Error reloading: this agent cannot read its configuration again while it runs: restart it".to_owned()),
        _ => Err(format!("Error reloading: {}", unexpected(&answer))),
    }
}

fn reload_locally(pid: u64, socket: Option<String>) -> CommandResult {
    let process = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let process = process.ok_or_else(|| {
        format!("invalid value \"{pid}\" for flag -pid: must be the ID of a process")
    })?;

    let hang_up = |message: &str| -> CommandResult {
        kill_process(process, Signal::HUP)
            .map_err(|error| format!("Error reloading: process {pid}: {error}"))?;
        Ok(Report::line(message))
    };

    let stream = match socket.map(UnixStream::connect) {
        Some(Ok(stream)) => stream,
        Some(Err(error))
            if !matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::ConnectionRefused
            ) =>
        {
            return Err(format!("Error reloading: {RELOAD_SOCKET}: {error}"));
        }
        // The agent may be of the release from before an upgrade of the package.
        Some(Err(_)) | None => return hang_up("Sent SIGHUP: the agent's log will have the result"),
    };

    let mut reply = Vec::new();
    stream
        .set_read_timeout(Some(SOCKET_TIMEOUT))
        .and_then(|()| stream.take(MAX_REPLY_BYTES).read_to_end(&mut reply))
        .map_err(|error| format!("Error reloading: no reply from the agent: {error}"))?;
    match &*String::from_utf8_lossy(&reply) {
        RELOAD_SUCCEEDED => Ok(shown(&[])),
        RELOAD_POSTPONED => hang_up("The files are valid. The agent reloads once it has started"),
        "" => Err("Error reloading: the agent is stopping".to_owned()),
        why => Err(format!("Error reloading: {why}")),
    }
}

/// Prints Consul's message and the changed keys. Consul sends no report.
fn shown(body: &[u8]) -> Report {
    let report: ReloadReport = serde_json::from_slice(body).unwrap_or_default();
    let lists = [
        ("Changed", report.changed),
        ("Waits for a restart", report.needs_restart),
        ("Has no effect", report.ignored),
    ];
    let lines = lists
        .into_iter()
        .filter(|(_, keys)| !keys.is_empty())
        .map(|(what, keys)| format!("{what}: {}\n", keys.join(", ")));
    let err = report
        .warnings
        .iter()
        .map(|warning| format!("Warning: {warning}\n"))
        .collect();
    Report {
        err,
        ..Report::text(format!(
            "Configuration reload triggered\n{}",
            lines.collect::<String>()
        ))
    }
}
