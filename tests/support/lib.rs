//! What the tests of several crates share. It uses only the standard library.

pub mod skip;
