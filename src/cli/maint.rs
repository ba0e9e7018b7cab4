//! `maint`: turns maintenance mode on or off for a node or service, or lists what is in it.

use super::args::{FlagSpec, switch, value};
use super::call::Invocation;
use super::client::{QueryParams, path};
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use muster_model::visible;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const FLAGS: &[FlagSpec] = &[
    switch("disable", "Turn maintenance mode off."),
    switch("enable", "Turn maintenance mode on."),
    FORMAT,
    value(
        "reason",
        "string",
        "Reason for the maintenance, shown to operators.",
    ),
    value(
        "service",
        "id",
        "Apply to this service instead of the whole node.",
    ),
];

const NODE: &str = "_node_maintenance";
const SERVICE: &str = "_service_maintenance:";

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let (enable, disable) = (call.args.is_on("enable"), call.args.is_on("disable"));
    let (reason, service) = (call.args.value("reason"), call.args.value("service"));
    match (enable, disable) {
        (true, true) => Err("Only one of -enable or -disable may be provided".to_owned()),
        (false, _) if reason.is_some() => {
            Err("Reason may only be provided with -enable".to_owned())
        }
        (false, false) if service.is_some() => {
            Err("Service requires either -enable or -disable".to_owned())
        }
        (false, false) => modes(call),
        (enable, _) => switch_mode(call, enable, service, reason),
    }
}

fn switch_mode(
    call: &Invocation<'_>,
    enable: bool,
    service: Option<&str>,
    reason: Option<&str>,
) -> CommandResult {
    let query = QueryParams::default()
        .with("enable", enable)
        .with_some("reason", reason);
    let (target, what, of) = match service {
        None => ("/v1/agent/maintenance".to_owned(), "Node", String::new()),
        Some(id) => (
            format!("/v1/agent/service/maintenance/{}", path(id)),
            "Service",
            format!(" for {id:?}"),
        ),
    };
    let (doing, done) = if enable {
        ("enabling", "enabled")
    } else {
        ("disabling", "disabled")
    };
    let answer = call.client()?.succeed("PUT", &target, query, Vec::new());
    let answer = answer.map_err(|e| {
        format!(
            "Error {doing} {} maintenance: {e}",
            what.to_ascii_lowercase()
        )
    })?;

    let mut report = Report::line(format!("{what} maintenance is now {done}{of}"));
    report.warn_of(&answer);
    Ok(report)
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct MaintenanceCheck {
    node: String,
    #[serde(rename = "CheckID")]
    id: String,
    #[serde(default)]
    notes: String,
    #[serde(default, rename = "ServiceID")]
    service: String,
}

/// A node or service in maintenance mode.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct MaintenanceEntry {
    kind: &'static str,
    name: String,
    reason: String,
}

fn modes(call: &Invocation<'_>) -> CommandResult {
    let checks: BTreeMap<String, MaintenanceCheck> = call
        .client()?
        .json("/v1/agent/checks", QueryParams::default())
        .map_err(|e| format!("Error querying checks: {e}"))?;
    let mut modes = Vec::new();
    for check in checks.into_values() {
        if check.id == NODE {
            modes.insert(
                0,
                MaintenanceEntry {
                    kind: "Node",
                    name: check.node,
                    reason: check.notes,
                },
            );
        } else if check.id.starts_with(SERVICE) {
            modes.push(MaintenanceEntry {
                kind: "Service",
                name: check.service,
                reason: check.notes,
            });
        }
    }
    match OutputFormat::of(&call.args)? {
        OutputFormat::Json => Ok(Report::json(&modes)),
        OutputFormat::Pretty => Ok(Report::text(
            modes.iter().map(render).collect::<Vec<_>>().join("\n"),
        )),
    }
}

fn render(mode: &MaintenanceEntry) -> String {
    let name = if mode.kind == "Node" { "Name" } else { "ID" };
    format!(
        "{}:\n  {:<8}{}\n  Reason: {}\n",
        mode.kind,
        format!("{name}:"),
        visible(&mode.name),
        visible(&mode.reason)
    )
}
