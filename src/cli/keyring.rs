//! `keygen` and `keyring`: gossip keys.

use super::args::{Args, ArgsError, FlagSpec, switch, value};
use super::call::Invocation;
use super::client::{CLIENT_FLAGS, Client, QueryParams, decoded, unexpected};
use super::report::{CommandResult, FORMAT, OutputFormat, Report};
use muster_model::{ErrorKind, GossipKey};
use muster_runtime::{Runtime, tokio::Tokio};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] = &[
    FORMAT,
    switch("list", "List the keys and how many members have each."),
    switch(
        "list-primary",
        "List the primary keys, which members encrypt with.",
    ),
    value(
        "install",
        "key",
        "Install a key on all members, for decryption. -use makes it the primary key.",
    ),
    value(
        "use",
        "key",
        "Make an installed key the primary key on all members.",
    ),
    value(
        "remove",
        "key",
        "Remove a key from all members. The primary key cannot be removed.",
    ),
    switch(
        "local-only",
        "List only the keys of this datacenter, without the WAN pool.",
    ),
    value(
        "relay-factor",
        "n",
        "Also relay each response through this many members (0 to 5).",
    )
    .or("0"),
    value(
        "timeout",
        "duration",
        "How long each step of rotate waits for members that do not respond.",
    )
    .or("1m"),
];

const PATH: &str = "/v1/operator/keyring";
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The `Status` of a member that gossip has declared dead.
const FAILED: u64 = 4;
const ROTATE_USAGE: &str = "Usage: muster keyring rotate [-timeout=DURATION] [-relay-factor=N]\nReplaces all gossip keys by a new one.";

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
    new_key().map(Report::line)
}

fn new_key() -> Result<String, String> {
    let mut bytes = Vec::with_capacity(32);
    while bytes.len() < 32 {
        bytes.extend_from_slice(&Tokio::random().to_le_bytes());
    }
    Ok(GossipKey::of(&bytes)
        .map_err(|error| error.to_string())?
        .reveal())
}

/// Each action's flag, progress message and HTTP method.
const ACTIONS: [(&str, &str, &str); 5] = [
    ("list", "==> Gathering installed encryption keys...", "GET"),
    (
        "list-primary",
        "==> Gathering installed primary encryption keys...",
        "GET",
    ),
    (
        "install",
        "==> Installing new gossip encryption key...",
        "POST",
    ),
    (
        "use",
        "==> Changing primary gossip encryption key...",
        "PUT",
    ),
    ("remove", "==> Removing gossip encryption key...", "DELETE"),
];

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    if call.args.words.first().is_some_and(|word| word == "rotate") {
        return run_rotate(call);
    }
    call.args.no_words()?;
    if call.args.value("timeout").is_some() {
        return Err("-timeout is only for 'keyring rotate'".to_owned());
    }
    let given = |args: &Args, name: &str| {
        args.is_on(name)
            || args
                .value(name)
                .is_some_and(|text| !text.is_empty() && text != "false")
    };
    let mut asked = ACTIONS.iter().filter(|(name, ..)| given(&call.args, name));
    let (name, first_line, method) = match (asked.next(), asked.next()) {
        (Some(action), None) => *action,
        (Some(_), Some(_)) => return Err("Only a single action is allowed".to_owned()),
        (None, _) => {
            return Err(
                "Usage: muster keyring -list | -list-primary | -install=KEY | -use=KEY | -remove=KEY | rotate\nOne of them is needed; muster keygen generates a key".to_owned()
            );
        }
    };
    if OutputFormat::of(&call.args)? == OutputFormat::Json {
        if method != "GET" {
            return Err(format!(
                "-format=json is for -list and -list-primary, not for -{name}"
            ));
        }
        let rings = call.client()?.json::<Value>(PATH, query(&call.args));
        return rings
            .map(|rings| Report::json(&rings))
            .map_err(|error| format!("error: {error}"));
    }
    // The progress message is printed even if the action fails, as in Consul.
    let done = act(call, name, method);
    let (lines, failure) = match done {
        Ok(lines) => (lines, None),
        Err(error) => (String::new(), Some(format!("error: {error}\n"))),
    };
    let code = u8::from(failure.is_some());
    Ok(Report {
        out: format!("{first_line}\n{lines}").into_bytes(),
        err: failure.unwrap_or_default(),
        code,
    })
}

fn run_rotate(call: &Invocation<'_>) -> CommandResult {
    let mut args = match Args::parse(&call.args.words[1..], &[FLAGS, CLIENT_FLAGS].concat()) {
        Ok(args) => args,
        Err(ArgsError::HelpAsked) => return Ok(Report::line(ROTATE_USAGE)),
        Err(ArgsError::Wrong(why)) => return Err(why),
    };
    args.flags.splice(..0, call.args.flags.iter().cloned());
    args.no_words()?;
    if let Some(other) = FLAGS.iter().find(|flag| {
        !["timeout", "relay-factor"].contains(&flag.name) && args.value(flag.name).is_some()
    }) {
        return Err(format!(
            "-{} cannot be used with rotate\n{ROTATE_USAGE}",
            other.name
        ));
    }
    rotate(&Invocation {
        args,
        env: call.env,
    })
    .map(Report::line)
}

