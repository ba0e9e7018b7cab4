//! `migrate host`: all that can be done for a host's move while its old agent still runs.
//!
//! The move must be announced: a leave looks the same when a host is retired, and its instances must then go at once.

use super::locks::EndingLocks;
use super::new_agent::{NewAgent, StartRehearsal};
use super::{step, time_limit};
use crate::args::{FlagSpec, switch, value};
use crate::call::Invocation;
use crate::client::path;
use crate::report::{CommandResult, OutputFormat, Report};
use muster_api::migration::HostPlace;
use muster_model::visible;
use muster_node::local::RecordFolder;
use rustix::fs::{Access, access};
use serde_json::json;
use std::io;
use std::path::Path;

pub(super) const FLAGS: &[FlagSpec] = &[
    switch("back", "The host moves back to Consul."),
    switch(
        "cancel",
        "The host stays where it is: stop keeping its services.",
    ),
    value(
        "config-dir",
        "dir",
        "The new agent's configuration, to rehearse its start. May be repeated.",
    ),
    value("config-file", "file", "Likewise, for one file."),
    value(
        "data-dir",
        "path",
        "The agent's data directory, to test that this user can take it over.",
    )
    .or("that of the configuration"),
    switch("force", "Announce the move although the rehearsal fails."),
    value(
        "hcl",
        "string",
        "Settings that the new agent gets from its flags. May be repeated.",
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

    let agent = NewAgent::of(&call.args)?;
    if let Some(directory) = &agent.data_dir {
        check_access(directory)?;
    }

    let mut rehearsal = StartRehearsal::default();
    if !is_cancelled && !call.args.is_on("back") {
        rehearsal = agent.rehearse(call, name)?;
    }
    if !rehearsal.obstacles.is_empty() && !call.args.is_on("force") {
        let lines = rehearsal
            .obstacles
            .iter()
            .map(|why| format!("\n  {}", visible(why)));
        return Err(format!(
            "Error: the new agent would fail on this host:{}\nNothing was changed. Keep Consul's agent running, and correct that.",
            String::from_iter(lines)
        ));
    }

    // Before the move is announced, because it may take much of the bridge's time.
    let mut locks = EndingLocks::None;
    if !is_cancelled {
        locks = EndingLocks::of(call, &[name], time_limit(call)?);
    }

    let status = step(call, &format!("host/{}", path(name)), Vec::new(), |_| true)?;
    let host = status
        .hosts
        .iter()
        .find(|host| host.node.eq_ignore_ascii_case(name));
    let is_moving = !is_cancelled && host.is_some_and(|host| host.agent == HostPlace::Moving);
    if !is_moving {
        locks = EndingLocks::None;
    }

    let warnings = [rehearsal.obstacles, rehearsal.warnings].concat();
    if format == OutputFormat::Json {
        let keys = locks
            .listed()
            .map(|all| Vec::from_iter(all.iter().map(|it| &it.key)));
        let mut json = json!(status);
        json["Locks"] = json!(keys);
        json["Warnings"] = json!([status.warnings, warnings].concat());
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
    lines.extend(
        warnings
            .iter()
            .map(|it| format!("Warning: {}", visible(it))),
    );
    lines.extend(next_step(&locks));
    Ok(Report::line(lines.join("\n")))
}

fn next_step(locks: &EndingLocks) -> Vec<String> {
    if let EndingLocks::Unlisted { why, .. } = locks {
        return vec![format!(
            "Its locks, which end with its agent, cannot be listed: {}",
            visible(why)
        )];
    }

    let keys = locks.listed().unwrap_or_default();
    if keys.is_empty() {
        return vec!["It holds no locks. Replace its agent now.".to_owned()];
    }

    let mut lines = vec![
        "Its sessions end with its agent. Hand these locks over to other hosts, then replace the agent:".to_owned(),
    ];
    lines.extend(keys.iter().map(|lock| format!("  {}", visible(&lock.key))));
    lines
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
