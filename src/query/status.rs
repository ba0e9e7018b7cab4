//! The health of an instance.

use muster_model::{CatalogStatus, CheckStatus};

/// The worst status among an instance's checks. A custom catalog status counts as a warning.
pub fn worst_status<'a>(statuses: impl Iterator<Item = &'a CatalogStatus>) -> CheckStatus {
    let known = statuses.map(|status| {
        if let CatalogStatus::Known(status) = status {
            *status
        } else {
            CheckStatus::Warning
        }
    });
    known.max().unwrap_or(CheckStatus::Passing)
}
