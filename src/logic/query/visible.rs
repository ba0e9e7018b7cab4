//! The rows of the catalog that count for one reader.
//!
//! Most answers are lists, and hidden rows are taken out of them afterwards. That will not do where a query sums rows
//! up, picks one, or sorts by one: a hidden row would show in the result.

use crate::state::nodes::Node;
use crate::state::services::Service;

/// Which nodes and services a reader may see. An instance needs both.
pub trait VisibleRows {
    /// Whether the node counts.
    fn has_node(&self, node: &Node) -> bool;

    /// Whether the service counts, on whichever node.
    fn has_service(&self, service: &Service) -> bool;

    /// Whether the instance counts.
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
