//! `operator raft`: Raft peers and leadership.

use crate::args::{FlagSpec, value};
use crate::call::Invocation;
use crate::client::{QueryParams, ServerFlags};
use crate::report::{CommandResult, OutputFormat, Report};
use crate::table::{header, table};
use serde::{Deserialize, Serialize};

pub(crate) const REMOVE_FLAGS: &[FlagSpec] = &[
    value("address", "host:port", "Address of the server to remove."),
    value("id", "id", "ID of the server to remove."),
];

pub(crate) const TRANSFER_FLAGS: &[FlagSpec] =
    &[value("id", "id", "ID of the new leader.").or("chosen by the leader")];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PeerList {
    servers: Vec<ListedServer>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ListedServer {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    leader: bool,
    voter: bool,
    #[serde(default)]
    protocol_version: String,
}

pub(crate) fn list_peers(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let format = OutputFormat::of(&call.args)?;
    let query = QueryParams::default().with_server_flags(&call.args);
    let found: PeerList = call
        .client()?
        .json("/v1/operator/raft/configuration", query)
        .map_err(|e| format!("Error getting peers: {e}"))?;
    if format == OutputFormat::Json {
        return Ok(Report::json(&found.servers));
    }
    let mut rows = vec![header([
        "Node",
        "ID",
        "Address",
        "State",
        "Voter",
        "RaftProtocol",
    ])];
    for server in found.servers {
        let state = if server.leader { "leader" } else { "follower" };
        rows.push([
            server.node,
            server.id,
            server.address,
            state.to_owned(),
            server.voter.to_string(),
            server.protocol_version,
        ]);
    }
    Ok(Report::text(table(&rows)))
}

pub(crate) fn remove_peer(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let (parameter, what, value) = match (call.args.value("id"), call.args.value("address")) {
        (Some(id), None) => ("id", "id", id),
        (None, Some(address)) => ("address", "address", address),
        (Some(_), Some(_)) => {
            return Err(
                "Error removing peer: cannot remove peer both by id and address".to_owned(),
            );
        }
        (None, None) => {
            return Err(
                "Error removing peer: an address or id is required for the peer to remove"
                    .to_owned(),
            );
        }
    };
    let query = QueryParams::default()
        .with(parameter, value)
        .with_some("dc", call.args.value("datacenter"));
    let answer = call
        .client()?
        .succeed("DELETE", "/v1/operator/raft/peer", query, Vec::new());
    answer.map_err(|e| format!("Error removing peer: {e}"))?;
    Ok(Report::line(format!("Removed peer with {what} {value:?}")))
}

pub(crate) fn transfer_leader(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let query = QueryParams::default()
        .with_some("id", call.args.value("id"))
        .with_some("dc", call.args.value("datacenter"));
    let answer = call.client()?.succeed(
        "POST",
        "/v1/operator/raft/transfer-leader",
        query,
        Vec::new(),
    );
    answer.map_err(|e| format!("Error transferring leadership: {e}"))?;
    Ok(Report::line("Success"))
}
