//! Layer 3: what the leader decides by itself: which nodes are alive, which servers vote, and what has expired.
//!
//! This crate may use `node` and what is below it.

pub mod autopilot;
pub mod expiry;
pub mod liveness;
pub mod reconcile;
