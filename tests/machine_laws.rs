//! Property tests of the [`muster::model::Machine`] contract.

#[path = "machine_laws/mod.rs"]
mod machine_laws;
