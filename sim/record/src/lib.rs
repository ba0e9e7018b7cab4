//! Plain values that all layers share: host IDs, faults, observations, violations, the trace and the random streams.
//!
//! This crate may use the checker and the product's sans-IO crates.

// In the lowest crate, so that hundreds of unresolved imports in the others do not bury it.
#[cfg(not(any(madsim, doc)))]
compile_error!(
    r#"--cfg madsim is missing. In a crate that depends on this one, add these two lines to .cargo/config.toml:

    [build]
    rustflags = ["--cfg", "madsim"]

To install, add to `cargo install`: --config 'build.rustflags=["--cfg","madsim"]'
RUSTFLAGS, or a [target.*] rustflags line, replaces both: unset it, or add --cfg madsim there."#
);

pub mod fault;
mod host_id;
pub mod impairment;
pub mod judgements;
pub mod observation;
mod outcome;
pub mod prng;
mod prose;
mod raft_audit;
mod runbook;
pub mod syntax;
pub mod trace;
mod violation;

pub use fault::{Crash, Fault, FaultTarget, InjectedFault};
pub use host_id::{HostId, SUPERVISOR};
pub use host_id::{use_ipv6, use_loopback};
pub use impairment::{ImpairedSpan, Impairment};
pub use observation::{Record, Records};
pub use outcome::Outcome;
pub use prng::Prng;
pub use prose::prose;
pub use raft_audit::RaftAudit;
pub use runbook::Runbook;
pub use syntax::PlanSyntax;
pub use trace::Entry;
pub use violation::Violation;
