//! External nodes whose rows are kept up by whoever holds a lock, as in `muster kubernetes sync`.

use super::Inquiry;
use muster_api::explain::Severity;
use muster_state::nodes::Node;

/// The node's metadata that names the lock's key.
const LOCK_META: &str = "external-sync-lock";

pub(crate) fn sync_lock_of(node: &Node) -> Option<&str> {
    node.spec.meta.get(LOCK_META).map(String::as_str)
}

impl Inquiry {
    pub(crate) fn report_sync_down(&mut self, node: &str, key: &str) {
        let summary = format!(
            "The instances on {node} are no longer kept up: no sync holds the lock {key}. They are served as they were last seen."
        );
        self.add(Severity::Warning, "sync-down", summary)
            .about(node, "")
            .advise(
                "Start 'muster kubernetes sync'. If it runs, its log says why it cannot reach the API server or the catalog. \
                 If that cluster is gone for good, deregister the node.",
            );
    }
}
