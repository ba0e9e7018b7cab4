//! Step-by-step tests of the state machine.

mod critical;
mod outage;
mod random;
mod runs;
mod story;
mod trees;
mod ttl;
pub(crate) mod world;
