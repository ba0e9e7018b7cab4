//! `kv export`.

use super::pairs;
use crate::args::too_many;
use crate::call::Invocation;
use crate::client::{QueryParams, ServerFlags};
use crate::report::{CommandResult, Report};
use muster_model::typed_key;
use serde::Serialize;

/// One exported key; `value` is base64.
#[derive(Debug, Serialize)]
struct Exported {
    key: String,
    flags: u64,
    value: String,
}

pub(crate) fn run(call: &Invocation<'_>) -> CommandResult {
    let prefix = match call.args.words.as_slice() {
        [] => "",
        [prefix] => typed_key(prefix),
        words => return Err(too_many(1, words.len())),
    };
    let query = QueryParams::default()
        .with("recurse", "true")
        .with_server_flags(&call.args);
    let found = pairs(&call.client()?, prefix, query)
        .map_err(|e| format!("Error querying Consul agent: {e}"))?;
    let exported = found.into_iter().map(|pair| Exported {
        key: pair.key,
        flags: pair.flags,
        value: pair.value.unwrap_or_default(),
    });
    let mut out = Vec::new();
    let tabs = serde_json::ser::PrettyFormatter::with_indent(b"\t");
    let mut writer = serde_json::Serializer::with_formatter(&mut out, tabs);
    exported
        .collect::<Vec<_>>()
        .serialize(&mut writer)
        .expect("memory takes JSON");
    out.push(b'\n');
    Ok(Report {
        out,
        ..Report::default()
    })
}
