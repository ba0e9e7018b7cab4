//! `operator autopilot`: autopilot's configuration and the servers' health.

use crate::args::{Args, FlagArity, FlagSpec, NO_EFFECT, switch, value};
use crate::call::Invocation;
use crate::client::{QueryParams, ServerFlags, decoded};
use crate::report::{CommandResult, OutputFormat, Report};
use muster_model::duration;
use serde_json::{Map, Value};

pub(crate) const CONFIG_FLAGS: &[FlagSpec] = &[
    switch(
        "cleanup-dead-servers",
        "Remove dead servers automatically when that is safe for the quorum.",
    )
    .or("unchanged"),
    switch("disable-upgrade-migration", NO_EFFECT),
    value(
        "last-contact-threshold",
        "duration",
        "Maximum time a healthy server goes without leader contact.",
    )
    .or("unchanged"),
    value(
        "max-trailing-logs",
        "n",
        "Maximum number of log entries by which a healthy server trails the leader.",
    )
    .or("unchanged"),
    value(
        "min-quorum",
        "n",
        "Number of servers below which dead servers are not removed.",
    )
    .or("unchanged"),
    value("redundancy-zone-tag", "string", NO_EFFECT),
    value(
        "server-stabilization-time",
        "duration",
        "How long a server must be healthy to become a voter.",
    )
    .or("unchanged"),
    value("upgrade-version-tag", "string", NO_EFFECT),
];

const PATH: &str = "/v1/operator/autopilot/configuration";

/// Keys of the settings in the order they are shown.
const SHOWN: [&str; 8] = [
    "CleanupDeadServers",
    "LastContactThreshold",
    "MaxTrailingLogs",
    "MinQuorum",
    "ServerStabilizationTime",
    "RedundancyZoneTag",
    "DisableUpgradeMigration",
    "UpgradeVersionTag",
];

pub(crate) fn show_config(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let format = OutputFormat::of(&call.args)?;
    let query = QueryParams::default().with_server_flags(&call.args);
    let settings: Map<String, Value> = call
        .client()?
        .json(PATH, query)
        .map_err(|e| format!("Error querying Autopilot configuration: {e}"))?;
    let line = |key: &str| match (settings.get(key), key) {
        (Some(Value::String(text)), "RedundancyZoneTag" | "UpgradeVersionTag") => {
            format!("{key} = {text:?}\n")
        }
        (Some(Value::String(text)), _) => format!("{key} = {text}\n"),
        (Some(other), _) => format!("{key} = {other}\n"),
        (None, _) => String::new(),
    };
    Ok(match format {
        OutputFormat::Json => Report::json(&settings),
        OutputFormat::Pretty => Report::text(SHOWN.map(line).concat()),
    })
}

/// `operator autopilot set-config`: keeps the settings that are not given, and detects concurrent changes with
/// check-and-set.
pub(crate) fn change_config(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let client = call.client()?;
    let dc = call.args.value("datacenter");
    let current = client.json(PATH, QueryParams::default().with_some("dc", dc));
    let mut settings: Map<String, Value> =
        current.map_err(|e| format!("Error querying Autopilot configuration: {e}"))?;
    let index = settings
        .get("ModifyIndex")
        .and_then(Value::as_u64)
        .unwrap_or(0);
    for spec in CONFIG_FLAGS {
        if let Some(changed) = changed(&call.args, spec)? {
            settings.insert(in_pascal_case(spec.name), changed);
        }
    }
    let body = Value::Object(settings).to_string().into_bytes();
    let answer = client.succeed(
        "PUT",
        PATH,
        QueryParams::default()
            .with("cas", index)
            .with_some("dc", dc),
        body,
    );
    match answer
        .map_err(|e| format!("Error setting Autopilot configuration: {e}"))?
        .trim_ascii()
    {
        b"true" => Ok(Report::line("Configuration updated!")),
        _ => Err("Configuration could not be atomically updated, please try again".to_owned()),
    }
}

/// The JSON value a flag stands for, if it was given.
fn changed(args: &Args, spec: &FlagSpec) -> Result<Option<Value>, String> {
    let Some(text) = args.value(spec.name) else {
        return Ok(None);
    };
    match (spec.takes, spec.name) {
        (FlagArity::Nothing | FlagArity::Truth, _) => Ok(Some(Value::Bool(args.is_on(spec.name)))),
        (FlagArity::Value, "max-trailing-logs" | "min-quorum") => {
            Ok(args.number(spec.name)?.map(Value::from))
        }
        (FlagArity::Value, "last-contact-threshold" | "server-stabilization-time") => {
            match duration::parse_with_days(text) {
                Ok(time) => Ok(Some(Value::from(duration::format(time)))),
                Err(error) => Err(format!(
                    "invalid value {text:?} for flag -{}: {error}",
                    spec.name
                )),
            }
        }
        (FlagArity::Value, _) => Ok(Some(Value::from(text))),
    }
}

fn in_pascal_case(kebab: &str) -> String {
    let capital = |word: &str| word[..1].to_ascii_uppercase() + &word[1..];
    kebab.split('-').map(capital).collect()
}

pub(crate) fn state(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let format = OutputFormat::of(&call.args)?;
    let query = QueryParams::default().with_server_flags(&call.args);
    let body = call
        .client()?
        .succeed("GET", "/v1/operator/autopilot/state", query, Vec::new());
    let state: Value = decoded(&body.map_err(|e| format!("Error getting autopilot state: {e}"))?)?;
    Ok(match format {
        OutputFormat::Json => Report::json(&state),
        OutputFormat::Pretty => Report::text(pretty(&state)),
    })
}

fn pretty(state: &Value) -> String {
    let mut text = String::new();
    for (label, key) in [
        ("Healthy:", "Healthy"),
        ("Failure Tolerance:", "FailureTolerance"),
        (
            "Optimistic Failure Tolerance:",
            "OptimisticFailureTolerance",
        ),
        ("Leader:", "Leader"),
    ] {
        text.push_str(&format!("{label:<29} {}\n", plain(state.get(key))));
    }
    text.push_str("Voters:\n");
    let voters = state
        .get("Voters")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    text.extend(voters.map(|id| format!("   {}\n", plain(Some(id)))));
    text.push_str("Servers:\n");
    let servers = state
        .get("Servers")
        .and_then(Value::as_object)
        .into_iter()
        .flatten();
    servers.for_each(|(id, server)| text.push_str(&pretty_server(id, server)));
    text
}

fn pretty_server(id: &str, server: &Value) -> String {
    let mut text = format!("   {id}\n");
    for (label, key) in [
        ("Name:", "Name"),
        ("Address:", "Address"),
        ("Version:", "Version"),
        ("Status:", "Status"),
        ("Node Type:", "NodeType"),
        ("Node Status:", "NodeStatus"),
        ("Healthy:", "Healthy"),
        ("Last Contact:", "LastContact"),
        ("Last Term:", "LastTerm"),
        ("Last Index:", "LastIndex"),
    ] {
        text.push_str(&format!("      {label:<16} {}\n", plain(server.get(key))));
    }
    if let Some(meta) = server
        .get("Meta")
        .and_then(Value::as_object)
        .filter(|meta| !meta.is_empty())
    {
        text.push_str("      Meta\n");
        text.extend(
            meta.iter()
                .map(|(key, value)| format!("         {key:?}: {value}\n")),
        );
    }
    text
}

fn plain(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}
