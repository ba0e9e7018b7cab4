//! Per-reader visibility of catalog rows.
//!
//! Most results are lists, which are filtered afterwards. That is not enough for a query that aggregates, picks one row
//! or sorts by one: a hidden row would leak into the result.

use muster_state::nodes::Node;
use muster_state::services::Service;

/// Which nodes and services a reader may see. An instance needs both.
pub trait VisibleRows {
    /// Whether the node is visible.
    fn has_node(&self, node: &Node) -> bool;

    /// Whether the service is visible, regardless of its node.
    fn has_service(&self, service: &Service) -> bool;

    /// Whether the instance is visible.
    fn has_instance(&self, node: &Node, service: &Service) -> bool {
        self.has_node(node) && self.has_service(service)
    }
}

/// A reader without restrictions.
pub(super) struct AllRows;

impl VisibleRows for AllRows {
    fn has_node(&self, _: &Node) -> bool {
        true
    }

    fn has_service(&self, _: &Service) -> bool {
        true
    }
}
