//! `operator raft verify`: checks the files and states of running servers.

use crate::call::Invocation;
use crate::client::{QueryParams, decoded, unexpected};
use crate::report::{CommandResult, OutputFormat, Report};
use crate::table::{header, table};
use muster_api::verification::VerificationReport;

/// The exit code if a server is damaged, differs or could not be checked.
const NOT_VERIFIED: u8 = 2;

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let format = OutputFormat::of(&call.args)?;

    let found = request(call).map_err(|error| format!("Error verifying the servers: {error}"))?;
    let mut report = match format {
        OutputFormat::Json => Report::json(&found),
        OutputFormat::Pretty => Report::line(pretty(&found)),
    };

    if !found.verified {
        report.code = NOT_VERIFIED;
    }
    Ok(report)
}

fn request(call: &Invocation<'_>) -> Result<VerificationReport, String> {
    let query = QueryParams::default().with_some("dc", call.args.value("datacenter"));
    let response = call
        .client()?
        .send("PUT", "/v1/operator/raft/verify", query, Vec::new())?;

    match response.status {
        200 => decoded(&response.body),
        404 => Err("the agent must run Muster".to_owned()),
        _ => Err(unexpected(&response)),
    }
}

fn pretty(found: &VerificationReport) -> String {
    let mut rows = vec![header(["Node", "Voter", "Files", "State", "Hash"])];
    let mut details = Vec::new();

    for server in &found.servers {
        let files = match (server.damage.is_empty(), &server.error) {
            (false, _) => "damaged",
            (true, Some(_)) => "unknown",
            (true, None) => "intact",
        };
        rows.push([
            server.node.clone(),
            server.voter.to_string(),
            files.to_owned(),
            server.state.clone(),
            server.hash.as_deref().unwrap_or("-").to_owned(),
        ]);

        for detail in server.damage.iter().chain(&server.error) {
            details.push([format!("{}:", server.node), detail.clone()]);
        }
    }

    let verdict = if found.verified {
        format!(
            "All servers are intact, and agree at index {}.",
            found.index
        )
    } else {
        "Verification failed. 'muster doctor' shows what is being repaired and what to do."
            .to_owned()
    };
    format!("{}\n{}{verdict}", table(&rows), table(&details))
}
