//! Case folding of node and service names.

use muster_model::NodeName;
use muster_model::heap_size_by_fields;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;

/// Folds a node name for comparison.
pub fn fold(name: &str) -> Arc<str> {
    name.to_lowercase().into()
}

/// Folds a service name for comparison. Most are already folded and are borrowed.
pub fn folded(name: &str) -> Cow<'_, str> {
    match name
        .bytes()
        .all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase())
    {
        true => Cow::Borrowed(name),
        false => Cow::Owned(name.to_lowercase()),
    }
}

/// Like `folded`, for a shared name.
pub(super) fn folded_shared(name: &Arc<str>) -> Arc<str> {
    match folded(name) {
        Cow::Borrowed(_) => name.clone(),
        Cow::Owned(folded) => folded.into(),
    }
}

/// A node's name and its folded form, shared by all rows of the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "NodeName", into = "NodeName")]
pub(crate) struct NodeKey {
    pub(super) name: NodeName,
    pub(super) folded: Arc<str>,
}

impl From<NodeName> for NodeKey {
    fn from(name: NodeName) -> NodeKey {
        NodeKey {
            folded: fold(name.as_str()),
            name,
        }
    }
}

impl From<NodeKey> for NodeName {
    fn from(home: NodeKey) -> NodeName {
        home.name
    }
}

heap_size_by_fields!(NodeKey { name, folded });
