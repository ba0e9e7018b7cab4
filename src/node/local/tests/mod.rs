//! Tests of the local registry.

mod aliases;
mod check_ids;
mod edits;
mod lints;
mod random;
mod registering;
mod reloading;
mod resuming;
mod tag_checks;
pub(in crate::local) mod world;
