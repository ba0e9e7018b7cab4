//! C10: a node ID has one name, also when the node is renamed.

use super::Rows;
use std::collections::BTreeMap;

pub(super) fn violation(rows: &Rows) -> Option<(&'static str, String)> {
    let mut names = BTreeMap::new();
    let (first, second) = rows
        .nodes
        .iter()
        .find_map(|(name, id)| Some((names.insert((*id)?, name)?, name)))?;
    Some((
        "C10-one-name",
        format!("the catalog has one node ID under the names {first} and {second}"),
    ))
}
