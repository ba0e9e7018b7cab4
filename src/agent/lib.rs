//! Layer 5: the drivers and listeners of a running agent. `muster-assembly` puts them together.
//!
//! This crate may use all lower layers, and no feature. All its I/O goes through the `Runtime`.
//!
//! A directory imports only those before it: `wire`, `support`, `gossip`, `cluster`, `node`, `discover`, `identity`,
//! `http`, `dns`.

#[doc(hidden)]
pub mod cluster;
pub mod discover;
#[doc(hidden)]
pub mod dns;
pub mod gossip;
pub mod http;
#[doc(hidden)]
pub mod identity;
#[doc(hidden)]
pub mod node;
#[doc(hidden)]
pub mod support;
#[doc(hidden)]
pub mod wire;

pub use support::logging::public_target;
