//! Tests that step complete gossip state machines.

mod claimants;
mod clusters;
mod events;
mod fleet;
mod leaving;
mod net;
mod order;
mod probing;
mod questions;
mod random;
mod recovery;
mod refuting;
mod releases;
mod story;
mod syncing;
mod wire;
