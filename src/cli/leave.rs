//! `leave` and `force-leave`: remove this agent, or a failed member, from the cluster.

use super::args::{FlagSpec, switch};
use super::call::Invocation;
use super::client::{QueryParams, decoded, path};
use super::report::{CommandResult, Report};
use muster_api::identity::NodeRevocation;

pub(super) const FORCE_FLAGS: &[FlagSpec] = &[
    switch(
        "prune",
        "Also remove the member from the member list, and revoke a server of a -secure cluster.",
    ),
    switch(
        "wan",
        "Act on the WAN pool. NODE may be '*.DATACENTER', for all its servers.",
    ),
];

pub(super) fn run(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let answer =
        call.client()?
            .succeed("PUT", "/v1/agent/leave", QueryParams::default(), Vec::new());
    answer.map_err(|e| format!("Error leaving: {e}"))?;
    Ok(Report::line("Graceful leave complete"))
}

pub(super) fn force(call: &Invocation<'_>) -> CommandResult {
    let [node] = call.args.words.as_slice() else {
        return Err("A single node name must be specified to force-leave.".to_owned());
    };
    let query = QueryParams::default()
        .with_some("prune", call.args.is_on("prune").then_some("1"))
        .with_some("wan", call.args.is_on("wan").then_some("1"));
    let answer = call.client()?.succeed(
        "PUT",
        &format!("/v1/agent/force-leave/{}", path(node)),
        query,
        Vec::new(),
    );
    let body = answer.map_err(|e| format!("Error force leaving: {e}"))?;
    if body.is_empty() {
        return Ok(Report::default());
    }

    let mut lines = decoded::<NodeRevocation>(&body)?.warnings;
    lines.insert(
        0,
        format!("Revoked the server {node}. It needs a new join token to return."),
    );
    Ok(Report::line(lines.join("\n")))
}
