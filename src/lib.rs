//! Muster: service discovery, health checking, configuration and coordination in one binary.
//!
//! The floors, from the bottom (`ARCHITECTURE.md` tells why): [`model`], [`config`], [`acl`]; the machines [`gossip`],
//! [`health`], [`state`] and [`watch`], and [`filter`]; [`api`]; [`logic`] and [`dns`]; [`runtime`], [`rpc`] and
//! [`raft`]; [`agent`]; [`cli`]. A floor imports only lower ones.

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
pub mod watch;

#[cfg(test)]
#[path = "../tests/support/skip.rs"]
mod skip;

/// This release.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The release of Consul whose surface this one has. Clients look at it to know what they may ask for.
pub const CONSUL_VERSION: &str = "1.10.11";

/// Keeps the released name of a public constant as a deprecated alias.
macro_rules! renamed_constant {
    ($old:ident: $type:ty = $new:ident) => {
        #[doc = concat!("Renamed to [`", stringify!($new), "`].")]
        #[deprecated(since = "0.3.0", note = "renamed: its documentation links to the new name")]
        pub const $old: $type = $new;
    };
}
pub(crate) use renamed_constant;
