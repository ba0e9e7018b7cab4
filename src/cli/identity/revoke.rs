//! `node revoke`.

use super::rotate;
use crate::args::{FlagSpec, switch, value};
use crate::call::Invocation;
use crate::client::{QueryParams, decoded, path};
use crate::keyring;
use crate::report::{CommandResult, Report};
use muster_api::identity::{LAUNCH_TEMPLATE, NodeRevocation};
use serde_json::Value;
use std::fmt::Write;
use std::io;
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] = &[
    switch(
        "compromised",
        "Also replace every secret of the cluster that the node knew.",
    ),
    switch("force", "Revoke a name that the cluster does not know."),
    switch("rotate-gossip-key", "Then rotate the gossip key.").or("ask on a terminal"),
    value(
        "timeout",
        "duration",
        "How long each step of a rotation waits for all members.",
    )
    .or("1m"),
];

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A revoked agent notices it and leaves within this many polls.
const MAX_POLLS: usize = 20;

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let name = call.args.only_word("NAME")?;
    call.args.duration("timeout")?;
    if call.args.is_on("compromised") {
        return recover(call, name);
    }

    let mut text =
        format!("Revoked node {name}. It gets no new certificate without an unused join token.\n");
    for warning in revoke(call, "revoke", name)?.warnings {
        let _ = writeln!(text, "{warning}");
    }
    text += "It still has the gossip key, which must be rotated.\n";

    let asks = call.args.value("rotate-gossip-key").is_none() && call.env.stdin_is_terminal();
    let is_wanted = call.args.is_on("rotate-gossip-key")
        || asks
            && call
                .env
                .confirm(&(std::mem::take(&mut text) + "Rotate it now?"));
    if !is_wanted {
        let program = call.env.program();
        return Ok(Report::line(format!(
            "{text}To do that, run: {program} node revoke -rotate-gossip-key {name}"
        )));
    }

    let rotated = remove_member(call, name).and_then(|()| keyring::rotate(call));
    Ok(after(text, rotated))
}

/// Revokes a stolen node, and replaces what it knew. Each step can be repeated.
fn recover(call: &Invocation<'_>, name: &str) -> CommandResult {
    if call.args.value("rotate-gossip-key").is_some() && !call.args.is_on("rotate-gossip-key") {
        return Err("-compromised always rotates the gossip key".to_owned());
    }

    check_agent(call, name)?;

    let old_root = active_root(call);
    let tasks = revoke(call, "compromised", name)?.warnings;
    // The next run no longer knows the node's join token, and this one may be interrupted.
    for task in tasks.iter().filter(|task| task.contains(LAUNCH_TEMPLATE)) {
        let _ = io::Write::write_fmt(&mut io::stderr(), format_args!("{task}\n"));
    }

    let mut text = format!("Revoked node {name}.\n");
    let replaced = replace_secrets(call, name, old_root.as_deref(), &mut text);

    text += "\nWhat you must still do:\n";
    for (number, task) in (1..).zip(tasks) {
        let _ = writeln!(text, "  {number}. {task}");
    }

    let program = call.env.program();
    Ok(match replaced {
        Ok(()) => Report::text(text),
        Err(why) => after(
            text,
            Err(format!(
                "{why}\nNot every secret is replaced yet: run '{program} node revoke -compromised {name}' again."
            )),
        ),
    })
}

/// Refuses an agent through which the later steps would fail. One that does not answer fails the first.
fn check_agent(call: &Invocation<'_>, name: &str) -> Result<(), String> {
    let own: Value = call
        .client()?
        .json("/v1/agent/self", QueryParams::default())
        .unwrap_or_default();
    let config = &own["Config"];

    if config["NodeName"]
        .as_str()
        .is_some_and(|it| it.eq_ignore_ascii_case(name))
    {
        return Err(format!(
            "This agent is {name} itself, which must not be trusted: give -http-addr of another server. Nothing was changed."
        ));
    }
    if config["Server"] == false && own["Stats"]["serf_lan"]["encrypted"] != "false" {
        return Err(
            "Only a server can rotate the gossip key: give -http-addr of one. Nothing was changed."
                .to_owned(),
        );
    }
    Ok(())
}

/// Adds a line to `done` for each step.
fn replace_secrets(
    call: &Invocation<'_>,
    name: &str,
    old_root: Option<&str>,
    done: &mut String,
) -> Result<(), String> {
    remove_member(call, name)?;

    let root = rotate::finish(call)?.active_root;
    if old_root == Some(&root) {
        let _ = writeln!(
            done,
            "No revoked server has the key of the CA's root {root}, or a valid agent token."
        );
    } else {
        let _ = writeln!(
            done,
            "Every member uses the new root {root}, and has a new agent token."
        );
    }

    // A cluster with `auto_encrypt` may gossip in plaintext.
    let own: Value = call
        .client()?
        .json("/v1/agent/self", QueryParams::default())?;
    if own["Stats"]["serf_lan"]["encrypted"] == "false" {
        *done += "Gossip is not encrypted, so the node can still join the pool.\n";
    } else {
        let _ = writeln!(done, "{}", keyring::rotate(call)?);
    }
    Ok(())
}

fn active_root(call: &Invocation<'_>) -> Option<String> {
    let roots: Value = call
        .client()
        .ok()?
        .json("/v1/connect/ca/roots", QueryParams::default())
        .ok()?;
    Some(roots["ActiveRootID"].as_str()?.to_owned())
}

/// The report of the last step, preceded by `text`.
fn after(text: String, last_step: Result<String, String>) -> Report {
    let report = last_step.map_or_else(Report::failed, Report::line);
    Report {
        out: [text.into_bytes(), report.out].concat(),
        ..report
    }
}

/// Idempotent, so it also serves to poll the member's status.
fn revoke(call: &Invocation<'_>, route: &str, name: &str) -> Result<NodeRevocation, String> {
    let query = QueryParams::default().with_some("force", call.args.is_on("force").then_some(true));
    let target = format!("/v1/operator/node/{route}/{}", path(name));

    let answer = call.client()?.succeed("PUT", &target, query, Vec::new());
    decoded(&answer.map_err(|e| format!("Error revoking the node: {e}"))?)
}

/// New keys travel by gossip, so the node must be out of the pool first.
fn remove_member(call: &Invocation<'_>, name: &str) -> Result<(), String> {
    for _ in 0..MAX_POLLS {
        match revoke(call, "revoke", name)?.member_status.as_deref() {
            None => {
                return call
                    .env
                    .pause(
                        POLL_INTERVAL,
                        "Waiting for all members to learn that it has left",
                    )
                    .map_err(|error| error.to_string());
            }
            Some("failed") => {
                _ = call.client()?.succeed(
                    "PUT",
                    &format!("/v1/agent/force-leave/{}", path(name)),
                    QueryParams::default(),
                    Vec::new(),
                )?
            }
            Some(_) => {}
        }
        call.env
            .pause(POLL_INTERVAL, &format!("Waiting for {name} to leave"))
            .map_err(|error| error.to_string())?;
    }
    Err(format!(
        "{name} is still a member, and would receive the new gossip key. Stop it or cut it off the network, and run this command again."
    ))
}
