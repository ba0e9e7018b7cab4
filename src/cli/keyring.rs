//! `keygen` and `keyring`: gossip keys.

use super::args::{Args, FlagSpec, switch, value};
use super::call::Invocation;
use super::client::QueryParams;
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use crate::model::GossipKey;
use crate::runtime::{Runtime, tokio::Tokio};
use serde::Deserialize;
use std::collections::BTreeMap;

pub(super) const FLAGS: &[FlagSpec] = &[
    FORMAT,
    switch("list", "List the keys and how many members have each."),
    switch("list-primary", "List the primary keys, which members encrypt with."),
    value("install", "key", "Install a key on all members, for decryption. -use makes it the primary key."),
    value("use", "key", "Make an installed key the primary key on all members."),
    value("remove", "key", "Remove a key from all members. The primary key cannot be removed."),
    switch("local-only", "List only the keys of this datacenter, without the WAN pool."),
    value("relay-factor", "n", "Also relay each response through this many members (0 to 5).").or("0"),
];

const PATH: &str = "/v1/operator/keyring";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Ring {
    #[serde(rename = "WAN")]
    wan: bool,
    datacenter: String,
    keys: BTreeMap<String, usize>,
    primary_keys: BTreeMap<String, usize>,
    num_nodes: usize,
}

/// Prints a random 32-byte key.
pub(super) fn keygen(_: &Invocation<'_>) -> CommandResult {
    let mut bytes = Vec::with_capacity(32);
    while bytes.len() < 32 {
        bytes.extend_from_slice(&Tokio::random().to_le_bytes());
    }
    Ok(Report::line(GossipKey::of(&bytes).map_err(|error| error.to_string())?.reveal()))
}

/// Each action's flag, progress message and HTTP method.
const ACTIONS: [(&str, &str, &str); 5] = [
    ("list", "==> Gathering installed encryption keys...", "GET"),
    ("list-primary", "==> Gathering installed primary encryption keys...", "GET"),
    ("install", "==> Installing new gossip encryption key...", "POST"),
    ("use", "==> Changing primary gossip encryption key...", "PUT"),
    ("remove", "==> Removing gossip encryption key...", "DELETE"),
];

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let given = |args: &Args, name: &str| args.is_on(name) || args.value(name).is_some_and(|text| !text.is_empty() && text != "false");
    let mut asked = ACTIONS.iter().filter(|(name, ..)| given(&call.args, name));
    let (name, first_line, method) = match (asked.next(), asked.next()) {
        (Some(action), None) => *action,
        (Some(_), Some(_)) => return Err("Only a single action is allowed".to_owned()),
        (None, _) => {
            return Err(
                "Usage: muster keyring -list | -list-primary | -install=KEY | -use=KEY | -remove=KEY\nOne of them is needed; muster keygen generates a key".to_owned()
            );
        }
    };
    if OutputFormat::of(&call.args)? == OutputFormat::Json {
        if method != "GET" {
            return Err(format!("-format=json is for -list and -list-primary, not for -{name}"));
        }
        let rings = call.client()?.json::<serde_json::Value>(PATH, query(&call.args));
        return rings.map(|rings| Report::json(&rings)).map_err(|error| format!("error: {error}"));
    }
    // The progress message is printed even if the action fails, as in Consul.
    let done = act(call, name, method);
    let (lines, failure) = match done {
        Ok(lines) => (lines, None),
        Err(error) => (String::new(), Some(format!("error: {error}\n"))),
    };
    let code = u8::from(failure.is_some());
    Ok(Report { out: format!("{first_line}\n{lines}").into_bytes(), err: failure.unwrap_or_default(), code })
}

fn query(args: &Args) -> QueryParams {
    QueryParams::default()
        .with_some("relay-factor", args.value("relay-factor"))
        .with_some("local-only", args.is_on("local-only").then_some("true"))
}

fn act(call: &Invocation<'_>, name: &str, method: &'static str) -> Result<String, String> {
    let (client, query) = (call.client()?, query(&call.args));
    if method != "GET" {
        let key = call.args.value(name).unwrap_or_default();
        let body = serde_json::to_vec(&BTreeMap::from([("Key", key)])).map_err(|error| error.to_string())?;
        return client.succeed(method, PATH, query, body).map(|_| String::new());
    }
    let rings: Vec<Ring> = client.json(PATH, query)?;
    Ok(rings.iter().map(|ring| listed(ring, name == "list-primary")).collect())
}

fn listed(ring: &Ring, primary: bool) -> String {
    let pool = if ring.wan { "WAN".to_owned() } else { format!("{} (LAN)", ring.datacenter) };
    let keys = if primary { &ring.primary_keys } else { &ring.keys };
    let rows: String = keys.iter().map(|(key, count)| format!("  {key} [{count}/{}]\n", ring.num_nodes)).collect();
    format!("\n{pool}:\n{rows}")
}
