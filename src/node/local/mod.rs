//! The agent's local registrations: the source of truth for its node, to which the catalog is synced.
//!
//! [`Local`] is pure. Each call returns [`Effects`]: files to write, inputs for the check runner and rows to sync. It
//! is cheap to clone, so the driver changes a copy and adopts it only after the files are written.

mod alias;
mod catalog;
mod change;
mod check_ids;
mod edit;
mod effects;
mod fingerprint;
pub mod lint;
mod maintenance;
mod overlay;
mod record;
mod registry;
mod reload;
mod resume;
mod rows;
mod standing;
mod state;
mod tag_checks;
#[cfg(test)]
mod tests;
mod view;

pub use alias::{AliasTarget, alias_target, verdict_of_rows};
pub use catalog::kind;
pub use change::{LocalChange, LocalError, Maintenance, OtherChecks};
pub use effects::{Effects, FileChange, RecordFile, RecordFolder, TouchedRegistration};
pub use fingerprint::{content_hash, definition_hash};
pub use lint::{Lint, lint, lint_kinds};
pub use maintenance::{
    CATALOG_MAINTENANCE, NODE_MAINTENANCE, SERVICE_MAINTENANCE, is_maintenance, maintenance_of,
};
pub use overlay::OwnVerdicts;
pub use record::{CheckState, LifeSign, RecordError, SignOfLife, StoredRecord};
pub use registry::{Local, LocalSettings, MAX_CHECKS, MAX_REPEATED_BYTES, MAX_SERVICES};
pub use rows::{check_row, service_row};
pub use standing::ServiceStanding;
pub use state::FRESH;
pub use tag_checks::MAX_TAG_CHECKS;
pub use view::{
    CONTAINER_KEY, Embedding, LocalCheck, LocalService, LocalView, REGISTRATION_KEY,
    RegistrationOrigin,
};
