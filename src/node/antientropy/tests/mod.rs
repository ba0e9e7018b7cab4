//! Tests that step the anti-entropy state machine.

mod failing;
mod following;
mod late;
mod random;
mod restart;
mod story;
mod syncing;
mod world;
