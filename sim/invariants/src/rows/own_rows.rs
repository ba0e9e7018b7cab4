//! C8: an agent's anti-entropy changes no instance or check of another node.

use super::Rows;
use muster_model::NodeId;

pub(super) fn violation(
    before: &Rows,
    after: &Rows,
    (id, name): (NodeId, &str),
) -> Option<(&'static str, String)> {
    let services = before
        .services
        .keys()
        .chain(after.services.keys())
        .filter(|key| before.services.get(*key) != after.services.get(*key));
    let checks = before
        .checks
        .keys()
        .chain(after.checks.keys())
        .filter(|key| before.checks.get(*key) != after.checks.get(*key));
    // An agent owns the rows under its current name and under its previous one.
    let (node, row) = services
        .chain(checks)
        .find(|(node, _)| node != name && before.nodes.get(node) != Some(&Some(id)))?;
    Some((
        "C8-own-rows",
        format!("a write of the agent {name} changed {row} of the node {node}"),
    ))
}
