//! Per-reader visibility of catalog rows.
//!
//! Hidden rows are skipped while a result is built. They would cost memory, and leak into the result of a query that
//! aggregates, picks one row or sorts by one.

use super::{Answer, Rows};
use muster_state::IndexMarks;
use muster_state::checks::Check;
use muster_state::nodes::Node;
use muster_state::services::Service;
use muster_state::sessions::Session;
use std::cell::Cell;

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

    /// Whether the check is visible.
    fn has_check(&self, _check: &Check) -> bool {
        true
    }

    /// Whether a service of this name is visible.
    fn has_service_name(&self, _name: &str) -> bool {
        true
    }

    /// Whether the key is visible.
    fn has_key(&self, _key: &[u8]) -> bool {
        true
    }

    /// Whether the session is visible.
    fn has_session(&self, _session: &Session) -> bool {
        true
    }
}

/// Remembers whether a list has skipped a hidden row.
#[derive(Default)]
pub(super) struct SkippedRows(Cell<bool>);

impl SkippedRows {
    /// Returns `is_visible`.
    pub(super) fn keeps(&self, is_visible: bool) -> bool {
        if !is_visible {
            self.0.set(true);
        }
        is_visible
    }

    pub(super) fn has_any(&self) -> bool {
        self.0.get()
    }

    /// The answer of that list.
    pub(super) fn answer(&self, marks: IndexMarks, rows: Rows) -> Answer {
        Answer {
            filtered: self.0.get(),
            ..Answer::new(marks, rows)
        }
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
