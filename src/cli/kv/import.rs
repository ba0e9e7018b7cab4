//! `kv import`.

use super::{content, path};
use crate::args::{FlagSpec, too_many, value};
use crate::call::Invocation;
use crate::client::QueryParams;
use crate::report::{CommandResult, Report};
use muster_api::from_base64;
use muster_config::definition::DefinitionValue;
use muster_model::typed_key;
use muster_model::{decode_text, json_fault, visible};
use serde::de::{Deserialize, Deserializer, Error};
use std::path::Path;

pub(crate) const FLAGS: &[FlagSpec] =
    &[value("prefix", "string", "Prefix to prepend to every key.")];

/// The hint on how to supply the input.
const WAYS: &str = "give @FILE, - for standard input, or the JSON itself";

/// A key as printed by `kv export` or returned by `GET /v1/kv/?recurse`. Extra fields are ignored.
#[derive(serde::Deserialize)]
struct ImportedKey {
    #[serde(alias = "Key", alias = "KEY")]
    key: String,
    #[serde(alias = "Flags", alias = "FLAGS", default, deserialize_with = "flags")]
    flags: u64,
    /// Base64; null for a key without a value, such as a directory marker.
    #[serde(alias = "Value", alias = "VALUE", default)]
    value: Option<String>,
}

/// Accepts the forms in which other tools write flags: null, a float or a string.
fn flags<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let given = DefinitionValue::deserialize(from)?;
    let number = if given == DefinitionValue::Null {
        Some(0)
    } else {
        given.whole_number()
    };
    number
        .and_then(|number| number.try_into().ok())
        .ok_or_else(|| D::Error::custom("flags must be a whole number of 64 bits, not negative"))
}

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let text = decode_text(given(call)?).map_err(|e| format!("Cannot unmarshal data: {e}"))?;
    if text.trim().is_empty() {
        return Err(format!("Cannot unmarshal data: there are none: {WAYS}"));
    }
    let entries: Vec<ImportedKey> = serde_json::from_str(&text)
        .map_err(|e| format!("Cannot unmarshal data: {}", json_fault(&text, &e)))?;
    let prefix = typed_key(call.args.value("prefix").unwrap_or(""));
    let client = call.client()?;
    let mut report = Report::default();
    for entry in entries {
        let key = format!("{prefix}{}", entry.key);
        let query = QueryParams::default()
            .with_some("flags", Some(entry.flags).filter(|flags| *flags != 0))
            .with_some("dc", call.args.value("datacenter"));
        let value = from_base64(entry.value.as_deref().unwrap_or_default());
        let value = value.map_err(|at| {
            format!(
                "Error base 64 decoding value for key {}: illegal data at byte {at}",
                visible(&key)
            )
        });
        let written = value.and_then(|value| {
            let put = client.succeed("PUT", &format!("/v1/kv/{}", path(&key)), query, value);
            put.map_err(|e| format!("Error! Failed writing data for key {}: {e}", visible(&key)))
        });
        match written {
            Ok(_) => report
                .out
                .extend(format!("Imported: {}\n", visible(&key)).into_bytes()),
            Err(error) => {
                return Ok(Report {
                    err: format!("{error}\n"),
                    code: 1,
                    ..report
                });
            }
        }
    }
    Ok(report)
}

/// Reads the input. A JSON list starts with a bracket, so a file name without its `@` is not mistaken for one.
fn given(call: &Invocation<'_>) -> Result<Vec<u8>, String> {
    match call.args.words.as_slice() {
        [] if call.env.stdin_is_terminal() => Err(format!("Error! Missing DATA argument: {WAYS}")),
        [] => content(call, "-"),
        [word]
            if word == "-"
                || word.starts_with('@')
                || word.trim_start().starts_with(['[', '{']) =>
        {
            content(call, word)
        }
        [word] if Path::new(word).is_file() => content(call, &format!("@{word}")),
        [word] => Err(format!(
            "Error! {word:?} is neither JSON nor a file: {WAYS}"
        )),
        words => Err(too_many(1, words.len())),
    }
}
