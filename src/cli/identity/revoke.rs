//! `node revoke`.

use crate::api::identity::NodeRevocation;
use crate::cli::args::{FlagSpec, switch};
use crate::cli::call::Invocation;
use crate::cli::client::{QueryParams, decoded, path};
use crate::cli::keyring;
use crate::cli::report::{CommandResult, Report};
use std::time::Duration;

pub(super) const FLAGS: &[FlagSpec] = &[
    switch("force", "Revoke a name that the cluster does not know."),
    switch("rotate-gossip-key", "Then rotate the gossip key.").or("ask on a terminal"),
];

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A revoked agent notices it and leaves within this many polls.
const MAX_POLLS: usize = 20;

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    let name = call.args.only_word("NAME")?;
    let warnings: String = revoke(call, name)?
        .warnings
        .iter()
        .map(|warning| format!("{warning}\n"))
        .collect();
    let mut text = format!(
        "Revoked node {name}. It gets no new certificate without a new join token.\n{warnings}It still has the gossip key, which must be rotated.\n"
    );
    let asks = call.args.value("rotate-gossip-key").is_none() && call.env.stdin_is_terminal();
    if !(call.args.is_on("rotate-gossip-key")
        || asks
            && call
                .env
                .confirm(&(std::mem::take(&mut text) + "Rotate it now?")))
    {
        return Ok(Report::line(format!(
            "{text}To do that, run: {} node revoke -rotate-gossip-key {name}",
            call.env.program()
        )));
    }
    let rotated = remove_member(call, name)
        .and_then(|()| keyring::rotate(call))
        .map_or_else(Report::failed, Report::line);
    Ok(Report {
        out: [text.into_bytes(), rotated.out].concat(),
        ..rotated
    })
}

/// Idempotent, so it also serves to poll the member's status.
fn revoke(call: &Invocation<'_>, name: &str) -> Result<NodeRevocation, String> {
    let query = QueryParams::default().with_some("force", call.args.is_on("force").then_some(true));
    let answer = call.client()?.succeed(
        "PUT",
        &format!("/v1/operator/node/revoke/{}", path(name)),
        query,
        Vec::new(),
    );
    decoded(&answer.map_err(|e| format!("Error revoking the node: {e}"))?)
}

/// New keys travel by gossip, so the node must be out of the pool first.
fn remove_member(call: &Invocation<'_>, name: &str) -> Result<(), String> {
    for _ in 0..MAX_POLLS {
        match revoke(call, name)?.member_status.as_deref() {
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
