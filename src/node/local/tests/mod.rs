//! Tests of the local registry.

mod aliases;
mod check_ids;
mod lints;
mod random;
mod registering;
mod reloading;
mod resuming;
pub(in crate::local) mod world;
