//! Property tests of the [`muster::model::Machine`] contract, for every state machine.

#[path = "machine_laws/mod.rs"]
mod machine_laws;
