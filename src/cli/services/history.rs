//! `services history`: the status changes of a service's checks, with their output.

use crate::call::Invocation;
use crate::client::{QueryParams, ServerFlags, path};
use crate::report::{CommandResult, OutputFormat, Report};
use crate::table::{header, table};
use muster_api::check_history::CheckHistoryShape;

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let (service, format) = (
        call.args.only_word("SERVICE")?,
        OutputFormat::of(&call.args)?,
    );
    let query = QueryParams::default().with_server_flags(&call.args);
    let answer = call
        .client()?
        .json(&format!("/v1/health/history/{}", path(service)), query);
    let checks: Vec<CheckHistoryShape> =
        answer.map_err(|e| format!("Error reading the history: {e}"))?;
    match format {
        OutputFormat::Json => Ok(Report::json(&checks)),
        OutputFormat::Pretty if checks.is_empty() => Err(format!(
            "No checks found for service {service:?}. With ACLs, the token needs service:read and node:read."
        )),
        OutputFormat::Pretty => Ok(Report::text(listed(&checks))),
    }
}

fn listed(checks: &[CheckHistoryShape]) -> String {
    let mut rows = vec![header(["Node", "Check", "Since", "Status", "Output"])];
    for check in checks {
        let row = |time: &str, status: &str, output: &str| {
            [
                &check.node,
                &check.check_id,
                time,
                status,
                output.trim_end(),
            ]
            .map(str::to_owned)
        };
        if check.changes.is_empty() {
            rows.push(row("unknown", &check.status, ""));
        }
        rows.extend(
            check
                .changes
                .iter()
                .map(|change| row(&change.time, &change.status, &change.output)),
        );
    }
    table(&rows)
}
