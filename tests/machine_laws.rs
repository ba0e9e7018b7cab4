//! Property tests of the [`muster_model::Machine`] contract.

#[path = "machine_laws/mod.rs"]
mod machine_laws;
