//! `info`: the agent's Raft, gossip and runtime statistics.

use super::call::Invocation;
use super::client::QueryParams;
use super::report::{CommandResult, OutputFormat, Report};
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentStats {
    stats: BTreeMap<String, BTreeMap<String, String>>,
}

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let format = OutputFormat::of(&call.args)?;
    let agent: AgentStats = call
        .client()?
        .json("/v1/agent/self", QueryParams::default())
        .map_err(|e| format!("Error querying agent: {e}"))?;
    if format == OutputFormat::Json {
        return Ok(Report::json(&agent.stats));
    }
    let mut text = String::new();
    for (name, figures) in agent.stats {
        text.push_str(&format!("{name}:\n"));
        text.extend(
            figures
                .iter()
                .map(|(key, value)| format!("\t{key} = {value}\n")),
        );
    }
    Ok(Report::text(text))
}
