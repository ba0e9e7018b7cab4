//! What the tests and benchmarks of several crates share.

pub mod agent;
pub mod skip;
