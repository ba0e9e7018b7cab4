//! The agent's belief about what the catalog holds for its node.

use muster_model::{Instant, ServiceSpec};
use muster_state::checks::CheckSpec;
use muster_state::nodes::NodeSpec;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The believed state of one row.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) enum Belief<T> {
    /// Never read, or the outcome of the last write is unknown.
    #[default]
    Unknown,
    /// The row does not exist.
    Absent,
    /// The row exists.
    Is {
        row: T,
        /// When it was last read or written.
        since: Instant,
    },
}

impl<T: PartialEq> Belief<T> {
    /// Whether the catalog is known to hold exactly `wanted`.
    pub fn is(&self, wanted: &T) -> bool {
        matches!(self, Belief::Is { row, .. } if row == wanted)
    }

    pub fn row(&self) -> Option<&T> {
        match self {
            Belief::Is { row, .. } => Some(row),
            Belief::Unknown | Belief::Absent => None,
        }
    }
}

/// Whether the catalog has been read yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum CatalogRead {
    /// Unlisted rows are unknown.
    #[default]
    Never,
    /// Unlisted rows are absent.
    Once,
}

/// The believed state of all rows.
#[derive(Debug, Default)]
pub(super) struct Beliefs {
    pub read: CatalogRead,
    pub node: Belief<NodeSpec>,
    pub services: BTreeMap<Arc<str>, Belief<ServiceSpec>>,
    pub checks: BTreeMap<Arc<str>, Belief<CheckSpec>>,
}

impl Beliefs {
    pub fn service(&self, id: &str) -> &Belief<ServiceSpec> {
        // This matters with `enable_tag_override`: an absent service is written with its local tags, but writing an
        // unknown one could overwrite the catalog's.
        self.services.get(id).unwrap_or(match self.read {
            CatalogRead::Never => &Belief::Unknown,
            CatalogRead::Once => &Belief::Absent,
        })
    }

    pub fn check(&self, id: &str) -> &Belief<CheckSpec> {
        self.checks.get(id).unwrap_or(match self.read {
            CatalogRead::Never => &Belief::Unknown,
            CatalogRead::Once => &Belief::Absent,
        })
    }
}
