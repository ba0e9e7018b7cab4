//! Muster: service discovery, health checking, configuration and coordination in one binary.
//!
//! The layers, from the bottom (see `ARCHITECTURE.md`): [`model`], [`config`], [`acl`]; the sans-IO state machines
//! [`gossip`], [`health`], [`state`] and [`watch`], and [`filter`]; [`api`]; [`logic`] and [`dns`]; [`runtime`],
//! [`tls`], [`rpc`] and [`raft`]; [`agent`]; [`cli`]. A layer imports only lower ones.
//!
//! Other crates are meant to use [`cli::run`] for the whole program, [`agent`], [`config`] and [`runtime`] to embed an
//! agent, and the types of [`model`]. The other modules are public for the simulator, benchmarks and fuzz targets.

pub mod acl;
pub mod agent;
pub mod api;
pub mod cli;
pub mod config;
pub mod dns;
pub mod filter;
pub mod gossip;
pub mod health;
pub mod logic;
pub mod model;
pub mod raft;
pub mod rpc;
pub mod runtime;
pub mod state;
pub mod tls;
mod ui;
pub mod watch;

#[cfg(test)]
#[path = "../tests/support/skip.rs"]
mod skip;

/// Muster's release number.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The Consul version whose API Muster implements. Clients use it for feature detection.
pub const CONSUL_VERSION: &str = "1.10.11";

/// Keeps the released name of a public constant as a deprecated alias.
macro_rules! renamed_constant {
    ($old:ident: $type:ty = $new:ident) => {
        #[doc = concat!("Renamed to [`", stringify!($new), "`].")]
        #[deprecated(
            since = "0.3.0",
            note = "renamed: its documentation links to the new name"
        )]
        pub const $old: $type = $new;
    };
}
pub(crate) use renamed_constant;
