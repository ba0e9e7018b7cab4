//! `tags`: the member tags of a running agent.

use super::args::{FlagSpec, value};
use super::call::Invocation;
use super::client::{QueryParams, decoded};
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use muster_model::TagEdit;
use std::collections::BTreeMap;

pub(super) const FLAGS: &[FlagSpec] = &[
    value("delete", "key", "Remove a tag. May be repeated."),
    FORMAT,
    value("set", "key=value", "Add or replace a tag. May be repeated."),
];

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let format = OutputFormat::of(&call.args)?;
    let mut edit = TagEdit {
        delete: call.args.values("delete").map(str::to_owned).collect(),
        ..TagEdit::default()
    };
    for pair in call.args.values("set") {
        let (name, value) = pair
            .split_once('=')
            .ok_or_else(|| format!("invalid value {pair:?} for flag -set: must be key=value"))?;
        edit.set.insert(name.to_owned(), value.to_owned());
    }
    let (method, doing, body) = match edit.set.is_empty() && edit.delete.is_empty() {
        true => ("GET", "reading", Vec::new()),
        false => (
            "PUT",
            "changing",
            serde_json::to_vec(&edit).expect("JSON of strings"),
        ),
    };
    let answer = call
        .client()?
        .succeed(method, "/v1/agent/tags", QueryParams::default(), body);
    let tags: BTreeMap<String, String> =
        decoded(&answer.map_err(|e| format!("Error {doing} tags: {e}"))?)?;
    Ok(match format {
        OutputFormat::Json => Report::json(&tags),
        OutputFormat::Pretty => Report::text(
            tags.iter()
                .map(|(name, value)| format!("{name}={value}\n"))
                .collect::<String>(),
        ),
    })
}
