//! Muster: service discovery, health checking, configuration and coordination in one binary.
//!
//! Use [`cli::run`] for the whole program, or [`agent`], [`config`], [`runtime`] and the types of
//! [`model`] to embed an agent.
//!
//! Each module is a crate of its own. Depend on this crate and not on those. `ARCHITECTURE.md`
//! says under *The Rust API* what stays the same between releases.

pub use muster_model::{CONSUL_VERSION, VERSION};
#[cfg(feature = "contract-suite")]
pub use muster_runtime::runtime_suite;

#[doc(inline)]
pub use {
    muster_assembly as agent, muster_config as config, muster_model as model,
    muster_runtime as runtime,
};

#[cfg_attr(doc, doc(hidden))]
pub use {
    muster_acl as acl, muster_api as api, muster_dns as dns, muster_filter as filter,
    muster_gossip as gossip, muster_health as health, muster_raft as raft, muster_rpc as rpc,
    muster_state as state, muster_tls as tls, muster_watch as watch,
};

#[cfg_attr(doc, doc(hidden))]
pub mod logic;

/// The command line.
pub mod cli {
    pub use muster_cli::{AgentTransport, HttpRequest, HttpResponse, LockContender};

    use std::process::ExitCode;

    /// Runs the command that `args` name. `args` excludes the program name.
    // The agent is generic, so this call compiles it for tokio. Inlining would do that again in each caller.
    #[inline(never)]
    pub fn run(args: &[String]) -> ExitCode {
        muster_cli::run(args)
    }
}
