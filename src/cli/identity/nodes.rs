//! `node list`.

use super::in_datacenter;
use crate::call::Invocation;
use crate::report::{CommandResult, OutputFormat, Report};
use crate::table::{header, table};
use muster_api::identity::ListedIdentity;

pub(super) fn list(call: &Invocation<'_>) -> CommandResult {
    call.args.no_words()?;
    let format = OutputFormat::of(&call.args)?;

    let nodes = call
        .client()?
        .json("/v1/operator/nodes", in_datacenter(call));
    let nodes: Vec<ListedIdentity> =
        nodes.map_err(|e| format!("Error listing enrolled nodes: {e}"))?;
    if format == OutputFormat::Json {
        return Ok(Report::json(&nodes));
    }

    let mut rows = vec![header([
        "Node",
        "Role",
        "Status",
        "Last Renewal",
        "Join Token",
    ])];
    for node in nodes {
        rows.push([
            node.node.to_string(),
            node.role.to_string(),
            node.status,
            node.last_renewal.unwrap_or_else(|| "unknown".to_owned()),
            node.join_token.unwrap_or_default(),
        ]);
    }
    Ok(Report::text(table(&rows)))
}
