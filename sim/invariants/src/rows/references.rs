//! C9: instances, checks and sessions have their node, and a check of an instance has its instance.

use super::Rows;

pub(super) fn violation(rows: &Rows) -> Option<(&'static str, String)> {
    let mut nodes = rows
        .services
        .keys()
        .chain(rows.checks.keys())
        .map(|(node, _)| node)
        .chain(rows.sessions.values());
    let without_node = nodes
        .find(|node| !rows.nodes.contains_key(*node))
        .map(|node| format!("the node {node} is gone, and has rows"));
    let without_instance = rows
        .checks
        .iter()
        .find_map(|((node, check), (service, _))| {
            let is_missing = !service.is_empty()
                && !rows.services.contains_key(&(node.clone(), service.clone()));
            is_missing.then(|| {
                format!("the instance {service} of {node} is gone, and has the check {check}")
            })
        });
    Some(("C9-rows-have-owners", without_node.or(without_instance)?))
}
