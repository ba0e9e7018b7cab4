//! Layer 3: what one agent has registered, and what it writes to the catalog.
//!
//! This crate may use `query` and what is below it.

pub mod access;
pub mod antientropy;
pub mod audit;
pub mod events;
pub mod local;
pub mod watches;
