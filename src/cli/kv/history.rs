//! `kv history`.

use super::{STANDARD, path};
use crate::args::FlagSpec;
use crate::call::Invocation;
use crate::client::{Client, QueryParams, ServerFlags, decoded, unexpected};
use crate::report::{CommandResult, FORMAT, OutputFormat, Report};
use base64::Engine;
use muster_model::typed_key;
use muster_model::visible;
use serde::{Deserialize, Serialize};

pub(crate) const FLAGS: &[FlagSpec] = &[FORMAT];

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct KeyHistory {
    oldest: u64,
    newest: u64,
    changes: Vec<KeyChange>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct KeyChange {
    index: u64,
    time: String,
    deleted: bool,
    entry: Option<serde_json::Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    author: Option<String>,
}

/// Prints a key's retained changes, oldest first.
pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let format = OutputFormat::of(&call.args)?;
    let key = typed_key(call.args.only_word("KEY")?);
    let history = fetch(
        &call.client()?,
        key,
        QueryParams::default()
            .with("history", "true")
            .with_server_flags(&call.args),
    )?;
    Ok(match format {
        OutputFormat::Json => Report::json(&history),
        OutputFormat::Pretty => Report::text(pretty(&history)),
    })
}

fn fetch(client: &Client<'_>, key: &str, query: QueryParams) -> Result<KeyHistory, String> {
    let response = client.send("GET", &format!("/v1/kv/{}", path(key)), query, Vec::new())?;
    match response.status {
        200 => decoded(&response.body),
        _ => Err(format!(
            "Error reading the history of {key}: {}",
            unexpected(&response)
        )),
    }
}

fn pretty(history: &KeyHistory) -> String {
    let mut out = String::new();
    for change in &history.changes {
        let value = match change.entry.as_ref().map(|entry| &entry["Value"]) {
            None => "(deleted)".to_owned(),
            Some(serde_json::Value::String(value)) => STANDARD.decode(value).map_or_else(
                |_| value.clone(),
                |bytes| String::from_utf8_lossy(&bytes).into_owned(),
            ),
            Some(_) => String::new(),
        };
        let author = change
            .author
            .as_ref()
            .map(|it| format!("  (by {})", visible(it)));
        let (value, author) = (visible(&value), author.unwrap_or_default());
        out += &format!("{:<12}{}  {value}{author}\n", change.index, change.time);
    }
    out + &format!(
        "History is kept from index {} to {}\n",
        history.oldest, history.newest
    )
}
