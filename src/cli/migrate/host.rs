//! `migrate host`: all that can be done for a host's move while its old agent still runs.
//!
//! The move must be announced: a leave looks the same when a host is retired, and its instances must then go at once.

use super::step;
use crate::args::{FlagSpec, switch, value};
use crate::call::Invocation;
use crate::client::{QueryParams, decoded, path, unexpected};
use crate::report::{CommandResult, OutputFormat, Report};
use muster_api::migration::HostPlace;
use muster_logic::local::RecordFolder;
use muster_model::visible;
use rustix::fs::{Access, access};
use serde_json::{Value, json};
use std::io;
use std::path::Path;

pub(super) const FLAGS: &[FlagSpec] = &[
    switch("back", "The host moves back to Consul."),
    switch(
        "cancel",
        "The host stays where it is: stop keeping its services.",
    ),
    value(
        "data-dir",
        "path",
        "The agent's data directory, to test that this user can take it over.",
    ),
];

/// The files besides registrations that the new agent reads.
const SHARED_FILES: [&str; 4] = [
    "node-id",
    "acl-tokens.json",
    "serf/local.keyring",
    "serf/local.snapshot",
];

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let name = call.args.only_word("NAME")?;
    let format = OutputFormat::of(&call.args)?;
    let is_cancelled = call.args.is_on("cancel");
    if is_cancelled && call.args.is_on("back") {
        return Err("-back and -cancel cannot both be given".to_owned());
    }

    let data_dir = call.args.value("data-dir");
    if let Some(directory) = data_dir {
        check_access(Path::new(directory))?;
    }

    let status = step(call, &format!("host/{}", path(name)), Vec::new(), |_| true)?;
    let host = status
        .hosts
        .iter()
        .find(|host| host.node.eq_ignore_ascii_case(name));
    let is_moving = !is_cancelled && host.is_some_and(|host| host.agent == HostPlace::Moving);
    let locks = if is_moving {
        locks_of(call, name)
    } else {
        Ok(Vec::new())
    };

    if format == OutputFormat::Json {
        let mut json = json!(status);
        json["Locks"] = json!(locks.ok());
        return Ok(Report::json(&json));
    }

    let name = visible(name);
    if is_cancelled {
        return Ok(Report::line(format!("The move of {name} is cancelled.")));
    }
    if !is_moving {
        return Ok(Report::line(format!("{name} has already moved.")));
    }

    let mut lines = vec![format!(
        "Both clusters keep the services of {name} for 5 minutes."
    )];
    if data_dir.is_none() {
        lines.push("File permissions were not tested: run this on the host, as the new agent's user, with -data-dir.".to_owned());
    }
    match locks {
        Ok(locks) if locks.is_empty() => {
            lines.push("It holds no locks. Replace its agent now.".to_owned())
        }
        Ok(locks) => {
            lines.push("Its sessions end with its agent. Hand these locks over to other hosts, then replace the agent:".to_owned());
            lines.extend(locks.iter().map(|key| format!("  {}", visible(key))));
        }
        Err(why) => lines.push(format!(
            "Its locks, which end with its agent, cannot be listed: {why}"
        )),
    }
    Ok(Report::line(lines.join("\n")))
}

/// The keys that the sessions of `node` hold.
fn locks_of(call: &Invocation<'_>, node: &str) -> Result<Vec<String>, String> {
    let client = call.client()?;
    let sessions: Vec<Value> = client.json(
        &format!("/v1/session/node/{}", path(node)),
        QueryParams::default(),
    )?;
    if sessions.is_empty() {
        return Ok(Vec::new());
    }

    // Consul has no index from a session to its keys.
    let response = client.send(
        "GET",
        "/v1/kv/",
        QueryParams::default().with("recurse", true),
        Vec::new(),
    )?;
    let entries: Vec<Value> = match response.status {
        200 => decoded(&response.body)?,
        404 => Vec::new(),
        _ => return Err(unexpected(&response)),
    };

    let held = entries.iter().filter(|entry| {
        sessions
            .iter()
            .any(|session| session["ID"] == entry["Session"])
    });
    Ok(held
        .filter_map(|entry| Some(entry["Key"].as_str()?.to_owned()))
        .collect())
}

/// Fails unless this user can read every file that an agent takes over, and write beside them.
fn check_access(root: &Path) -> Result<(), String> {
    let denied = |path: &Path, error: io::Error| {
        format!(
            "Error: {}: {error}\nNothing was changed. Run the new agent, and this command, as the owner of the data directory: \
             see docs/operate/migrate.md.",
            path.display()
        )
    };
    let test = |path: &Path, needed| match access(path, needed) {
        Err(rustix::io::Errno::NOENT) if path != root => Ok(false),
        tested => tested
            .map(|()| true)
            .map_err(|error| denied(path, error.into())),
    };
    let everything = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;

    test(root, everything)?;
    test(&root.join("serf"), everything)?;
    for file in SHARED_FILES {
        test(&root.join(file), Access::READ_OK)?;
    }

    for folder in RecordFolder::ALL.map(|folder| root.join(folder.path())) {
        if !test(&folder, everything)? {
            continue;
        }
        for entry in std::fs::read_dir(&folder).map_err(|error| denied(&folder, error))? {
            test(
                &entry.map_err(|error| denied(&folder, error))?.path(),
                Access::READ_OK,
            )?;
        }
    }
    Ok(())
}