/// Replaces all gossip keys by a new one, and returns a summary. No step begins before every member has acknowledged
/// the last, so an interruption leaves a working cluster, and the next rotation removes what is left over.
pub(super) fn rotate(call: &Invocation<'_>) -> Result<String, String> {
    let list = || decoded::<Vec<Ring>>(&rotation_step(call, "list the keys", "GET", None)?);
    let (old, new): (BTreeSet<String>, _) = (
        list()?
            .into_iter()
            .flat_map(|ring| ring.keys.into_keys())
            .collect(),
        new_key()?,
    );
    rotation_step(call, "install the new key", "POST", Some(&new))?;
    rotation_step(call, "use the new key", "PUT", Some(&new))?;
    for key in &old {
        rotation_step(call, "remove an old key", "DELETE", Some(key))?;
    }
    let rings = list()?;
    if rings
        .iter()
        .flat_map(|ring| ring.keys.keys())
        .any(|key| *key != new)
    {
        return Err(
            "Another key was installed during the rotation: run 'muster keyring rotate' again"
                .to_owned(),
        );
    }
    let members: usize = rings
        .iter()
        .filter(|ring| !ring.wan)
        .map(|ring| ring.num_nodes)
        .sum();
    Ok(format!(
        "All {members} members use only the new gossip key. Agents with -secure or auto_config get it when they enroll. For other new agents, 'muster keyring -list' shows the value for encrypt."
    ))
}

/// Repeats a keyring request until all members have acknowledged it, and returns the response's body.
fn rotation_step(
    call: &Invocation<'_>,
    what: &str,
    method: &'static str,
    key: Option<&str>,
) -> Result<Vec<u8>, String> {
    let (client, deadline) = (
        call.client()?,
        Tokio::now() + call.args.duration("timeout")?.unwrap_or(STEP_TIMEOUT),
    );
    let body = key
        .map(|key| json!({"Key": key}).to_string().into_bytes())
        .unwrap_or_default();
    loop {
        // Checked on both sides of the request, because a member may fail or come back meanwhile.
        let mut why = failed_members(&client)?;
        let mut may_pass = true;

        if why.is_none() {
            let response = client.send(method, PATH, query(&call.args), body.clone())?;
            if response.status == 200 {
                why = failed_members(&client)?;
            } else {
                why = Some(unexpected(&response));
                may_pass = response.error_kind() == Some(ErrorKind::MembersUnreached);
            }
            if why.is_none() {
                return Ok(response.body.to_vec());
            }
        }

        let why = why.unwrap_or_default();
        if !may_pass
            || Tokio::now() >= deadline
            || call
                .env
                .pause(RETRY_PAUSE, &format!("Waiting to {what}: {why}"))
                .is_err()
        {
            return Err(format!(
                "Failed to {what}: {why}\nIt is safe to run 'muster keyring rotate' again."
            ));
        }
    }
}

/// Names the failed members, if there are any. Gossip does not ask them, and they could not come back with an old key.
fn failed_members(client: &Client<'_>) -> Result<Option<String>, String> {
    let members: Vec<Value> = client.json("/v1/agent/members", QueryParams::default())?;
    if members.is_empty() {
        return Err("The token needs keyring:write, and node:read on all nodes to find members that are down".to_owned());
    }
    let failed: Vec<_> = members
        .iter()
        .filter(|member| member["Status"] == FAILED)
        .filter_map(|member| member["Name"].as_str())
        .collect();
    Ok((!failed.is_empty()).then(|| {
        format!(
            "no answer from {}: start each, or remove it with 'muster force-leave'",
            failed.join(", ")
        )
    }))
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
        let body = serde_json::to_vec(&BTreeMap::from([("Key", key)]))
            .map_err(|error| error.to_string())?;
        return client
            .succeed(method, PATH, query, body)
            .map(|_| String::new());
    }
    let rings: Vec<Ring> = client.json(PATH, query)?;
    Ok(rings
        .iter()
        .map(|ring| listed(ring, name == "list-primary"))
        .collect())
}

fn listed(ring: &Ring, primary: bool) -> String {
    let pool = if ring.wan {
        "WAN".to_owned()
    } else {
        format!("{} (LAN)", ring.datacenter)
    };
    let keys = if primary {
        &ring.primary_keys
    } else {
        &ring.keys
    };
    let rows: String = keys
        .iter()
        .map(|(key, count)| format!("  {key} [{count}/{}]\n", ring.num_nodes))
        .collect();
    format!("\n{pool}:\n{rows}")
}
