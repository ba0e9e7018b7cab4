//! `operator upgrade`: the last step of an upgrade.

use crate::call::Invocation;
use crate::client::{QueryParams, decoded};
use crate::report::{CommandResult, OutputFormat, Report};
use muster_api::upgrade::UpgradeStatus;
use muster_model::duration;
use std::time::Duration;

pub(super) fn status(call: &Invocation<'_>) -> CommandResult {
    request(
        call,
        "GET",
        "/v1/operator/upgrade",
        "Error reading the upgrade's status",
    )
}

pub(super) fn finalize(call: &Invocation<'_>) -> CommandResult {
    request(
        call,
        "PUT",
        "/v1/operator/upgrade/finalize",
        "Error finalizing the upgrade",
    )
}

fn request(
    call: &Invocation<'_>,
    method: &'static str,
    path: &str,
    failure: &str,
) -> CommandResult {
    call.args.no_words()?;
    let format = OutputFormat::of(&call.args)?;
    let query = QueryParams::default().with_some("dc", call.args.value("datacenter"));

    let response = call
        .client()?
        .send(method, path, query, Vec::new())
        .map_err(|error| format!("{failure}: {error}"))?;
    let status: UpgradeStatus = match response.status {
        200 => decoded(&response.body)?,
        404 => {
            return Err(format!("{failure}: the agent must run Muster"));
        }
        _ => {
            return Err(format!(
                "{failure}: {}",
                crate::client::unexpected(&response)
            ));
        }
    };

    Ok(match format {
        OutputFormat::Json => Report::json(&status),
        OutputFormat::Pretty => Report::text(pretty(&status)),
    })
}

fn pretty(status: &UpgradeStatus) -> String {
    let mut facts = vec![
        ("Finalized:", status.finalized.to_string()),
        (
            "Format Level:",
            format!("{} of {}", status.active_level, status.newest_level),
        ),
        ("Oldest Release:", status.oldest_release.clone()),
    ];

    if !status.outdated_servers.is_empty() {
        facts.push(("Outdated Servers:", status.outdated_servers.join(", ")));
    }
    if !status.failed_servers.is_empty() {
        facts.push(("Failed Servers:", status.failed_servers.join(", ")));
    }
    if let Some(seconds) = status.finalizes_in_seconds {
        facts.push((
            "Finalizes In:",
            duration::format(Duration::from_secs(seconds)),
        ));
    }

    facts
        .iter()
        .map(|(name, value)| format!("{name:<19}{value}\n"))
        .collect()
}
