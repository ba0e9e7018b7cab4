//! `kv`: the key-value store.

pub(super) mod delete;
pub(super) mod export;
pub(super) mod get;
pub(super) mod history;
pub(super) mod import;
pub(super) mod put;
pub(super) mod restore;
pub(super) mod rollback;

use super::args::{FlagSpec, value};
use super::backup::TARGET_FLAGS;
use super::call::{Action, CliCommand, Invocation};
use super::client::{
    CLIENT_FLAGS, Client, DATACENTER, QueryParams, SERVER_FLAGS, decoded, unexpected,
};
use super::files::{MAX_INPUT_BYTES, read_file};
use base64::engine::general_purpose::STANDARD;
use muster_api::from_base64;
use percent_encoding::percent_encode_byte;
use serde::{Deserialize, Serialize};

pub(super) const COMMANDS: &[CliCommand] = &[
    CliCommand {
        name: "kv delete",
        arguments: "KEY",
        about: "Deletes a key or all keys with a prefix.",
        example: "-recurse app/old/",
        flags: || [delete::FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(delete::run),
    },
    CliCommand {
        name: "kv export",
        arguments: "[PREFIX]",
        about: "Exports keys as JSON for 'kv import'.",
        example: "app/ > keys.json",
        flags: || [CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(export::run),
    },
    CliCommand {
        name: "kv get",
        arguments: "[KEY]",
        about: "Prints the value of a key, or all keys with a prefix.",
        example: "app/greeting",
        flags: || [get::FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(get::run),
    },
    CliCommand {
        name: "kv history",
        arguments: "KEY",
        about: "Prints the recent changes of a key.",
        example: "app/greeting",
        flags: || [history::FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(history::run),
    },
    CliCommand {
        name: "kv import",
        arguments: "[DATA|@FILE|-]",
        about: "Imports keys from the JSON of 'kv export' or the HTTP API.",
        example: "@keys.json",
        flags: || [import::FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(import::run),
    },
    CliCommand {
        name: "kv put",
        arguments: "KEY [DATA|@FILE|-]",
        about: "Writes the value of a key.",
        example: "app/greeting hello",
        flags: || [put::FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(put::run),
    },
    CliCommand {
        name: "kv restore",
        arguments: "PREFIX",
        about: "Brings the keys with a prefix back from a snapshot, a backup or their history.",
        example: "-from=backup.snap app/",
        flags: || [restore::FLAGS, TARGET_FLAGS, CLIENT_FLAGS, DATACENTER].concat(),
        action: Action::Report(restore::run),
    },
    CliCommand {
        name: "kv rollback",
        arguments: "KEY",
        about: "Restores a key to its value at an earlier index.",
        example: "-index=42 app/greeting",
        flags: || [rollback::FLAGS, CLIENT_FLAGS, SERVER_FLAGS].concat(),
        action: Action::Report(rollback::run),
    },
];

/// `-fence`, shared by all writes.
const FENCE: FlagSpec = value(
    "fence",
    "token",
    "Write only while the lock of this fencing token is held. 'lock' sets it in MUSTER_LOCK_TOKEN.",
);

/// A key with its value and metadata.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct KvPair {
    create_index: u64,
    flags: u64,
    key: String,
    lock_index: u64,
    modify_index: u64,
    #[serde(default)]
    session: Option<String>,
    #[serde(default, rename = "TTL", skip_serializing)]
    ttl: Option<String>,
    value: Option<String>,
}

impl KvPair {
    fn is_locked(&self) -> bool {
        self.session.as_ref().is_some_and(|id| !id.is_empty())
    }

    fn ttl(&self) -> Option<std::time::Duration> {
        muster_model::duration::parse(self.ttl.as_deref()?).ok()
    }

    fn value(&self) -> Result<Vec<u8>, String> {
        let text = self.value.as_deref().unwrap_or("");
        from_base64(text).map_err(|at| {
            format!(
                "Error! The value of {} is not base64: illegal data at byte {at}",
                self.key
            )
        })
    }
}

/// Escapes a key for a URL path.
fn path(key: &str) -> String {
    match super::raw_args::invalid_key(key) {
        Some(bytes) => bytes
            .iter()
            .map(|byte| percent_encode_byte(*byte))
            .collect(),
        None => super::client::path(key),
    }
}

/// The pairs under a key or prefix; none if there is nothing there.
fn pairs(client: &Client<'_>, key: &str, query: QueryParams) -> Result<Vec<KvPair>, String> {
    visible_pairs(client, key, query).map(|(pairs, _)| pairs)
}

/// The same, and whether ACLs have hidden others.
fn visible_pairs(
    client: &Client<'_>,
    key: &str,
    query: QueryParams,
) -> Result<(Vec<KvPair>, bool), String> {
    let response = client.send("GET", &format!("/v1/kv/{}", path(key)), query, Vec::new())?;
    let pairs = match response.status {
        200 => decoded(&response.body)?,
        404 => Vec::new(),
        _ => return Err(unexpected(&response)),
    };
    Ok((pairs, response.is_filtered))
}

/// Resolves a value argument: `@file`, `-` for standard input, or a literal.
pub(super) fn content(call: &Invocation<'_>, argument: &str) -> Result<Vec<u8>, String> {
    match (argument, argument.strip_prefix('@')) {
        ("-", _) => call
            .env
            .stdin()
            .map_err(|e| format!("Error! Failed to read stdin: {e}")),
        (_, Some(file)) => read_file(file, MAX_INPUT_BYTES)
            .map_err(|e| format!("Error! Failed to read file {file:?}: {e}")),
        (literal, None) => Ok(super::raw_args::last_word(literal)),
    }
}

/// Whether a write's answer says that it took effect.
fn took_effect(body: &[u8]) -> Result<bool, String> {
    match body.trim_ascii() {
        b"true" => Ok(true),
        b"false" => Ok(false),
        other => Err(format!(
            "unexpected answer {:?}, neither true nor false",
            String::from_utf8_lossy(other)
        )),
    }
}
