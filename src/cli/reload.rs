//! `reload`: reloads the agent's configuration.

use super::call::Invocation;
use super::client::{QueryParams, unexpected};
use super::report::{CommandResult, Report};
use muster_api::reload::{REPORT_REQUEST, ReloadReport};

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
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

/// Prints Consul's message and the changed keys. Consul and older releases send no report.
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
