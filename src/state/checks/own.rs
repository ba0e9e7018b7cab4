//! The checks of one instance or node, stored next to its row for fast reads.

use super::Check;
use std::sync::Arc;

/// Checks ordered by ID, optimized for none or one. Takes 16 bytes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) enum OwnChecks {
    /// No check.
    #[default]
    None,
    /// One check.
    One(Arc<Check>),
    /// More than one.
    Many(Arc<Vec<Arc<Check>>>),
}

impl OwnChecks {
    /// The checks, ordered by ID.
    pub(crate) fn as_slice(&self) -> &[Arc<Check>] {
        match self {
            OwnChecks::None => &[],
            OwnChecks::One(check) => std::slice::from_ref(check),
            OwnChecks::Many(checks) => checks,
        }
    }
}

impl FromIterator<Arc<Check>> for OwnChecks {
    fn from_iter<I: IntoIterator<Item = Arc<Check>>>(checks: I) -> OwnChecks {
        let mut checks = checks.into_iter();
        match (checks.next(), checks.next()) {
            (None, _) => OwnChecks::None,
            (Some(check), None) => OwnChecks::One(check),
            (Some(first), Some(second)) => OwnChecks::Many(Arc::new(
                [first, second].into_iter().chain(checks).collect(),
            )),
        }
    }
}
