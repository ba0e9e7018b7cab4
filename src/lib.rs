//! Muster: service discovery, health checking, configuration and coordination in one binary.
//!
//! Use [`cli::run`] for the whole program, or [`agent`], [`config`], [`runtime`] and the types of
//! [`model`] to embed an agent.
//!
//! Further modules are public for the simulator, the benchmarks and the fuzz targets, and are hidden
//! here. `ARCHITECTURE.md` describes them.

#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
#[cfg(not(target_os = "linux"))]
compile_error!(
    "Muster runs only on Linux. Use its image: `docker build -t muster .`, see docs/docker.md"
);

pub mod acl;
pub mod agent;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod api;
pub mod cli;
pub mod config;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod dns;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod filter;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod gossip;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod health;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod logic;
pub mod model;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod raft;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod rpc;
pub mod runtime;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod state;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
pub mod tls;
mod ui;
#[cfg_attr(all(doc, not(document_internals)), doc(hidden))]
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
