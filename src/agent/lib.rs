//! Layer 5: the drivers and listeners of a running agent. `muster-assembly` puts them together.
//!
//! This crate may use all lower layers, and no feature. All its I/O goes through the `Runtime`.
//!
//! A directory imports only those before it: `wire`, `support`, `reads`, `gossip`, `cluster`, `node`, `discover`,
//! `identity`, `http`, `dns`.

pub mod cluster;
pub mod discover;
pub mod dns;
pub mod gossip;
pub mod http;
pub mod identity;
pub mod node;
pub mod reads;
pub mod support;
pub mod wire;

pub use support::logging::public_target;
